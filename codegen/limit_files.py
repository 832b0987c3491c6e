"""Generates Swift's `Limit`, the Python client's limits, and their page."""

import re
from collections.abc import Callable, Iterable

from .limits import LIMITS, SECTIONS, Limit
from .reference_page import row
from .text import indented, quoted

NOTICE = "Generated from codegen/limits.py by `python3 -m codegen`. Do not edit."


def switch(declaration: str, value: Callable[[Limit], str], limits: Iterable[Limit], default: str = "") -> str:
    cases = [*(f"case .{limit.name}: {value(limit)}" for limit in limits), *[f"default: {default}"] * bool(default)]
    return indented([f"{declaration} {{", indented(["switch self {", *cases, "}"], 1), "}"], 1)


def swift() -> str:
    limits = LIMITS.values()
    return f"""// {NOTICE}
// swift-format-ignore-file

/// A limit of size, nesting or count that a user can reach. docs/reference/limits.md lists them.
public enum Limit: Hashable, Sendable {{
{indented((f"case {name}" for name in LIMITS), 1)}

    /// The largest value that is accepted.
{switch("@inlinable public var maximum: Int", lambda limit: f"{limit.maximum:_}", limits)}

    /// The maximum with its unit.
{switch("public var figure: String", lambda limit: quoted(limit.figure), limits)}

{switch("var subject: String", lambda limit: quoted(limit.subject), limits)}

{switch("public var hint: String?", lambda limit: quoted(limit.hint), (limit for limit in limits if limit.hint), "nil")}

{switch("var isSize: Bool", lambda _: "true", (limit for limit in limits if limit.is_size), "false")}
}}
"""


def python() -> str:
    lines = [
        f"{re.sub('(?=[A-Z])', '_', limit.name).upper()} = Limit({limit.maximum:_}, {quoted(limit.subject)}, {quoted(limit.hint)})"
        for limit in LIMITS.values()
        if limit.in_python
    ]
    head = [f"# {NOTICE}", '"""The limits that the client checks before it collects or sends anything."""', "", "from ._limit import Limit", ""]
    return "\n".join(head + lines) + "\n"


def page() -> str:
    lines = [
        "# Limits", "", f"<!-- {NOTICE} -->", "",
        "Input over one of these limits is refused with an error that names it. [Limitations](limitations.md) lists what Coterie cannot do.",
    ]  # fmt: skip
    for title, limits in SECTIONS.items():
        lines += ["", f"## {title}", "", row("what", "at most", "note"), "|---|--:|---|"]
        lines += [row(limit.subject, limit.figure, limit.note) for limit in limits]
    return "\n".join(lines) + "\n"


FILES = {
    "Sources/Ground/Model/Generated/Limit.swift": swift,
    "clients/python/src/coterie/_limits.py": python,
    "docs/reference/limits.md": page,
}
