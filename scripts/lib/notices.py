"""Writes the licence notices for statically linked libraries, and prints the Debian package's Built-Using field.

    notices.py OUTPUT PROGRAM.inputs...

Each input is the linker's --trace output for a program, so a newly linked library gets its notice without a list to maintain.
"""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INTRODUCTION = """\
Coterie's programs contain the libraries below. Updating a library on the host does not update these copies: a security
fix in one of them needs a rebuild of Coterie.

The source of each Debian package is available with `apt-get source NAME=VERSION`. To use a modified library, as the
LGPL permits for glibc, libacl, libmicrohttpd and libseccomp, install it and run scripts/build-release in Coterie's
source tree, which relinks the programs.
"""


def dpkg_query(*arguments: str) -> str:
    return subprocess.run(["dpkg-query", *arguments], capture_output=True, text=True, timeout=60, check=False).stdout


def archives(trace: Path) -> set[Path]:
    """The static libraries in a linker trace, except the Swift toolchain's, which packaging/copyright covers."""
    if not trace.exists():
        sys.exit(f"notices: {trace} is missing (run scripts/build-release)")
    found = {Path(name).resolve() for name in re.findall(r"(?m)^\(?(/.*?\.a)(?:[()]|$)", trace.read_text())}
    return {path for path in found if "swift_static" not in path.parts}


def owner(archive: Path) -> str:
    package = dpkg_query("--search", str(archive)).partition(": ")[0]
    if not package:
        sys.exit(f"notices: no Debian package contains {archive}, so its licence is unknown (link Debian's build of it)")
    return package


def section(title: str, text: Path) -> str:
    return f"\n{'=' * 100}\n{title}\n{'=' * 100}\n\n{text.read_text(encoding='utf-8')}"


def main() -> None:
    output, *traces = map(Path, sys.argv[1:])
    uses: dict[str, list[str]] = {}
    copyrights: dict[str, Path] = {}
    for trace in traces:
        for archive in sorted(archives(trace)):
            package = owner(archive)
            source = dpkg_query("--show", "--showformat=${source:Package} (= ${source:Version})", package)
            uses.setdefault(source, []).append(f"  {archive.name} in {trace.stem}")
            copyrights[source] = Path("/usr/share/doc", package.partition(":")[0], "copyright")
    if not any(source.startswith("glibc ") for source in uses):
        sys.exit("notices: the linker traces do not name glibc, so they are incomplete (run scripts/build-release)")

    text = INTRODUCTION + section("Coterie, the Swift runtime and Swift libraries", ROOT / "packaging/copyright")
    for source in sorted(uses):
        text += section("\n".join([source, *uses[source]]), copyrights[source])
    # Debian's notices only refer to these texts, which other systems and the image do not have.
    referenced = set(re.findall(r"/usr/share/common-licenses/[\w.-]*\w", text))
    for licence in sorted(filter(Path.exists, map(Path, referenced))):
        text += section(str(licence), licence)
    output.write_text(text, encoding="utf-8")
    print(", ".join(sorted(uses)))


if __name__ == "__main__":
    main()
