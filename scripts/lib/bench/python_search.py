"""Times a GridSearchCV on one joblib backend for scripts/bench python, and prints the measurement as JSON.

Arguments: the system, the workers, the fits. All backends keep their workers from the search that warms them up.
"""

import contextlib
import importlib
import json
import sys
from collections.abc import Iterator

from bench.python_calls import dask_client, require_loopback, seconds

FOLDS = 5


@contextlib.contextmanager
def backend(name: str, workers: int) -> Iterator[None]:
    configure = importlib.import_module("joblib").parallel_config
    with contextlib.ExitStack() as stack:
        options: dict[str, object] = {}
        if name == "coterie":
            importlib.import_module("coterie.joblib")
            options["executor"] = stack.enter_context(importlib.import_module("coterie").Executor(workers))
        elif name == "dask":
            stack.enter_context(dask_client(workers))
        with configure(backend=name, n_jobs=workers, **options):
            yield


def search(fits: int) -> list[float]:
    """Each fit takes about a tenth of a second."""
    datasets, selection, svm = (importlib.import_module(f"sklearn.{name}") for name in ("datasets", "model_selection", "svm"))
    grid = {"C": [0.5 + number / 4 for number in range(fits // FOLDS)]}
    found = selection.GridSearchCV(svm.SVC(gamma=0.001), grid, cv=FOLDS, refit=False, error_score="raise")
    return list(found.fit(*datasets.load_digits(return_X_y=True)).cv_results_["mean_test_score"])


def main() -> None:
    require_loopback()
    name, (workers, fits) = sys.argv[1], map(int, sys.argv[2:])
    with backend(name, workers):
        expected = search(fits)
        if expected[:1] != serial_start():
            sys.exit("the results are wrong")
        print(json.dumps({"search s": seconds(lambda: search(fits), expected)}))


def serial_start() -> list[float]:
    with importlib.import_module("joblib").parallel_config(backend="sequential"):
        return search(FOLDS)


if __name__ == "__main__":
    main()
