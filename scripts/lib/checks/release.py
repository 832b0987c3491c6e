"""Runs what must pass on a release's last commit, besides CI. Needs root, a network, and less than an hour beside the builds.

No step draws a seed or limits speed. scripts/check soak has the random and the long checks, and scripts/bench the measurements.
"""

from checks import steps
from checks.steps import DIFFERENTIAL, SIMULATE, Step
from releases import PREVIOUS

AREAS = {
    "packages": {
        "installations": Step("scripts/fresh installations", 30, needs=("package",)),
        "ssh-hosts": Step("scripts/check ssh-hosts", 40, needs=("package",)),
        "swift-client": Step("scripts/check swift-client", 45),
    },
    "cluster": {
        "upgrade": Step(f"scripts/check upgrade {PREVIOUS} --binaries .build/release", 30, needs=("programs", "previous")),
        "simulation": Step(f"{SIMULATE} --seeds 200", 30, needs=("simulator",)),
    },
    "jobs": {
        "scatter-simulation": Step(f"{SIMULATE} --theme scatter --seeds 40", 30, needs=("simulator",)),
        # CI has the seeds up to 140.
        "differential": Step(f"{DIFFERENTIAL} --seed 141 --cases 100", 30, needs=("programs", "swift-driver")),
        "engine": Step("scripts/check engine", 30, runs_alone=True),
    },
}


def main() -> int:
    return steps.main("release", __doc__, AREAS)
