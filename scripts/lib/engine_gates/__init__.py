"""Checks the job engine's limits on bytes and pods, on large hosts and slow links. Needs root.

Nodes are given more cores than the machine has, and leaves sleep. Times are reported by scripts/bench engine.
Prints a table on stderr and one JSON object on stdout, and fails if a limit is exceeded.
"""

import importlib
import pkgutil

from bench.options import parser_with_parts
from bench.report import Part, report


def find_gates() -> dict[str, Part]:
    """Every function `gate_some_name` in a module of this package is the gate `some-name`."""
    modules = [importlib.import_module(f"{__name__}.{module.name}") for module in pkgutil.iter_modules(__path__)]
    return {name.removeprefix("gate_").replace("_", "-"): function
            for module in modules for name, function in vars(module).items() if name.startswith("gate_")}


def main() -> int:
    gates = find_gates()
    options = parser_with_parts(__doc__, gates).parse_args()
    return report({name: gates[name] for name in options.parts}, options.binaries)
