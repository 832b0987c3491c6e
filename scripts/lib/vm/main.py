"""Installs the package on Debian hosts with systemd, and checks what only real hosts can show. Needs root.

It uses the hosts over SSH, as an administrator would. Those that need a kernel of their own are emulated by QEMU; the others are
systemd-nspawn containers. Their LAN has a DHCP server and no outside route. The root file systems are built once, into
/var/cache/coterie-vm. Emulation is slow: a case takes minutes, so run the check on an idle machine.

A power cut kills QEMU, which loses what the guest has not written. It does not model a disk that lies about its cache.
The `docker` case builds the base image from Debian's packages, and replaces the Dockerfile's `RUN scripts/package` by a copy of the
package under test.
"""

import argparse
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from releases import PREVIOUS

from vm import systems
from vm.cases import CASES
from vm.commands import REPOSITORY, Failure, run
from vm.lab import Lab
from vm.network import Network

ISOLATED = "COTERIE_VM_DIRECTORY"


def parse() -> argparse.Namespace:
    cases = "\n".join(f"  {name:12} {case.__doc__}" for name, case in CASES.items())
    parser = argparse.ArgumentParser(
        prog="scripts/check vm", description=__doc__, epilog=f"cases:\n{cases}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="default: all")
    parser.add_argument("--debian", type=int, choices=list(systems.SUITES), action="append", help="default: all")
    parser.add_argument("--package", type=Path, metavar="DEB", help="default: the one in .build/package, which is built if it is missing")
    parser.add_argument("--old-package", type=Path, metavar="DEB", help=f"the package to upgrade from; default: built from {PREVIOUS}")
    parser.add_argument("--keep", action="store_true", help="after a failure or the last case, leave the hosts running until Ctrl-C")
    options = parser.parse_args()
    if unknown := set(options.cases) - set(CASES):
        parser.error(f"no such case: {', '.join(sorted(unknown))} (see --help)")
    options.cases = options.cases or list(CASES)
    options.debian = options.debian or list(systems.SUITES)
    return options


def package_of(sources: Path) -> Path:
    if not list(sources.glob(".build/package/*.deb")):
        print(f"building the package in {sources}", flush=True)
        run(sources / "scripts/package", timeout=7200)
    return next(sources.glob(".build/package/*.deb"))


def old_package() -> Path:
    sources = REPOSITORY / ".build/vm" / PREVIOUS
    if not (sources / "Package.swift").exists():
        shutil.rmtree(sources, ignore_errors=True)
        run("git", "clone", "--quiet", "--no-checkout", REPOSITORY, sources)
        run("git", "-C", sources, "checkout", "--quiet", PREVIOUS)
    return package_of(sources)


def plan(options: argparse.Namespace) -> list[tuple[int, str]]:
    """Only Debian 13 packages `docker compose`, so that case runs once."""
    runs = [(13 if name == "docker" else debian, name) for debian in options.debian for name in options.cases]
    return list(dict.fromkeys(runs))


def prepare_and_isolate(options: argparse.Namespace) -> int:
    """Downloads and builds everything. Then runs this script again in namespaces whose end is the end of all its processes and mounts."""
    if os.geteuid() != 0:
        raise Failure("this check needs root (run it with sudo)")
    run(REPOSITORY / "scripts/install-packages", "vm")
    arguments = [f"--package={(options.package or package_of(REPOSITORY)).resolve()}"]
    if "upgrade" in options.cases:
        arguments.append(f"--old-package={(options.old_package or old_package()).resolve()}")
    for debian, name in plan(options):
        systems.server(debian, {"docker": systems.DOCKER, "here": systems.NFS}.get(name, ""))
    systems.client_dependencies()
    if "docker" in options.cases:
        systems.container_base()
    with tempfile.TemporaryDirectory(prefix="coterie-vm-", dir="/var/tmp") as directory:
        inside = f"import sys; sys.path.insert(0, {str(REPOSITORY / 'scripts/lib')!r}); from vm.main import main; sys.exit(main())"
        command = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc", sys.executable, "-c", inside, *sys.argv[1:], *arguments]
        with subprocess.Popen(command, env={**os.environ, ISOLATED: directory}, start_new_session=True) as child:
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, lambda *_: os.killpg(child.pid, signal.SIGINT))
            Path(directory, "pid").write_text(str(child.pid))
            return child.wait()


def hold(lab: Lab) -> None:
    pid = (lab.directory / "pid").read_text()
    for host in lab.hosts:
        print(f"{host.name}: nsenter --net --target {pid} {shlex.join(host.ssh())}")
    print("the hosts run until Ctrl-C", flush=True)
    while True:
        signal.pause()


def run_cases(options: argparse.Namespace, directory: Path) -> int:
    # A shell starts background commands with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    network = Network(directory)
    runs, failed = plan(options), []
    for debian, name in runs:
        print(f"== {name}, Debian {debian}", flush=True)
        began, lab = time.monotonic(), Lab(debian, options.package, options.old_package, directory, network)
        try:
            try:
                CASES[name](lab)
            except (Failure, subprocess.SubprocessError) as failure:
                print(f"FAILED {failure}", flush=True)
                lab.print_logs()
                failed.append(f"{name} on Debian {debian}")
            print(f"   {time.monotonic() - began:.0f} s", flush=True)
            if options.keep and (failed or (debian, name) == runs[-1]):
                hold(lab)
        finally:
            lab.close()
    network.close()
    print(f"{len(runs) - len(failed)} passed, {len(failed)} failed" + "".join(f"\n  {name}" for name in failed))
    return 1 if failed else 0


def main() -> int:
    options = parse()
    try:
        return run_cases(options, Path(os.environ[ISOLATED])) if ISOLATED in os.environ else prepare_and_isolate(options)
    except Failure as failure:
        print(f"scripts/check vm: {failure}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
