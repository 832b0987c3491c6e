"""Installs Coterie in each supported way on a fresh Debian, and runs the acceptance checks there (scripts/fresh package).

They cover all six patterns in busybox and Debian images, the license notices, and the quick start's job with `grep`, whose
output must equal plain grep's.
"""

import contextlib
import functools
import io
import json
import shutil
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import acceptance_grep
import acceptance_patterns
import dockerfile
from acceptance_host import Host
from debian_images import Layout
from fresh_system import ROOT, Failure, System, debian, new_layer, note, remove, with_packages
from tally import Tally

APT_INSTALL = "apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends"
# What the manual tells users of the tarball to install for egress, Services and images without root.
TARBALL_PACKAGES = "xz-utils libslirp0 nftables uidmap"
SOURCE_BUILD_PACKAGES = "libuv1 libssl3 libyaml-0-2 libmicrohttpd12 libslirp0 libstdc++6 nftables uidmap"
# A failing check may wait for a timeout, so a fault that all share would take hours to report.
FAILURE_LIMIT = 6
STATIC_LIBRARIES = ["acl", "bzip2", "glibc", "libarchive", "libmicrohttpd", "libseccomp", "libuv1", "libyaml", "libzstd", "openssl", "xz-utils", "zlib"]


def make_images(directory: Path, server_layers: list[str]) -> None:
    """Writes an OCI layout with a static busybox alone, and with Debian's minimal system."""
    busybox = Path(new_layer())
    try:
        for name in ("bin", "etc", "tmp"):
            (busybox / name).mkdir()
        # Not the copy: it cannot run while a process that another thread has just forked still has it open for writing.
        program = Path(server_layers[-1], "usr/bin/busybox")
        shutil.copy2(program, busybox / "bin")
        for applet in set(subprocess.check_output([program, "--list"], text=True, timeout=60).split()) - {"busybox"}:
            (busybox / "bin" / applet).symlink_to("busybox")
        # Names must resolve even if the image asks for an NSS module, which a static program cannot load safely.
        (busybox / "etc/nsswitch.conf").write_text("hosts: resolve\n")
        layout = Layout(str(directory))
        layout.add("localhost/busybox:1", [str(busybox)], {}, {})
        layout.add("localhost/debian:1", debian(), {}, {})
    finally:
        remove(busybox)


@contextlib.contextmanager
def installed(base: list[str], build: Path, command: str) -> Iterator[list[str]]:
    """The layers of a system after an installation command, which finds the build directory at /mnt/build."""
    with System(base, [("ro", str(build), "/mnt/build")]) as system:
        system.check(command)
        layer = system.keep_changes()
    try:
        yield [*base, layer]
    finally:
        remove(layer)


def require_libraries(place: str, text: str) -> None:
    if missing := [name for name in STATIC_LIBRARIES if f"{name} (= " not in text]:
        raise Failure(f"{place} does not name {', '.join(missing)}")


def check_notices(packages: Path) -> None:
    def read(archive: bytes, suffix: str) -> bytes:
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            for member in files:
                if member.name.endswith(suffix) and (file := files.extractfile(member)):
                    return file.read()
        raise Failure(f"an archive in {packages} lacks {suffix}")

    def dpkg_deb(option: str, *fields: str) -> bytes:
        return subprocess.check_output(["dpkg-deb", option, next(packages.glob("*.deb")), *fields], timeout=120)

    require_libraries("Built-Using", dpkg_deb("--field", "Built-Using").decode())
    image = next(packages.glob("coterie-image_*.tar")).read_bytes()
    for name, archive in {
        "package": dpkg_deb("--fsys-tarfile"),
        "tarball": next(packages.glob("*.tar.xz")).read_bytes(),
        "image": read(image, json.loads(read(image, "manifest.json"))[0]["Layers"][0]),
    }.items():
        require_libraries(f"NOTICES of the {name}", read(archive, "share/doc/coterie/NOTICES").decode())


def record(tally: Tally, name: str, check: Callable[[], None]) -> None:
    started = time.monotonic()
    try:
        check()
    except Failure as failure:
        tally.failed += 1
        note(f"   ✘ {name}: {failure}")
    else:
        tally.passed += 1
        note(f"   ✔ {name} ({time.monotonic() - started:.0f} s)")


def run(work: Path, build: Path, tally: Tally) -> None:
    """`build` is a .build directory in which scripts/build-release and scripts/package have run."""
    note("== Acceptance checks")
    record(tally, "licence notices", lambda: check_notices(build / "package"))
    server_layers = with_packages(debian(), "servers", acceptance_patterns.SERVER_PACKAGES)
    make_images(work / "images", server_layers)
    installations = [("package", "root", installed(debian(), build, f"{APT_INSTALL} /mnt/build/package/*.deb nftables >/dev/null"))]
    bare = with_packages(debian(), "tarball", TARBALL_PACKAGES)
    libraries = with_packages(debian(), "libraries", SOURCE_BUILD_PACKAGES)
    unpack = "tar -xf /mnt/build/package/*.tar.xz -C /usr/local --strip-components=1 && useradd user"
    installations += [
        ("tarball", "user", installed(bare, build, unpack)),
        ("Dockerfile", "root", dockerfile.build(str(work), ROOT, str(build / "package"))),
        ("source build", "root", installed(libraries, build, "ln -s /mnt/build/release/coterie /usr/local/bin")),
    ]
    binds = [("ro", str(build), "/mnt/build"), ("ro", str(work / "images"), "/mnt/images")]
    for name, user, installation in installations:
        with installation as layers, System(layers, binds, network=False) as system:
            note(f"== Coterie from the {name}, run by {user}")
            host = Host(system, user)
            with acceptance_patterns.servers(server_layers, host) as servers:
                host.run("coterie up --detach && coterie image import /mnt/images")
                if name == "package":
                    for case in acceptance_grep.CASES:
                        record(tally, f"quick start's grep, {case}", functools.partial(acceptance_grep.check, host, case))
                for image in ("busybox", "debian"):
                    for check in acceptance_patterns.Patterns(host, servers, image).checks():
                        record(tally, f"{check.__name__} in {image}", check)
                        if tally.failed >= FAILURE_LIMIT:
                            note(f"   stopping the acceptance checks after {tally.failed} failures")
                            return
                host.run("coterie down")
