"""Runs the parts of a benchmark or check, and reports their rows: a table for each on stderr, and one JSON object on stdout."""

import dataclasses
import json
import os
import subprocess
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from bench.rows import Row
from cluster import Failure, note

#: Measures the programs in a directory. It raises Failure for a wrong result.
Part = Callable[[Path], Iterable[Row]]


def table(rows: list[Row], *, compares: bool) -> str:
    width = max(len(row.title) for row in rows)
    lines = [f"  {'':{width}}{'this build':>14}{'previous':>14}{'ratio':>14}"] if compares else []
    for row in rows:
        numbers = (row.value, row.previous, row.ratio) if compares else (row.value,)
        cells = "".join(f"{'-':>14}" if number is None else f"{number:14,.2f}" for number in numbers)
        missed = "MISSED" if row.is_required else "missed"
        goals = "; ".join(f"{goal}, {'met' if is_met else missed}" for goal, is_met in row.goals.items())
        lines.append(f"  {row.title:{width}}{cells}  {goals}".rstrip())
    return "\n".join(lines)


def report(parts: Mapping[str, Part], programs: Path, previous: Path | None = None, **facts: object) -> int:
    """Returns the exit code: 1 if a part fails or misses a limit with `programs`. The previous release may lack what a part needs."""
    load, documents, holds = os.getloadavg()[0], [], True
    errors: dict[str, str] = {}

    def measure(name: str, part: Part, directory: Path) -> list[Row]:
        note(f"{name}:")
        rows = []
        try:
            for row in part(directory):
                rows.append(row)
        except (Failure, subprocess.SubprocessError) as error:
            errors[name] = str(error)
            note(f"  FAILED: {error}")
        return rows

    # The releases take turns for each part, because a machine's speed drifts.
    for name, part in parts.items():
        earlier = {row.title: row.value for row in measure(f"{name}, previous release", part, previous)} if previous else {}
        rows = [dataclasses.replace(row, previous=earlier.get(row.title)) for row in measure(name, part, programs)]
        if rows:
            note(table(rows, compares=previous is not None))
        holds &= name not in errors and all(row.is_met for row in rows if row.is_required)
        documents += [{"part": name, **dataclasses.asdict(row), "ratio": row.ratio, "required": row.is_required, "met": row.is_met} for row in rows]
    print(json.dumps({"cores": os.cpu_count(), "loadBefore": load, **facts, "rows": documents, "errors": errors}))
    return 0 if holds else 1
