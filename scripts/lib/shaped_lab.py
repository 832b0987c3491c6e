"""Hosts and a client on one bridge, each behind a link of the same limited rate. Needs root.

It counts each link's bytes, and can hide a host from the client alone:

    with ShapedLab(programs, 4, megabits=50) as lab:
        with lab.counting() as moved, lab.hidden_from_client("h2"):
            lab.shell("coterie scatter --input big --leaf cat >copy")
        received, sent = moved["h1"]
"""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import hosts
import ssh_lab
from cluster import TIMEOUT, Client, Cluster, stop, until
from engine_gates.common import LAPTOP, LAPTOP_IP, laptop, shape, shell, traffic

#: The bytes that each link has carried to its host, and from it.
Traffic = dict[str, tuple[int, int]]
#: Gives one sshd its own accounts and /run.
SSHD = 'mount --bind "$1" /etc/passwd; mount -t tmpfs -o mode=755 tmpfs /run; mkdir /run/sshd; exec /usr/sbin/sshd -D -f "$2"'
USER = "ada"


class ShapedLab(Cluster):
    """Nodes h1, h2, … with default settings. The client is on the host LAPTOP, and knows all their addresses, as after a login."""

    laptop: Client

    def __init__(self, programs: Path, count: int = 10, *flags: str, megabits: int = 100) -> None:
        super().__init__(programs, count, *flags, hosts=True)
        self.megabits = megabits

    def prepare(self) -> None:
        self.laptop = self.cleanup.enter_context(laptop(self))
        self.laptop.environment["COTERIE_ADDRESS"] = ",".join(node.address for node in self.nodes)
        self.set_rate(self.megabits)

    def set_rate(self, megabits: int) -> None:
        self.megabits = megabits
        # The burst adds to the queue, so a fixed one would delay every packet on a slow link.
        shape(self, megabits, [LAPTOP, *self.names], burst_kilobytes=max(16, megabits))

    def power_on(self, name: str) -> None:
        super().power_on(name)
        # The host has a new link.
        self.set_rate(self.megabits)

    def shell(self, command: str, seconds: float = TIMEOUT) -> str:
        """Runs a pipeline on the client's host, in `directory`."""
        return shell(self.laptop, command, seconds=seconds)

    def traffic(self) -> Traffic:
        return {name: traffic(self, name) for name in [LAPTOP, *self.names]}

    @contextlib.contextmanager
    def counting(self) -> Iterator[Traffic]:
        """After the block, the dictionary has the traffic during it."""
        before, moved = self.traffic(), Traffic()
        yield moved
        moved.update({name: (received - before[name][0], sent - before[name][1]) for name, (received, sent) in self.traffic().items()})

    @contextlib.contextmanager
    def hidden_from_client(self, name: str, *, refuses: bool = False) -> Iterator[None]:
        """Meanwhile, packets between the client and this host are lost, or its connections are reset. Other hosts still reach both."""
        # `Cluster.cut` rewrites a node's filter table, but only that table can reject.
        fate = ["-p", "tcp", "-j", "REJECT", "--reject-with", "tcp-reset"] if refuses else ["-t", "mangle", "-j", "DROP"]
        rules = [(name, ["INPUT", "-s", LAPTOP_IP, *fate])]
        if not refuses:
            rules.append((LAPTOP, ["INPUT", "-s", self[name].ip, *fate]))
        with contextlib.ExitStack() as undo:
            for place, rule in rules:
                hosts.run(self.inside(place, "iptables", "--wait", "--append", *rule))
                undo.callback(hosts.run, self.inside(place, "iptables", "--wait", "--delete", *rule))
            yield

    def start_sshd(self) -> None:
        """Gives each host an sshd, and the account USER a home of its own there, in `directory/homes`."""
        keys = self.directory / "ssh"
        keys.mkdir()
        for key in ("host-key", "id"):
            ssh_lab.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", keys / key)
        (keys / "known").write_text("* " + (keys / "host-key.pub").read_text())
        (keys / "sshd").write_text(ssh_lab.SSHD.replace("/home", str(keys)) + f"AuthorizedKeysFile {keys}/id.pub\n")
        number = ssh_lab.ACCOUNTS[USER]
        for name in self.names:
            (home := self.directory / "homes" / name).mkdir(parents=True)
            os.chown(home, number, number)
            (accounts := keys / f"passwd-{name}").write_text(Path("/etc/passwd").read_text() + f"{USER}:*:{number}:{number}::{home}:/bin/bash\n")
            words = self.inside(name, "unshare", "--mount", "sh", "-ec", SSHD, "sshd", str(accounts), str(keys / "sshd"))
            self.cleanup.callback(stop, subprocess.Popen(words, stdin=subprocess.DEVNULL), signal.SIGTERM)

    def connect_ssh(self, *, compresses: bool = False) -> str:
        """Opens a ControlMaster to each host, after `start_sshd`. Returns the command that uses them, to be followed by a host's name."""
        keys, kind = self.directory / "ssh", "compressed" if compresses else "plain"
        (keys / kind).write_text("".join(f"Host {node.name}\nHostName {node.ip}\n" for node in self.nodes) + (
            f"Host *\nUser {USER}\nIdentityFile {keys}/id\nUserKnownHostsFile {keys}/known\nControlPath {keys}/{kind}-%n\n"
            f"BatchMode yes\nConnectionAttempts 10\nCompression {'yes' if compresses else 'no'}\n"))
        command = ["ssh", "-F", str(keys / kind)]
        for name in self.names:
            master = subprocess.Popen(self.inside(LAPTOP, *command, "-MN", name), stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.cleanup.callback(stop, master, signal.SIGTERM)
        until("ssh has connected", lambda: all((keys / f"{kind}-{name}").exists() for name in self.names))
        return " ".join(command)
