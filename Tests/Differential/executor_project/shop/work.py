"""What the calls do. main.py also runs this text as a part of itself, because a script's functions are pickled by value."""

import functools
from pathlib import Path

import shop
import version

RATE, TABLE = 1, {}


def initialize(rate):
    global RATE
    RATE = TABLE["eur"] = rate


def pure(state, item, shared):
    return item * item, state["depth"], len(shared)


def raises(state, item, shared):
    return 12 // (item % 3)


def mutates_state(state, item, shared):
    state["depth" if item % 2 else "seen"] = item
    return sorted(state.items())


def mutates_argument(state, item, shared):
    shared.append(item)
    return shared


def reads_rebound_global(state, item, shared):
    return RATE * item


def reads_filled_global(state, item, shared):
    return TABLE.get("eur", 1) * item


def reads_package_data(state, item, shared):
    return [(path.name, path.read_text()) for path in Path(shop.__file__).parent.glob("*.json")]


def reads_version(state, item, shared):
    return version.number()


class Model:
    def __init__(self, behaviour):
        self.behaviour, self.state = behaviour, {"depth": -1}

    def __call__(self, item, shared):
        return self.behaviour(self.state, item, shared)

    def predict(self, item, shared):
        return self(item, shared)


def apply(function, item, shared):
    return function(item, shared)


def callable_and_arguments(form, behaviour):
    """The forms that a process pool can pickle. The arguments come before those of each call."""
    state = {"depth": -1}
    return {
        "partial": (functools.partial(behaviour, state), []),
        "method": (Model(behaviour).predict, []),
        "object": (Model(behaviour), []),
        "argument": (apply, [Model(behaviour)]),
        "function": (behaviour, [state]),
    }[form]
