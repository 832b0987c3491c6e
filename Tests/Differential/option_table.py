"""The product's table of job options, which says what each client calls them."""

import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))

from codegen import kinds  # noqa: E402
from codegen.job_options import BY_NAME, DEFAULT_SHARDERS  # noqa: E402
from codegen.schema import Absent, Client  # noqa: E402

__all__ = ["BY_NAME", "DEFAULT_SHARDERS", "Client", "is_duration", "kinds", "offers", "unknown_to"]


def offers(client, name):
    return not isinstance(BY_NAME[name].entry(client), Absent)


def unknown_to(programs):
    """The options that the programs of the previous release lack."""
    words = subprocess.check_output([programs / "coterie", "help", "scatter"], text=True, timeout=120).replace(",", " ").replace("/", " ").split()
    return frozenset(name for name, option in BY_NAME.items() if offers(Client.CLI, name) and option.name_in(Client.CLI) not in words)


def is_duration(name, value):
    return BY_NAME[name].kind in (kinds.DURATION, kinds.HEDGE) and not isinstance(value, str)
