"""Generates jobs of many shards of uneven length. Each shard is a line, whose first word says how its leaf behaves."""

import math
import shlex

import inputs
from cases import Input, Job
from gates import HOLD

MOST_SHARDS = 2_000
#: `slow` takes a while, `held` waits at the gate of its name, and `first` does so only in its first attempt.
ANSWER = (
    'case $x in slow*) [ -z "$COTERIE_NODE" ] || sleep 0.3;; held*) hold "$x";; '
    'first*) [ "$COTERIE_ATTEMPT" != 1 ] || { [ -z "$COTERIE_NODE" ] || echo partial; hold "$x"; };; esac; echo "<$x>"'
)
FRAMES = "python3 -IS -c " + shlex.quote("""
import os, sys, time
i, o = sys.stdin.buffer, sys.stdout.buffer
while size := i.read(4):
    x = i.read(int.from_bytes(size, 'big'))
    time.sleep(0.3 * (x.startswith(b'slow') and 'COTERIE_NODE' in os.environ))
    o.write((2 * len(x)).to_bytes(4, 'big') + x + x.upper())
    o.flush()
""")


def records(rng, count):
    """Some are equal, a few are slow, and a few are long."""
    lines = [f"quick-{rng.randrange(2 * count)}" + "x" * (rng.choice([100, 5_000]) if rng.random() < 0.02 else 0) for _ in range(count)]
    start = rng.randrange(count)
    # Slow shards tend to be neighbours.
    for place in [*rng.sample(range(count), rng.randint(0, 2)), *range(start, min(count, start + rng.randint(1, 3)))]:
        lines[place] = f"slow-{place}"
    return lines


def of_lines(rng, lines, form, **options):
    leaf = HOLD + {"stream": f"while read -r x; do {ANSWER}; done", "args": f"x=$1; {ANSWER}"}.get(form, f"read -r x; {ANSWER}")
    options |= {"stream": {"streamLeaf": True}, "frames": {"streamLeaf": True, "frames": True}}.get(form, {})
    inputs.pack(rng, source := Input("lines", [f"{line}\n".encode() for line in lines]))
    return Job(FRAMES if form == "frames" else leaf, *(("args", None) if form == "args" else ("lines", 1)), source, options=options)


def job(rng, is_widest, has_gates):
    """A command starts a process for each shard, so its jobs are mostly smaller than those of stream leaves."""
    form = "stream" if is_widest else rng.choice(["command", "args", "stream", *["frames"] * (not has_gates)])
    most = MOST_SHARDS if form in ("stream", "frames") or rng.random() < 0.1 else 200
    count = MOST_SHARDS if is_widest else round(math.exp(rng.uniform(math.log(30), math.log(most))))
    result = of_lines(rng, records(rng, count), form)
    if rng.random() < 0.4:
        result.options["parallel"] = rng.randint(2, 5)
    if rng.random() < 0.4:
        result.options["hedge"] = rng.choice(["auto", 0.1])
    if rng.random() < 0.15:
        result.options["unordered"] = True
    elif rng.random() < 0.15:
        result.options["merge"] = "cat -n"
    return result


def add_gates(rng, job):
    """These records are new, so no cache has their results."""
    for number in range(rng.randint(1, 3)):
        job.input.records.insert(rng.randrange(len(job.input.records)), b"held-%d\n" % number)
    inputs.pack(rng, job.input)


def staged(rng, event):
    """The job for a script of engine.py. With `parallel`, its waiting shards keep no core from other cases."""
    form, quick = rng.choice(["command", "args"]), [f"quick-{number}" for number in range(rng.randint(3, 20))]
    if event == "recall":
        return of_lines(rng, ["held-0", "held-1", "held-2", *quick], form, parallel=2)
    if event == "hedge":
        # Copies of three other shards cannot use up the job's eight hedges.
        return of_lines(rng, rng.sample([rng.choice(["held", "first"]), *quick[:3]], 4), form, parallel=2, hedge=rng.choice(["auto", 0.05]))
    add_gates(rng, result := of_lines(rng, quick, form, parallel=rng.randint(1, 3)))
    return result
