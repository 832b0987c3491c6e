"""Writes the wheel that has the programs. pip puts them into the environment's bin as they are, so no Python starts with them.

    wheel.py OUTPUT_DIRECTORY VERSION PROGRAM_DIRECTORY NOTICES
"""

import base64
import hashlib
import os
import platform
import re
import subprocess
import sys
import time
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
#: coterie is static here, and so also serves as coterie-static.
PROGRAMS = ("coterie", "coterie-console", "coterie-init", "coterie-unpack")
GLIBC = (2, 28)
GLIBC_LIBRARIES = {"libc.so.6", "libdl.so.2"}
TAG = f"py3-none-manylinux_{GLIBC[0]}_{GLIBC[1]}_{platform.machine()}"
METADATA = """\
Metadata-Version: 2.4
Name: coterie
Version: {version}
Summary: A small cluster for batch jobs, queues, locks and containers
License-Expression: {licences}
License-File: LICENSE
License-File: NOTICES
Requires-Dist: coterie-client=={version}; python_version >= "3.10"
"""
#: The licences of Coterie and of Swift's runtime and libraries.
OWN_LICENCES = ("Apache-2.0", "Apache-2.0 WITH Swift-exception")
#: The main licence of each linked library, by Debian's source package. NOTICES has the terms of single files.
LICENCES = {
    "acl": "LGPL-2.1-or-later",
    "bzip2": "bzip2-1.0.6",
    "gcc-12": "GPL-3.0-or-later WITH GCC-exception-3.1",
    "glibc": "LGPL-2.1-or-later",
    "libarchive": "BSD-2-Clause",
    "libmicrohttpd": "LGPL-2.1-or-later",
    "libseccomp": "LGPL-2.1-only",
    "libuv1": "MIT",
    "libyaml": "MIT",
    "libzstd": "BSD-3-Clause",
    "openssl": "Apache-2.0",
    "xz-utils": "LicenseRef-Public-Domain",
    "zlib": "Zlib",
}


def licence_expression(notices: str) -> str:
    """The SPDX expression for programs with the libraries that the text of notices.py lists."""
    sources = set(re.findall(r"(?m)^={100}\n(\S+) \(= ", notices))
    if unknown := sorted(sources - LICENCES.keys()):
        sys.exit(f"wheel: the licence of {', '.join(unknown)} is unknown (add it to LICENCES in scripts/lib/wheel.py)")
    return " AND ".join(sorted({*OWN_LICENCES, *(LICENCES[source] for source in sources)}))


def check_portable(program: Path) -> None:
    text = subprocess.check_output(["objdump", "--private-headers", program], text=True, timeout=60)
    needs = [name for name in re.findall(r"NEEDED\s+(\S+)", text) if name not in GLIBC_LIBRARIES]
    needs += [f"glibc {major}.{minor}" for major, minor in re.findall(r"GLIBC_(\d+)\.(\d+)", text) if (int(major), int(minor)) > GLIBC]
    if needs:
        sys.exit(f"wheel: {program.name} needs {', '.join(needs)} (link it with scripts/build-release, and see packaging/old-glibc.c)")


def examples(folder: str) -> dict[str, bytes]:
    """The manifests that the start pages and guides use, laid out as in the Debian package."""
    sources = {path.name: path for path in sorted(ROOT.glob("cluster-configs/*.*"))} | {"crawler/crawler.yaml": ROOT / "Examples/crawler/crawler.yaml"}
    sources |= {f"{path.parent.name}/{path.name}": path for path in sorted(ROOT.glob("cluster-configs/kubernetes*/*"))}
    return {f"{folder}/share/doc/coterie/examples/{name}": path.read_bytes() for name, path in sources.items()}


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def main() -> None:
    output, version, programs, notices = sys.argv[1:]
    for name in PROGRAMS:
        check_portable(Path(programs, name))
    info = f"coterie-{version}.dist-info"
    files = {f"coterie-{version}.data/scripts/{name}": Path(programs, name).read_bytes() for name in PROGRAMS} | {
        f"{info}/licenses/LICENSE": (ROOT / "LICENSE").read_bytes(),
        f"{info}/licenses/NOTICES": Path(notices).read_bytes(),
        f"{info}/METADATA": METADATA.format(version=version, licences=licence_expression(Path(notices).read_text("utf-8"))).encode(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: scripts/package\nRoot-Is-Purelib: false\nTag: {TAG}\n".encode(),
    }
    files |= examples(f"coterie-{version}.data/data")
    files[f"{info}/RECORD"] = ("".join(record_line(name, content) for name, content in files.items()) + f"{info}/RECORD,,\n").encode()
    date = time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH", time.time())))[:6]
    path = Path(output, f"coterie-{version}-{TAG}.whl")
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name, date)
            entry.external_attr = (0o100755 if ".data/scripts/" in name or content.startswith(b"#!") else 0o100644) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)
    print(path)


if __name__ == "__main__":
    main()
