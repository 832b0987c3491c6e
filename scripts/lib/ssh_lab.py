"""Hosts with a real sshd, two ordinary accounts and one shared /home, on a bridge without an outside route. Needs root."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from cluster import Failure, isolate, until, workspace
from fresh_system import System

ACCOUNTS = {"ada": 52101, "bob": 52102}
NETWORK = "10.53.0."
TIMEOUT = 300
SPACES = ["--mount", "--pid", "--uts", "--net"]
#: Makes a host of this machine's own files. It ends with its standard input.
OWN_FILES = """
mount --bind "$1/etc" /etc; mount --bind "$1/../home" /home
mount -t tmpfs -o mode=755 tmpfs /run; mount --bind "$1/tmp" /tmp; mount --bind "$1/var-tmp" /var/tmp
echo ready; while read -r _; do :; done
"""
SSHD = """\
HostKey /home/host-key
UsePAM no
StrictModes no
PasswordAuthentication no
PidFile none
Subsystem sftp internal-sftp
"""
#: OpenSSH's default algorithms would take a third of a test's CPU time.
CHEAP_ALGORITHMS = "KexAlgorithms curve25519-sha256\nCiphers aes128-gcm@openssh.com\n"


def run(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, timeout=TIMEOUT)


class Host:
    def __init__(self, name: str, address: str, pid: int) -> None:
        self.name, self.address, self.pid = name, address, pid

    def words(self, line: str, user: str) -> list[str]:
        home = f"/home/{user}" if user in ACCOUNTS else "/"
        number = ACCOUNTS.get(user, 0)
        return ["setsid", "--wait", "nsenter", "--target", str(self.pid), *SPACES, "--root", "--",
                "setpriv", f"--reuid={number}", f"--regid={number}", "--clear-groups",
                "env", "-i", "-C", home, f"HOME={home}", f"USER={user}", "LANG=C.UTF-8",
                f"PATH={home}/venv/bin:/home/bin:/usr/sbin:/usr/bin:/sbin:/bin", "bash", "-c", line]

    def attempt(self, line: str, user: str = "ada") -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.words(line, user), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def run(self, line: str, user: str = "ada", *, code: int = 0, says: Sequence[str] = ()) -> str:
        """Returns standard output, if the exit code is as expected and standard error has all of `says`."""
        done = self.attempt(line, user)
        if done.returncode != code or not all(text in done.stderr for text in says):
            raise Failure(f"{user}@{self.name}$ {line}\nexpected {code} and {list(says)}, got {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def json(self, line: str, user: str = "ada") -> Any:
        return json.loads(self.run(line + " --json", user))

    def processes(self, user: str = "ada") -> list[str]:
        lines = self.attempt(f"ps -o stat=,args= -u {user}", "root").stdout.splitlines()
        return [line for line in lines if not line.startswith("Z")]

    def traffic(self) -> tuple[int, int]:
        """The bytes that this host has sent and received."""
        fields = Path(f"/proc/{self.pid}/net/dev").read_text().split("eth0:")[1].split()
        return int(fields[8]), int(fields[0])

    def firewall(self, rule: str) -> None:
        run("nsenter", "--target", self.pid, "--net", "iptables", *rule.split())


def start_with_own_files(directory: Path, stack: contextlib.ExitStack) -> int:
    directory.mkdir()
    run("cp", "--archive", "/etc", directory / "etc")
    for name in ("tmp", "var-tmp"):
        (directory / name).mkdir()
        (directory / name).chmod(0o1777)
    words = ["unshare", *SPACES, "--fork", "--kill-child", "--mount-proc", "bash", "-ec", OWN_FILES, "host", str(directory)]
    first = stack.enter_context(subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    if not first.stdout or first.stdout.readline() != b"ready\n":
        raise Failure("a host did not start")
    return int(Path(f"/proc/{first.pid}/task/{first.pid}/children").read_text())


def make_home(home: Path) -> None:
    home.mkdir()
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / "host-key")
    for user, number in ACCOUNTS.items():
        (keys := home / user / ".ssh").mkdir(parents=True)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", keys / "id_ed25519")
        (keys / "authorized_keys").write_text((keys / "id_ed25519.pub").read_text())
        (keys / "known_hosts").write_text("desk,lab* " + (home / "host-key.pub").read_text())
        # A login script that prints must not disturb the conversation.
        (home / user / ".bashrc").write_text("printf 'Welcome'\n")
        (home / user).chmod(0o700)
        run("chown", "--recursive", f"{number}:{number}", home / user)


def configure(host: Host, names: str, number: int, algorithms: str) -> None:
    run("ip", "link", "add", f"port{number}", "type", "veth", "peer", "name", "eth0", "netns", host.pid)
    run("ip", "link", "set", f"port{number}", "master", "lab", "up")
    run("nsenter", "--target", host.pid, "--net", "sh", "-ec",
        f"ip link set lo up; ip link set eth0 up; ip address add {host.address}/24 dev eth0")
    added = {
        "etc/hosts": names,
        "etc/passwd": "".join(f"{user}:*:{uid}:{uid}::/home/{user}:/bin/bash\n" for user, uid in ACCOUNTS.items()),
        "etc/group": "".join(f"{user}:x:{uid}:\n" for user, uid in ACCOUNTS.items()),
        "etc/lab-sshd": SSHD + algorithms,
    }
    for path, text in added.items():
        with Path(f"/proc/{host.pid}/root", path).open("a") as file:
            file.write(text)
    host.run(f"hostname {host.name} && mkdir -p /run/sshd && /usr/sbin/sshd -f /etc/lab-sshd </dev/null &>/dev/null", "root")
    until("sshd listens", lambda: host.attempt(f"exec 3<>/dev/tcp/{host.address}/22", "root").returncode == 0)


@contextlib.contextmanager
def lab(systems: Mapping[str, list[str] | None], algorithms: str = CHEAP_ALGORITHMS) -> Iterator[tuple[Path, list[Host]]]:
    """Yields the shared home and a host for each name: on these layers of fresh_system, or else on this machine's own files."""
    isolate()
    with workspace() as directory, contextlib.ExitStack() as stack:
        make_home(home := directory / "home")
        run("ip", "link", "add", "lab", "up", "type", "bridge")
        stack.callback(run, "ip", "link", "delete", "lab")
        addresses = {name: f"{NETWORK}{number}" for number, name in enumerate(systems, 1)}
        hosts = []
        for name, layers in systems.items():
            pid = (stack.enter_context(System(layers, [("rw", str(home), "/home")], network=False)).pid if layers
                   else start_with_own_files(directory / name, stack))
            hosts.append(Host(name, addresses[name], pid))
            configure(hosts[-1], "".join(f"{address} {name}\n" for name, address in addresses.items()), pid, algorithms)
        yield home, hosts


def install_programs(programs: Path, home: Path) -> None:
    """Puts a build into every account's PATH, without the debug information that would make each copy slow."""
    (home / "bin").mkdir()
    for name in ("coterie", "coterie-console", "coterie-init", "coterie-unpack"):
        source = next(path for path in (programs / f"{name}-static", programs / name) if os.access(path, os.X_OK))
        run("strip", "-o", home / "bin" / name, source)
