"""A booted Debian 12 with systemd and cgroup version 2, in which Coterie's package is installed: see scripts/boot and docs/internals/fault-testing.md.

The machine has no network. Its console goes to console.log, and its second serial port brings what boot-checks.sh finds, a line for
each check. Its disk is made from a directory, so that no loop device is needed.
"""

import argparse
import glob
import os
import shutil
import subprocess
import sys
import threading
import time
import zlib

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
HERE = os.path.dirname(os.path.abspath(__file__))
MIRROR = "http://deb.debian.org/debian"
# What a server has beyond Debian's essential packages, and the libraries that Coterie's package depends on: the machine can not
# fetch any.
PACKAGES = ["systemd-sysv", "udev", "dbus", "iproute2", "kmod", "initramfs-tools", "linux-image-cloud-amd64", "libslirp0", "libuv1", "libssl3",
            "libyaml-0-2", "libmicrohttpd12", "libstdc++6"]
CHECKS = "/usr/local/lib/coterie-checks"


class Failure(Exception):
    pass


def note(text):
    print(text, file=sys.stderr, flush=True)


def run(*words, **more):
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **more)
    if done.returncode != 0:
        raise Failure(f"{' '.join(words)} ended with {done.returncode}:\n{done.stdout[-3000:]}")
    return done.stdout


def make_system(path):
    """Debian's files in a directory. A few minutes, once."""
    part = path + ".part"
    shutil.rmtree(part, ignore_errors=True)
    # The kernel's package makes its initial file system when it is set up: that must know the disk by then.
    include = [name for name in PACKAGES if not name.startswith("linux-image")]
    run("debootstrap", "--variant=minbase", "--include=" + ",".join(include), "bookworm", part, MIRROR)
    with open(f"{part}/etc/initramfs-tools/modules", "a") as modules:
        modules.write("virtio_pci\nvirtio_blk\next4\n")
    configuration = f"{part}/etc/initramfs-tools/initramfs.conf"
    with open(configuration) as file:
        text = file.read().replace("MODULES=most", "MODULES=list")
    with open(configuration, "w") as file:
        file.write(text)
    kernel = " ".join(name for name in PACKAGES if name.startswith("linux-image"))
    # A mount namespace of its own: /proc is gone with it.
    run("unshare", "--mount", "sh", "-c", f"""
        mount -t proc proc "$1/proc" && export DEBIAN_FRONTEND=noninteractive
        chroot "$1" apt-get update -qq && chroot "$1" apt-get install -y -qq --no-install-recommends {kernel}
        chroot "$1" apt-get clean; rm -rf "$1"/var/lib/apt/lists/* "$1"/usr/share/doc/* "$1"/usr/share/locale/* "$1"/usr/share/man/*
        """, "sh", part)
    with open(f"{part}/etc/hostname", "w") as file:
        file.write("booted\n")
    os.rename(part, path)


def put_checks(system, package):
    """The package and the checks, and a unit that runs them at each start of the machine."""
    place = system + CHECKS
    shutil.rmtree(place, ignore_errors=True)
    os.makedirs(place)
    shutil.copy(package, place + "/coterie.deb")
    shutil.copy(HERE + "/boot-checks.sh", place + "/run")
    os.chmod(place + "/run", 0o755)
    with open(system + "/etc/systemd/system/coterie-checks.service", "w") as unit:
        unit.write("[Unit]\nDescription=Checks of Coterie\nAfter=multi-user.target\n[Service]\n"
                   f"ExecStart={CHECKS}/run\nStandardOutput=file:/dev/ttyS1\nStandardError=journal+console\n"
                   "[Install]\nWantedBy=multi-user.target\n")
    wanted = system + "/etc/systemd/system/multi-user.target.wants"
    os.makedirs(wanted, exist_ok=True)
    if not os.path.lexists(wanted + "/coterie-checks.service"):
        os.symlink("/etc/systemd/system/coterie-checks.service", wanted + "/coterie-checks.service")


def boot(options, system, disk, console):
    """Starts the machine and follows its report. True if every check held and the last was reached."""
    kernel, initial = (sorted(glob.glob(f"{system}/boot/{name}-*"))[-1] for name in ("vmlinuz", "initrd.img"))
    machine = subprocess.Popen(
        ["qemu-system-x86_64", "-accel", "tcg,thread=multi", "-cpu", "max", "-smp", str(options.processors), "-m", str(options.memory),
         "-nodefaults", "-display", "none", "-kernel", kernel, "-initrd", initial,
         "-append", "root=/dev/vda rw console=ttyS0 panic=-1 systemd.show_status=1 systemd.default_timeout_start_sec=300",
         "-drive", f"file={disk},format=raw,if=virtio,cache=unsafe", "-serial", f"file:{console}", "-serial", "stdio"],
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace")
    overdue = threading.Timer(options.time, machine.kill)
    overdue.start()
    start = time.monotonic()
    failed, ended = 0, False
    try:
        for line in machine.stdout:
            line = line.strip()
            if not line:
                continue
            print(f"{time.monotonic() - start:6.1f}  {line}", flush=True)
            failed += line.startswith("FAILED")
            ended |= line == "end"
        machine.wait()
    finally:
        overdue.cancel()
        machine.kill()
        machine.wait()
    if not ended:
        raise Failure(f"the machine did not come to the end of its checks in {time.monotonic() - start:.0f} s: see {console}")
    return failed == 0


def main():
    parser = argparse.ArgumentParser(
        prog="scripts/boot", formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Boots a Debian 12 (systemd, cgroup version 2) in qemu's software emulation, installs the package there and\n"
        "checks the service, limits on pods, a reboot and the watchdog. Exit code 0: all held. Needs root.")
    parser.add_argument("--package", metavar="FILE", help="the .deb (default: the newest in .build/package, else scripts/package makes it)")
    parser.add_argument("--dir", default="/var/tmp/coterie-boot", help="keeps Debian's files and the disk (default %(default)s, 1 GB)")
    parser.add_argument("--processors", type=int, default=2, help="of the machine (default %(default)s)")
    parser.add_argument("--memory", type=int, default=1024, help="in MiB (default %(default)s)")
    parser.add_argument("--time", type=float, default=1800, help="seconds until the machine is given up (default %(default)s)")
    options = parser.parse_args()
    if os.geteuid() != 0:
        raise Failure("needs root, to make Debian's files")
    run(ROOT + "/scripts/install-packages", "boot")
    package = options.package
    if not package:
        made = sorted(glob.glob(ROOT + "/.build/package/*.deb"), key=os.path.getmtime)
        package = made[-1] if made else run(ROOT + "/scripts/package").split()[0]
    os.makedirs(options.dir, exist_ok=True)
    # Another list of packages is another system.
    system = f"{options.dir}/system-{zlib.crc32(' '.join(PACKAGES).encode()):08x}"
    disk, console = options.dir + "/disk.img", options.dir + "/console.log"
    if not os.path.isdir(system):
        note("making a Debian 12; this takes some minutes, once")
        make_system(system)
    note(f"installing {package} in a booted Debian 12; the console is in {console}")
    put_checks(system, package)
    with open(disk, "wb") as file:
        file.truncate(1500 << 20)
    run("mke2fs", "-q", "-t", "ext4", "-F", "-d", system, disk)
    try:
        held = boot(options, system, disk, console)
    finally:
        os.unlink(disk)
    sys.exit(0 if held else 1)


try:
    main()
except Failure as failure:
    print(f"scripts/boot: {failure}", file=sys.stderr)
    sys.exit(1)
except KeyboardInterrupt:
    sys.exit(130)
