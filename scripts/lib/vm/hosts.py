"""One host, as an administrator sees it: SSH, a reboot, and the power switch."""

import abc
import json
import os
import signal
import subprocess
from pathlib import Path
from typing import Any

from vm.commands import TIMEOUT, Failure, run, until
from vm.network import BRIDGE, Network

#: A kernel patches its own code while it boots. A second emulated processor can run a stale copy of that code, and panic.
KERNEL_OPTIONS: str = "root=/dev/vda ro console=ttyS0 quiet panic=-1 net.ifnames=0 mitigations=off lsm=apparmor cryptomgr.notests maxcpus=1"


class Host(abc.ABC):
    def __init__(self, name: str, system: Path, directory: Path, network: Network) -> None:
        self.name, self.system, self.directory, self.network = name, system, directory, network
        self.process: subprocess.Popen[bytes] | None = None
        self.boots = 0
        directory.mkdir()
        network.assign(name)
        #: Differs from `address` between a new reservation and the next boot.
        self.reached_at = self.address

    @abc.abstractmethod
    def prepare(self) -> list[str | Path]:
        """Makes the disk, unless it exists, and the network link. Returns the command that runs the host until it halts or reboots."""

    @abc.abstractmethod
    def cut_power(self) -> None: ...

    @property
    def address(self) -> str:
        return self.network.addresses[self.name]

    def ssh(self, user: str = "root") -> list[str]:
        options = {
            "IdentityFile": self.system / "key", "StrictHostKeyChecking": "no", "UserKnownHostsFile": "/dev/null", "LogLevel": "ERROR",
            "BatchMode": "yes", "ConnectTimeout": 60, "ControlMaster": "auto", "ControlPersist": "yes",
            "ControlPath": self.directory / f"{user}-{self.boots}.ssh", "KexAlgorithms": "curve25519-sha256",
        }
        return ["ssh", "-F/dev/null", *(f"-o{name}={value}" for name, value in options.items()), f"{user}@{self.reached_at}"]

    def attempt(self, script: str, *, user: str = "root", input: str = "", timeout: float = TIMEOUT) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run([*self.ssh(user), script], input=input, capture_output=True, text=True, errors="replace", timeout=timeout, check=False)
        except subprocess.TimeoutExpired as expired:
            raise Failure(f"{self.name}: no end after {timeout:.0f} s: {script}\n{(expired.stderr or b'')[-2000:].decode(errors='replace')}") from None

    def run(self, script: str, *, user: str = "root", input: str = "", timeout: float = TIMEOUT) -> str:
        """The output of a bash script that must succeed, without its last newline."""
        done = self.attempt(f"set -eo pipefail; {script}", user=user, input=input, timeout=timeout)
        if done.returncode != 0:
            raise Failure(f"{self.name}: exit code {done.returncode}: {script}\n{(done.stdout + done.stderr)[-3000:]}")
        return done.stdout.removesuffix("\n")

    def json(self, arguments: str, *, user: str = "root") -> Any:
        return json.loads(self.run(f"coterie --json {arguments}", user=user))

    def copy(self, source: Path, target: str) -> None:
        with source.open("rb") as file:
            subprocess.run([*self.ssh(), f"cat >{target}"], stdin=file, timeout=TIMEOUT, check=True)

    def copy_tree(self, source: Path, target: str) -> None:
        archive = self.directory / "copy.tar"
        run("tar", "--create", f"--file={archive}", f"--directory={source}", ".")
        self.copy(archive, "/var/tmp/copy.tar")
        self.run(f"mkdir -p {target}; tar -xf /var/tmp/copy.tar -C {target}")

    def install(self, package: Path) -> None:
        self.copy(package, "/var/tmp/coterie.deb")
        self.run("DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --reinstall /var/tmp/coterie.deb")

    def power_on(self) -> None:
        self.boots += 1
        self.reached_at = self.address
        with (self.directory / "console.log").open("ab") as console:
            self.process = subprocess.Popen(self.prepare(), stdin=subprocess.DEVNULL, stdout=console, stderr=console)

    def await_boot(self) -> None:
        until(f"{self.name} answers SSH", lambda: self.has_halted() or self.attempt("true").returncode == 0)
        if self.has_halted():
            raise Failure(f"{self.name} did not boot:\n{(self.directory / 'console.log').read_text(errors='replace')[-2000:]}")

    def has_halted(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def shut_down(self) -> None:
        """Runs `systemctl reboot`. The host then stays off until `power_on`."""
        self.attempt("systemctl reboot")
        until(f"{self.name} has shut down", self.has_halted)

    def reboot(self) -> None:
        self.shut_down()
        self.power_on()
        self.await_boot()


class VirtualMachine(Host):
    """Debian's kernel under QEMU. It is emulated, so that it also runs where virtual machines cannot be nested."""

    def __init__(self, name: str, system: Path, directory: Path, network: Network, processors: int = 1) -> None:
        super().__init__(name, system, directory, network)
        self.processors = processors
        self.link = f"tap{network.last}"

    def prepare(self) -> list[str | Path]:
        disk, boot = self.directory / "disk.qcow2", self.system / "root/boot"
        if not disk.exists():
            run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", self.system / "disk.raw", disk)
            run("ip", "tuntap", "add", self.link, "mode", "tap")
            run("ip", "link", "set", self.link, "master", BRIDGE, "up")
        return [
            "qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-smp", str(self.processors), "-m", "3072", "-nodefaults", "-display", "none",
            "-no-reboot", "-serial", "stdio", "-kernel", max(boot.glob("vmlinuz-*")), "-initrd", max(boot.glob("initrd.img-*")),
            "-append", f"{KERNEL_OPTIONS} systemd.hostname={self.name}",
            "-drive", f"file={disk},if=virtio,cache=writeback", "-device", "virtio-rng-pci",
            "-netdev", f"tap,id=lan,ifname={self.link},script=no,downscript=no",
            "-device", f"virtio-net-pci,netdev=lan,mac={self.network.macs[self.name]},romfile=",
        ]

    def await_boot(self) -> None:
        super().await_boot()
        for number in range(1, self.processors):
            self.run(f"echo 1 >/sys/devices/system/cpu/cpu{number}/online")

    def cut_power(self) -> None:
        """What the guest's kernel has not written is lost."""
        if self.process:
            self.process.kill()
            self.process.wait()


class Container(Host):
    """systemd on this machine's kernel. It boots in seconds, but may lack cgroup controllers, and a power cut loses no writes."""

    #: Beyond systemd-nspawn's default.
    system_calls = "@keyring"

    def prepare(self) -> list[str | Path]:
        root, machine = self.directory / "root", f"{self.name}-{self.directory.name}-{self.boots}"
        if not root.exists():
            run("cp", "-a", "--reflink=auto", self.system / "root", root)
            (root / "etc/fstab").write_text("")
        # A new namespace for each boot, so that no address survives it.
        link = f"veth{self.directory.name}-{self.boots}"
        subprocess.run(["ip", "link", "delete", f"veth{self.directory.name}-{self.boots - 1}"], capture_output=True, timeout=TIMEOUT, check=False)
        run("ip", "netns", "add", machine)
        run("ip", "link", "add", link, "type", "veth", "peer", "eth0", "address", self.network.macs[self.name], "netns", machine)
        run("ip", "link", "set", link, "master", BRIDGE, "up")
        self.group = cgroup_root() / f"{self.directory.parent.name}-{machine}"
        self.group.mkdir()
        return [
            "sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', self.group, "env", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1",
            "systemd-nspawn", "--boot", f"--directory={root}", f"--machine={machine}", f"--hostname={self.name}", "--register=no", "--keep-unit",
            "--link-journal=no", "--resolv-conf=off", "--console=read-only", f"--network-namespace-path=/run/netns/{machine}",
            "--capability=CAP_NET_ADMIN", f"--system-call-filter={self.system_calls}",
        ]

    def cut_power(self) -> None:
        if self.process and not self.has_halted():
            for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                os.kill(int(child), signal.SIGKILL)
            self.process.wait(TIMEOUT)


def cgroup_root() -> Path:
    """The cgroup v2 hierarchy, which a machine with cgroup v1 has without controllers."""
    path = Path("/run/cgroup2")
    if not path.exists():
        path.mkdir()
        run("mount", "-t", "cgroup2", "cgroup2", path)
    return path


def remove_cgroups(prefix: str) -> None:
    for group in cgroup_root().glob(prefix + "-*"):
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
