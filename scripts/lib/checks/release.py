"""Runs what must pass on a release's last commit, besides CI. Needs root, a network, and about two hours beside the builds.

No step draws a seed or limits speed. scripts/check soak has the random and the long checks, and scripts/bench the measurements.
"""

from checks import steps
from checks.steps import DIFFERENTIAL, SIMULATE, Step
from cluster import REPOSITORY

#: The test targets that have more seeds with COTERIE_BULK_SEEDS.
SEEDED_TARGETS = sorted({path.parent.name for path in REPOSITORY.glob("Tests/*/*Tests/*.swift") if "import TestSettings" in path.read_text()})
AREAS = {
    "packages": {
        "installations": Step("scripts/fresh installations", 30, needs=("package",)),
        "pages": Step("scripts/fresh pages", 90, needs=()),
        "ssh-hosts": Step("scripts/check ssh-hosts", 40, needs=("package",)),
        "swift-client": Step("scripts/check swift-client", 45),
    },
    "cluster": {
        "upgrade": Step("scripts/check upgrade --binaries .build/release", 30, needs=("programs", "previous")),
        "simulation": Step(f"{SIMULATE} --seeds 200", 30, needs=("simulator",)),
    },
    "cores": {
        "bulk-seeds": Step("env COTERIE_BULK_SEEDS=1 scripts/test" + "".join(f" --only {target}" for target in SEEDED_TARGETS), 60, runs_alone=True),
    },
    "jobs": {
        "scatter-simulation": Step(f"{SIMULATE} --theme scatter --seeds 40", 30, needs=("simulator",)),
        "differential": Step(DIFFERENTIAL, 30, needs=("programs", "swift-driver")),
        "further-differential": Step(f"{DIFFERENTIAL} --seed 141 --cases 100", 30, needs=("programs", "swift-driver")),
        "plain-differential": Step(f"{DIFFERENTIAL} --like-ssh", 30, needs=("programs", "swift-driver")),
        "engine": Step("scripts/check engine", 30, runs_alone=True),
    },
}


def main() -> int:
    return steps.main("release", __doc__, AREAS)
