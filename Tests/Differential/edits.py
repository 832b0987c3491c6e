"""Changes a job between two runs, as its user would. The reference decides which results the cache may reuse."""

import copy
from dataclasses import replace

import inputs


def records(rng, job):
    """The last record stays in its place, because it may lack a terminator."""
    *lines, last = job.input.records
    for _ in range(rng.randint(1, 1 + len(lines) // 5)):
        here, there = rng.randrange(len(lines)), rng.randrange(len(lines))
        kind = rng.choice(["change", "change", "swap", "repeat", "remove"])
        if kind == "swap":
            lines[here], lines[there] = lines[there], lines[here]
        elif kind == "repeat":
            lines.insert(there, lines[here])
        elif kind == "remove" and len(lines) > 1:
            del lines[here]
        else:
            lines[here] = lines[here].swapcase()
    job.input.records = [*lines, last]
    inputs.pack(rng, job.input)


def header(rng, job):
    job.input.header[-1] = job.input.header[-1].swapcase()
    inputs.pack(rng, job.input)


def ordinary_files(job):
    return [entry for entry in job.tree.entries if not entry.target and entry.path.rpartition("/")[2] not in (".gitignore", "Makefile")]


def content(rng, job):
    """The time stays, and so does the size unless the file was empty."""
    entry = rng.choice(ordinary_files(job))
    entry.content = entry.content.swapcase() or b"new\n"


def mode(rng, job):
    rng.choice(ordinary_files(job)).mode ^= 0o100


def variable(rng, job):
    job.options["env"]["GREETING"] += "!"


def leaf(rng, job):
    job.leaf = f"({job.leaf}) | tr a-m A-M"


def setup(rng, job):
    job.options["setup"] += "; echo edited >> product"


def parameters(rng, job):
    if job.sharder == "index":
        job.value += 1
    elif job.sharder == "rows":
        rng.choice(job.value)["note"] += "new"
    else:
        axes = job.grid or job.value
        name = rng.choice(sorted(axes))
        axes[name] = [f"new{len(axes[name])}", *map(str, axes[name])]


def limits(rng, job):
    """These do not count for the cache."""
    job.options |= rng.choice([{"memory": 600 << 20}, {"deadline": 1_000}, {"keep": 7_200}])


def credential(rng, job):
    job.has_second_credential = not job.has_second_credential


#: Each edit, and whether a job has what it changes. The edit of the leaf would hide a header of its results, and its failures.
APPLIES = {
    records: lambda job: job.input and len(job.input.records) > 1,
    content: ordinary_files,
    credential: lambda job: True,
    variable: lambda job: "GREETING" in job.options.get("env", {}),
    header: lambda job: job.input and job.input.header,
    mode: lambda job: ordinary_files(job) and not job.tree.is_plain,
    leaf: lambda job: not job.options.keys() & {"streamLeaf", "retries"} and not job.result_header,
    setup: lambda job: "setup" in job.options,
    parameters: lambda job: job.sharder in ("index", "rows", "grid") or job.grid,
    limits: lambda job: True,
}


def edited(rng, job, edit=None):
    """Returns a changed copy; by default with any edit that applies."""
    edit = edit or rng.choice([one for one, applies in APPLIES.items() if applies(job)])
    edit(rng, result := replace(copy.deepcopy(job), edit=edit.__name__))
    return result
