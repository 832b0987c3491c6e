"""Runs the random and the long checks. Needs root, a network and many hours, so it can be run in parts with --only.

Each area must pass once for a release, after the main work in it. A later fix repeats only its own area. A wrong result blocks the release.
The benchmarks among the steps also check their results. Their times decide nothing.
"""

import re

from checks import steps
from checks.steps import DIFFERENTIAL, SIMULATE, Step
from cluster import REPOSITORY


def themes() -> list[str]:
    """The cases of `WorldTheme`, from its source, because the steps are listed before anything is built."""
    source = (REPOSITORY / "Sources/Proof/Simulator/WorldTheme.swift").read_text()
    return [raw_value or name for name, raw_value in re.findall(r'(?m)^    case (\w+)(?: = "(.+)")?$', source)]


AREAS = {
    "cores": {
        "simulation": Step(f"{SIMULATE} --from {{seed}} --seeds 1000", 60, needs=("simulator",)),
        **{f"{theme}-simulation": Step(f"{SIMULATE} --theme {theme} --from {{seed}} --seeds {1000 if theme in ('lasting', 'passing') else 200}", 90,
                                       needs=("simulator",))
           for theme in themes()},
        "small-scopes": Step("env SMALL_SCOPES=deep scripts/test --only Consensus --filter SmallScopeTests", 120, runs_alone=True),
        "mutants": Step("scripts/check mutants", 600, needs=()),
    },
    "cluster": {
        "chaos": Step("scripts/check chaos", 30, runs_alone=True),
        "grace": Step("scripts/check grace", 20),
        "lasting-faults": Step("scripts/check lasting-faults", 60, needs=("programs", "previous"), runs_alone=True),
        "passing-faults": Step("scripts/check passing-faults", 60, runs_alone=True),
        "locks": Step("scripts/check locks --seed {seed}", 30),
        "streams": Step("scripts/check streams --previous", 20, needs=("programs", "previous"), runs_alone=True),
        "problems": Step("scripts/check problems", 45),
        "footprint": Step("scripts/bench footprint", 120),
        "upgrade": Step("scripts/check upgrade --binaries .build/release", 120, needs=("programs", "previous")),
    },
    "jobs": {
        "chaos-scatter": Step("scripts/check chaos-scatter", 30),
        "differential": Step(f"{DIFFERENTIAL} --seed {{seed}} --cases 2000", 60, needs=("programs", "swift-driver")),
        "uploads": Step(f"{DIFFERENTIAL} --seed {{seed}} --uploads", 60, needs=("programs", "swift-driver")),
        "long-chains": Step(f"{DIFFERENTIAL} --seed {{seed}} --chains 30", 60, needs=("programs", "swift-driver")),
        "standing": Step("scripts/check standing", 20),
        "python": Step("scripts/check python cpython examples conda", 30),
        "python-versions": Step("scripts/check python versions", 45),
        "windows": Step("scripts/check windows", 45),
        "engine": Step("scripts/bench engine", 30),
        "chains": Step("scripts/bench chains", 60),
        "growth": Step("scripts/bench growth", 60),
        "wide": Step("scripts/bench wide --quick", 30, needs=("programs", "swift-driver")),
        "limits": Step("scripts/bench limits", 15),
    },
    "pods": {
        "shop": Step("scripts/check shop", 55),
        "images": Step("scripts/check images", 30),
        "servers": Step("scripts/check servers", 30),
        "guestbook": Step("scripts/check guestbook", 30),
        **{part: Step(f"scripts/bench workloads {part}", 60) for part in ("rolling", "single", "many")},
        "ambassador": Step("scripts/bench ambassador --only jobs --only share", 30),
    },
    "input": {
        "fuzz": Step("scripts/fuzz", 90, needs=()),
        "manifests": Step("scripts/check manifests", 45),
        "api": Step("scripts/check api", 30),
    },
    "systems": {
        "vm": Step("scripts/check vm --package .build/package/*.deb", 180, needs=("package",)),
        "kubernetes": Step("scripts/check kubernetes --image .build/package/coterie-image_*.tar", 90, needs=("package",)),
    },
    "tests": {
        "long-tests": Step("scripts/test-python Tests/Processes -m long", 210, needs=("programs", "previous"), runs_alone=True, packages=("test",)),
        "long-python-tests": Step("scripts/test-python clients/python/tests -m long", 30, packages=("test",)),
        "full-log-test": Step("env COTERIE_FULL_LOG_TEST=1 scripts/test --filter Integration/StoredLogs", 60, runs_alone=True),
        "dockerfile": Step("scripts/fresh dockerfile", 90, needs=()),
        "swiftpm": Step("scripts/fresh swiftpm", 120, needs=(), runs_alone=True),
    },
}


def main() -> int:
    return steps.main("soak", __doc__, AREAS)
