"""Keeps the copies of the project's version equal to its source, `programVersion` in Version.swift.

    python3 scripts/lib/version.py            lists the files that have another version, and exits 1 if there is one
    python3 scripts/lib/version.py VERSION    sets it everywhere, and lists the files
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NUMBER = r"\d+\.\d+\.\d+"
SOURCE = "Sources/Programs/CommandKit/Version.swift"
#: What precedes the version, in which files.
PLACES = {
    'programVersion = "': [SOURCE],
    '__version__ = "': ["clients/python/src/coterie/__init__.py", "clients/snakemake/src/snakemake_executor_plugin_coterie/__init__.py"],
    "coterie:": ["cluster-configs/kubernetes/coterie.yaml", "cluster-configs/kubernetes/restore.yaml",
                 "cluster-configs/kubernetes-jobs/workers.yaml", "cluster-configs/kubernetes-jobs/client.yaml"],
    "newTag: ": ["cluster-configs/kubernetes/kustomization.yaml"],
}


def main() -> int:
    is_setting = len(sys.argv) > 1
    version = sys.argv[1] if is_setting else re.findall(NUMBER, (ROOT / SOURCE).read_text())[0]
    is_equal = True
    for prefix, names in PLACES.items():
        for name in names:
            text = (ROOT / name).read_text()
            stamped, count = re.subn(f"(?<={prefix}){NUMBER}", version, text)
            if count == 0:
                sys.exit(f"{name} has no version behind {prefix!r}: correct PLACES in scripts/lib/version.py")
            if is_setting:
                (ROOT / name).write_text(stamped)
            if is_setting or stamped != text:
                print(name)
            is_equal = is_equal and stamped == text
    return 0 if is_setting or is_equal else 1


if __name__ == "__main__":
    sys.exit(main())
