"""Installs the wheel as an ordinary user, and starts one cluster on Debian 11, 12 and 13 through ssh. Needs root and a network.

It checks the wheel with auditwheel, the three commands of docs/start/ssh-hosts.md, the Python guide's first example, and a worker node
under Debian's Slurm.
Tests/Processes/test_ssh_hosts.py has the other cases, which CI runs.
"""

import re
import shutil
import subprocess
from pathlib import Path

from cluster import REPOSITORY, Failure, install_packages, new_parser, note, require_root, until
from fresh_system import debian, with_packages
from ssh_lab import ACCOUNTS, TIMEOUT, Host, lab

HOST_PACKAGES = "openssh-server openssh-client python3-venv procps"
#: The oldest host has its accounts in a module of the name service, as with SSSD or LDAP.
OLDEST_PACKAGES = "libnss-extrausers libslirp0"
SLURM_PACKAGES = "slurmctld slurmd slurm-client munge"
COMMANDS = ["pip install --no-index --find-links package coterie", "coterie up --detach --hosts lab1,lab2,lab3 --like-ssh",
            """coterie scatter --files 'reads/*' --leaf 'wc -l "$1"'"""]
#: The node claims four cores, and nothing confines a job to its share.
SLURM = """\
ClusterName=lab
SlurmctldHost=desk
ProctrackType=proctrack/linuxproc
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
StateSaveLocation=/var/lib/slurm/slurmctld
SlurmdSpoolDir=/var/lib/slurm/slurmd
NodeName=desk CPUs=4
PartitionName=main Nodes=desk Default=YES
"""


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise Failure(f"{what}: {actual!r} is not {expected!r}")
    note(f"✔ {what}")


def audit(package: Path) -> None:
    tools = REPOSITORY / ".build/auditwheel"
    subprocess.run([REPOSITORY / "scripts/lib/install-tools", tools, "auditwheel==6.8.2"], check=True, timeout=TIMEOUT)
    text = subprocess.check_output([tools / "bin/auditwheel", "show", next(package.glob("coterie-*.whl"))], text=True, timeout=TIMEOUT)
    expect("auditwheel", re.findall(r'platform tag: "(manylinux_\d+_\d+)', " ".join(text.split())), ["manylinux_2_28"])


def three_commands(desk: Host, hosts: list[Host]) -> None:
    desk.run("python3 -m venv venv && mkdir reads && for i in $(seq 10 39); do seq $i >reads/$i; done")
    outputs = [desk.run(command) for command in COMMANDS]
    note(outputs[1])
    expect("the three commands", outputs[2], desk.run('for file in reads/*; do wc -l "$file"; done'))
    expect("coterie is the program itself", desk.run("head -c 4 venv/bin/coterie"), "\x7fELF")
    for host in hosts:
        leaf = "--index 1 --leaf 'cat /etc/debian_version'"
        expect(f"a job on {host.name}", desk.run(f"coterie scatter --on kubernetes.io/hostname={host.name} {leaf}"), host.run("cat /etc/debian_version"))
    hosts[0].run("python3 -m venv old && old/bin/pip install --no-index --find-links package coterie && old/bin/coterie version")
    note("✔ the wheel installs under Python 3.9")


def use_directory(host: Host) -> None:
    host.run("grep ^ada: /etc/passwd >/var/lib/extrausers/passwd && sed -i /^ada:/d /etc/passwd && "
             "sed -i 's/^passwd:.*/& extrausers/' /etc/nsswitch.conf", "root")


def host_libraries(desk: Host, host: Host) -> None:
    job = f"mkdir study && cd study && coterie scatter --here --on kubernetes.io/hostname={host.name} --index 1 --leaf 'echo $USER $HOME'"
    expect("--here with an account from a directory", desk.run(job), "ada /home/ada\n")
    checks = host.json("/home/ada/venv/bin/coterie doctor", "root")["checks"]
    expect("egress with the host's libslirp", [check["detail"] for check in checks if check["check"] == "way out of pods"], ["by libslirp"])


def python_example(desk: Host, home: Path) -> None:
    found = re.search(r"(?s)<<'END'\n(.*?)> END\n\$ python squares.py\n(.*?)```", (REPOSITORY / "docs/guides/python.md").read_text())
    if not found:
        raise Failure("the Python guide's first example is not squares.py")
    (home / "squares.py").write_text(re.sub(r"(?m)^> ", "", found[1]))
    expect("the Python guide's first example", desk.run("mkdir project && cp squares.py project && cd project && python squares.py"), found[2])


def slurm(desk: Host, home: Path) -> None:
    def workers() -> list[str]:
        return list(desk.json("coterie status")["workers"])

    Path(f"/proc/{desk.pid}/root/etc/slurm/slurm.conf").write_text(SLURM)
    desk.run("install -d -o munge /run/munge && (runuser -u munge munged && slurmctld && slurmd) </dev/null &>/dev/null", "root")
    shutil.copy(REPOSITORY / "cluster-configs/slurm-worker.sh", home)
    desk.run("coterie up --detach --name coterie --unset like-ssh --login-env")
    desk.run("(umask 077 && coterie token join --expires 24h >token) && sbatch --cpus-per-task 1 --time 2 slurm-worker.sh token")
    name = until("Slurm has started a worker", workers)[0]
    alone = "mkdir /tmp/busy && sleep 1 && rmdir /tmp/busy && echo $COTERIE_NODE"
    expect("the worker runs one shard at a time on its one core",
           desk.run(f"coterie scatter --on kubernetes.io/hostname={name} --retries 0 --index 3 --leaf '{alone}'"), f"{name}\n" * 3)
    until("the worker leaves when its time ends", lambda: not workers(), TIMEOUT)
    until("its job ends", lambda: not desk.run("squeue --noheader"))
    expect("the worker leaves nothing", (desk.processes(), desk.run("find /tmp -name 'coterie-*'")), ([], ""))


def main() -> None:
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("--package", type=Path, default=REPOSITORY / ".build/package", metavar="DIR", help="the folder of scripts/package")
    package: Path = parser.parse_args().package
    require_root()
    if not any(package.glob("coterie-*.whl")):
        raise Failure(f"there is no wheel in {package} (run scripts/package)")
    install_packages("ssh-hosts")
    audit(package)
    layers = [with_packages(debian(suite), "ssh-host", HOST_PACKAGES) for suite in ("bullseye", "bookworm", "trixie")]
    layers[0] = with_packages(layers[0], "libraries", OLDEST_PACKAGES)
    systems = {"desk": with_packages(layers[1], "slurm", SLURM_PACKAGES)} | {f"lab{number}": own for number, own in enumerate(layers, 1)}
    with lab(systems, algorithms="") as (homes, (desk, *hosts)):
        home = homes / next(iter(ACCOUNTS))
        shutil.copytree(package, home / "package")
        use_directory(hosts[0])
        three_commands(desk, hosts)
        host_libraries(desk, hosts[0])
        python_example(desk, home)
        slurm(desk, home)
        desk.run("coterie down")
        for host in hosts:
            expect(f"no process is left on {host.name}", host.processes(), [])
