"""Jobs of PyTorch and GROMACS, which must reach the state of an uninterrupted run. They need Debian's python3-torch and gromacs."""

from cluster import until
from test_chains import shell

TRAINING = """
import hashlib, os, signal, sys, time, torch
stops = []
signal.signal(signal.SIGTERM, lambda *_: stops.append(1))
torch.set_num_threads(1)
torch.manual_seed(1)
model = torch.nn.Sequential(torch.nn.Linear(64, 512), torch.nn.ReLU(), torch.nn.Dropout(0.1), torch.nn.Linear(512, 1))
optimizer, first, saved = torch.optim.Adam(model.parameters()), 0, time.monotonic()
if os.path.exists("state.pt"):
    first, weights, moments, random = torch.load("state.pt")
    model.load_state_dict(weights), optimizer.load_state_dict(moments), torch.set_rng_state(random)
print("continuing from step", first, file=sys.stderr)
for step in range(first, 4000):
    if stops or time.monotonic() - saved > 3:
        torch.save((step, model.state_dict(), optimizer.state_dict(), torch.get_rng_state()), "state.tmp")
        os.replace("state.tmp", "state.pt")
        saved = time.monotonic()
        if stops:
            sys.exit(1)
    inputs = torch.randn(64, 64)
    optimizer.zero_grad()
    ((model(inputs) - inputs.sin().sum(1, keepdim=True)) ** 2).mean().backward()
    optimizer.step()
    time.sleep(0.015 if "COTERIE_SHARD" in os.environ else 0)
weights = b"".join(tensor.numpy().tobytes() for tensor in model.state_dict().values())
open(os.environ["COTERIE_OUT"] + "/final", "wb").write(weights)
print(hashlib.sha256(weights).hexdigest())
"""
WATER = r"""
printf '#include "oplsaa.ff/forcefield.itp"\n#include "oplsaa.ff/spce.itp"\n[ system ]\nwater\n[ molecules ]\n' >topol.top
gmx solvate -cs spc216 -box 2.3 -p topol.top -o water.gro
printf '%s\n' nsteps=15000 dt=0.001 coulombtype=PME tcoupl=v-rescale tc-grps=System tau-t=0.1 ref-t=300 ld-seed=1 >run.mdp
gmx grompp -f run.mdp -c water.gro -o input -maxwarn 1; mv input.tpr input
"""
#: The file, the command, and how its input is made.
PROGRAMS = {
    "torch": ("state.pt", "exec /usr/bin/python3 input", f"cat >input <<'END'\n{TRAINING}END"),
    "gromacs": ("state.cpt", "cp input in.tpr; gmx mdrun -s in.tpr -nt 1 -reprod -cpt 0.05 -cpi state.cpt -noappend >&2"
                " && cat confout*.gro >$COTERIE_OUT/final && cksum <$COTERIE_OUT/final && rm -f in.tpr *.part* state_prev.cpt", WATER),
}


class Run:
    def __init__(self, client, program):
        file, leaf, preparation = program
        self.client = client
        shell(client, preparation)
        self.expected = shell(client, f"mkdir serial; cp input serial; cd serial; export COTERIE_OUT=.; {leaf}")
        client.run("scatter", "--detach", "--name=j", "--index=1", "--retries=0", "--file=input", f"--checkpoint={file}", "--leaf", leaf)

    def await_progress(self, attempt):
        """Waits until that attempt has stored a checkpoint, and returns its node."""
        def probe():
            view = self.client.ask("gather", "shards", "j", "--running") or {}
            return [shard["node"] for shard in view.get("shards", []) for stored in view["checkpoints"]
                    if shard["attempt"] >= attempt and stored["ageMilliseconds"] + 1000 < shard["milliseconds"]]

        return until(f"attempt {attempt} stores a checkpoint", probe, seconds=200)[0]

    def finish(self):
        done = self.client.attempt("gather", "attach", "j", "--out=out", seconds=600)
        assert (done.returncode, done.stdout) == (0, self.expected) and "warning" not in done.stderr, done.stderr
        shell(self.client, "cmp out/final serial/final")
