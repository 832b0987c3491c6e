"""Combines inputs, sharders, leaves, clients and faults. A seed determines all of it."""

from collections.abc import Callable
from dataclasses import dataclass

import edits
import inputs
import leaves
import settings
import trees
import wide
from cases import SHORT_DEADLINE, SMALL_MEMORY, Entry, Job, Tree
from gates import HOLD

#: One seed in so many makes an ambiguous case, and one a sequence. The oddities and the first edits take turns.
AMBIGUOUS_EVERY, SEQUENCE_EVERY = 11, 7
#: One turn through the edits in so many runs without the result cache.
UNCACHED_EVERY = 5
CLIENTS = {"command line": 42, "manifest": 8, "http": 20, "python": 13, "swift": 11, "executor": 6}
SHAPES = {"small": 96, "wide": 2, "wide sequence": 2}
FAULTS = {"none": 830, "broken upload": 60, "killed client": 40, "retry": 60, "recall": 4, "hedge": 6, "lost root": 10}
STAGED = ("recall", "hedge", "lost root")
#: These strike while a shard waits at a gate.
NODE_FAULTS = ("killed node", "partition", "freeze", "drain", "two at once", "full disk")
#: The shapes and faults that take seconds, or that every run needs, by their place in each round of seeds. `any` is drawn.
ROUND = 400
SCHEDULE = {
    2: ("widest", "none"), 4: ("wide sequence", "none"), 6: ("small", "recall"), 8: ("small", "hedge"), 10: ("small", "lost root"),
    25: ("any", "killed node"), 35: ("any", "partition"), 50: ("small", "node killed in upload"), 65: ("any", "freeze"),
    80: ("any", "drain"), 96: ("small", "full disk"), 115: ("any", "two at once"),
}
#: The features that make a case ambiguous. judge.py decides whether they did.
ODDITIES = (
    "new columns", "undeclared records", "truncated", "equal rows", "archive", "incomplete", "utf-16", "discarded file", "name clash",
    "memory", "deadline", "numbers in the cache", "stray line", "undeclared compression",
)
#: How many jobs leave `strict` out, turn it off, and turn it on.
RULES = {None: 75, False: 20, True: 5}


@dataclass
class Plan:
    #: `small`, `wide` or `widest`; or a `sequence` or `wide sequence` of runs with edits between them.
    shape: str
    #: It strikes in the last run.
    fault: str
    oddity: str = ""
    #: The first edit of a sequence.
    edit: Callable = edits.records
    #: Without `cache`, the runs still share uploaded pieces, unpacked files and setups.
    has_cache: bool = True


def pick(rng, weights):
    return rng.choices(list(weights), list(weights.values()))[0]


def plan(rng, seed):
    if seed % ROUND in SCHEDULE:
        shape, fault = SCHEDULE[seed % ROUND]
        return Plan(rng.choice(["small", "wide", "wide sequence"]) if shape == "any" else shape, fault, fault if fault == "full disk" else "")
    if seed % AMBIGUOUS_EVERY == 0:
        return Plan("small", "none", ODDITIES[seed // AMBIGUOUS_EVERY % len(ODDITIES)])
    if seed % SEQUENCE_EVERY == 0:
        turn, place = divmod(seed // SEQUENCE_EVERY, len(edits.APPLIES))
        return Plan("sequence", "none", edit=list(edits.APPLIES)[place], has_cache=bool((turn + 1) % UNCACHED_EVERY))
    shape = pick(rng, SHAPES)
    return Plan(shape, pick(rng, FAULTS) if shape == "small" else "none")


def jobs(rng, plan):
    """The runs of a case. There are none if the draw does not suit the plan."""
    has_gates, is_wide = plan.fault in NODE_FAULTS, plan.shape.startswith("wide")
    if plan.fault in STAGED:
        return [with_rules(rng, wide.staged(rng, plan.fault))]
    if is_wide:
        runs = [with_rules(rng, wide.job(rng, plan.shape == "widest", has_gates))]
    else:
        runs = [small_job(rng, plan.oddity, plan.fault)]
    if plan.shape.endswith("sequence"):
        if not settings.can_cache(runs[0]) or not edits.APPLIES[plan.edit](runs[0]):
            return []
        if plan.has_cache:
            runs[0].options["cache"] = True
        runs.append(edits.edited(rng, runs[0], plan.edit))
        if rng.random() < 0.4:
            runs.append(edits.edited(rng, runs[1]))
    if has_gates and is_wide:
        wide.add_gates(rng, runs[-1])
    elif has_gates:
        runs[0].leaf = f"{HOLD}hold all; {runs[0].leaf}"
    return [] if has_gates and not is_wide and "streamLeaf" in runs[0].options else runs


def small_job(rng, oddity, fault):
    if fault == "node killed in upload" or fault == "broken upload" and rng.random() < 0.35:
        return with_rules(rng, large_job(rng))
    kinds = {"lines": 24, "table": 24, "sequences": 7, "arguments": 7, "parameters": 6, "files": 5, "folders": 4, "rows": 7, "project": 11, "make": 6}
    kind = {
        "new columns": "table", "equal rows": "table", "incomplete": "sequences", "name clash": "files", "numbers in the cache": "lines",
        **dict.fromkeys(["undeclared compression", "undeclared records", "stray line", "archive"], "lines"),
        **dict.fromkeys(["truncated", "utf-16"], rng.choice(["lines", "table"])),
    }.get(oddity) or pick(rng, kinds)
    if kind in ("project", "make"):
        result = project_job(rng) if kind == "project" else make_job(rng)
    elif kind in ("lines", "table", "sequences"):
        result = record_job(rng, kind, oddity)
    else:
        result = parameter_job(rng, kind, oddity)
    if not result.options.get("streamLeaf"):
        vary(rng, result, oddity, fault)
    if not oddity:
        settings.add(rng, result)
        if result.can_print_more and not result.tree.entries and rng.random() < 0.1:
            settings.run_here(result)
        settings.add_checkpoint(rng, result)
    if with_rules(rng, result).can_print_more:
        probe_rules(rng, result, is_plain=not oddity and fault == "none")
    if not oddity and settings.can_return_in_place(result) and rng.random() < 0.2:
        leaves.add_files_in_place(rng, result)
    # A leaf of one program starts without a shell, unless it exports the variable itself.
    if rng.random() < 0.5:
        result.leaf = "export LC_ALL=C; " + result.leaf
    else:
        result.options["env"] = result.options.get("env", {}) | {"LC_ALL": "C"}
    return result


def with_rules(rng, job):
    if (strict := pick(rng, RULES)) is not None:
        job.options["strict"] = strict
    return job


def probe_rules(rng, job, is_plain):
    """Adds steps to the leaf whose effect depends on the job's rules, or must not."""
    if job.is_strict and "here" not in job.options and rng.random() < 0.25:
        leaves.add_litter(rng, job)
    if rng.random() < 0.4:
        leaves.add_sound_steps(rng, job)
    if is_plain and not {"retries", "hedge", "failFast"} & job.options.keys() and rng.random() < 0.5:
        leaves.add_hidden_failure(rng, job)


def large_job(rng):
    source = inputs.large_lines(rng)
    inputs.pack(rng, source)
    return Job(rng.choice(["cat", "cksum"]), "lines", len(source.records) // rng.randint(3, 12), source)


def record_job(rng, kind, oddity):
    columns = {"new columns": "new", "equal rows": "none"}.get(oddity) or pick(rng, {"same": 3, "fewer": 2, "new": 2, "none": 4})
    states_header = oddity not in ("new columns", "equal rows") and (columns == "new" or rng.random() < 0.25)
    if kind == "table":
        source = inputs.table(rng, repeats_header=(states_header or columns == "same") and rng.random() < 0.2)
    elif kind == "sequences":
        source = inputs.sequences(rng)
    elif oddity == "undeclared records" or not oddity and rng.random() < 0.12:
        source = inputs.structured_lines(rng)
        source.is_declared_plain = not oddity and rng.random() < 0.6
    else:
        source = inputs.text_lines(rng, b"\0" if rng.random() < 0.12 else None)
    sharder = pick(rng, {"lines": 10, "shards": 4, "bytes": 3, "auto": 2})
    value = {"lines": rng.randint(max(1, len(source.records) // 6), 8), "shards": rng.randint(1, 5), "bytes": rng.randint(30, 300)}
    result = Job("", sharder, value.get(sharder), source)
    if source.resembles:
        # These cuts fall within records.
        result.sharder, result.value = "lines", rng.choice([5, 7])
    suits_stream = source.format == "lines" and source.encoding != "binary" and not source.resembles
    if kind == "table":
        leaves.for_table(rng, result, columns)
        if states_header:
            result.options["outputHeader"] = result.result_header
    elif suits_stream and (oddity == "stray line" or not oddity and rng.random() < 0.15):
        leaves.for_stream(rng, result)
        if oddity:
            leaves.add_stray_line(rng, result)
        result.sharder, result.value = "lines", value["lines"]
    else:
        leaves.for_records(rng, result)
    if source.records and not result.options.get("streamLeaf") and rng.random() < 0.2:
        inputs.drop_last_terminator(source)
    encode(rng, result, oddity)
    return result


def encode(rng, job, oddity):
    source = job.input
    if oddity == "utf-16" and source.encoding == "utf-8":
        source.encoding = oddity
    elif oddity == "incomplete" and source.format == "lines:4":
        source.damage, source.records = oddity, [*source.records[:-1], b"@last\nACGT\n"]
    elif oddity in ("undeclared compression", "archive", "truncated") or rng.random() < 0.25:
        source.compression = "zip" if oddity == "archive" else rng.choice(inputs.DECODED)
        source.damage = oddity if oddity == "truncated" else ""
        job.decompress = oddity != "undeclared compression" and rng.random() < 0.7
        if not oddity and source.format == "lines" and not source.header and rng.random() < 0.25:
            source.compression = rng.choice([*inputs.DECODED, "zip"])
            job.leaf, job.sharder, job.value, job.options, job.decompress, job.wants_raw_input = "cksum", "shards", 1, {}, False, True
    # A job that asks for one shard gets its bytes unchanged, which only a leaf that wants them can read.
    if (source.compression or source.encoding == "utf-16") and (job.sharder, job.value) == ("shards", 1) and not job.wants_raw_input:
        job.sharder, job.value = "lines", 100
    inputs.pack(rng, source)


def parameter_job(rng, kind, oddity):
    if kind == "arguments":
        source = inputs.text_lines(rng, rng.choice([b"\n", b"\r\n", b"\0", b"\0"]), binary=False)
        del source.records[8:]
        if source.records and rng.random() < 0.2:
            inputs.drop_last_terminator(source)
        inputs.pack(rng, source)
        result = Job("", "args", None, source)
    elif kind == "files":
        entries = trees.files(rng, ["in/"])
        entries = [entry for entry in entries if "/." not in entry.path] or [Entry("in/only")]
        result = Job("", "files", [entry.path for entry in entries], tree=Tree(entries), has_absolute_paths=rng.random() < 0.3)
    elif kind == "folders":
        entries = trees.files(rng, ["in/a b/", "in/c/", "in/c/deep/", "in/données/"])
        result = Job("", "files", sorted({f"in/{entry.path.split('/')[1]}/" for entry in entries}), tree=Tree(entries))
    elif kind == "rows":
        result = rows_job(rng)
    else:
        result = Job("", "index", rng.randint(1, 6)) if rng.random() < 0.5 else Job("", "grid", grid(rng))
    if result.sharder in ("files", "rows") and len(result.value) < 4 and rng.random() < 0.3:
        result.grid = grid(rng)
    leaves.for_parameters(rng, result)
    if oddity == "name clash":
        name = result.value[0].removeprefix("in/")
        result.tree.entries.append(Entry(name, b"the shipped file\n"))
        result.tree.named, result.has_absolute_paths = ["./" + name], True
        result.leaf = f'cat "$1" "{name}"'.replace('"-', '"./-')
    return result


def grid(rng):
    axes = {"rate": [inputs.word(rng), "a,b", "1e-3"][:rng.randint(1, 3)], "seed": range(start := rng.randint(-2, 9), start + 2)}
    return dict(rng.sample(sorted(axes.items()), rng.randint(1, 2)))


def rows_job(rng):
    notes = ["", "a;b", 'say "hi"', inputs.word(rng), inputs.word(rng)]
    result = Job("", "rows", [{"sample": f"{rng.randrange(9):03}", "note": rng.choice(notes)} for _ in range(rng.randint(1, 6))])
    if rng.random() < 0.5:
        result.tree, result.options["fileColumns"] = Tree(trees.files(rng, ["in/", "in/deep/"])), ["reads"]
        for row in result.value:
            row["reads"] = rng.choice([entry.path for entry in result.tree.entries] + [""])
    return result


def project_job(rng):
    tree = trees.plain(rng) if rng.random() < 0.3 else trees.project(rng)
    result = Job(leaves.LIST_TEXTS if tree.is_plain else leaves.LIST_FILES, "index", rng.randint(1, 3), tree=tree)
    if rng.random() < 0.4:
        # The next shard must find the originals.
        result.leaf += rng.choice(["; find . -type f -delete", "; find . -type f -exec chmod 700 {} + -exec truncate -s 3 {} +"])
        result.options["parallel"] = 1
    elif rng.random() < 0.2:
        result.options["merge"] = f"cat; export LC_ALL=C; {result.leaf}"
    return result


def make_job(rng):
    result = Job("make -s; cat product; rm product", "index", rng.randint(1, 3), tree=trees.makefile(rng))
    if rng.random() < 0.5:
        result.leaf, result.options["setup"] = rng.choice(["cat product", result.leaf]), "make -s"
    return result


def vary(rng, job, oddity, fault):
    """Adds what is independent of the input."""
    options = job.options
    if job.can_print_more and "okExit" not in options and rng.random() < 0.15:
        options["env"] = {"GREETING": f"{inputs.word(rng)}={rng.choice(inputs.WIDE_WORDS)}\n{inputs.word(rng)}"}
        job.leaf = f'printf "%s\\n" "$GREETING"; {job.leaf}'
    if job.has_exact_cuts and rng.random() < 0.2:
        leaves.add_output_files(rng, job)
    if "merge" not in options and oddity != "new columns" and rng.random() < 0.2:
        leaves.add_merge(rng, job)
    elif "merge" not in options and job.sharder in ("index", "grid", "args") and rng.random() < 0.2:
        options["unordered"] = True
    if job.has_exact_cuts and not oddity and fault == "none" and rng.random() < 0.25:
        pick(rng, {leaves.add_failure: 7, leaves.add_fail_fast: 2, leaves.add_timeout: 1})(rng, job)
    if rng.random() < 0.5:
        options.setdefault("parallel", rng.choice([1, 2, 3]))
    if not oddity and rng.random() < 0.1:
        options["shell"] = "bash"
    if oddity == "discarded file":
        job.leaf, job.discards_file = f"{job.leaf}; echo lost > {rng.choice(['result.txt', 'total'])}", True
    elif oddity == "memory":
        job.leaf, job.sharder, job.value, job.input = "head -c 100000000 /dev/zero | tail | wc -c", "index", 1, None
        job.options, job.grid, job.decompress = {"memory": SMALL_MEMORY, "retries": 0}, {}, False
    elif oddity == "deadline":
        job.leaf, job.sharder, job.value, job.input = leaves.HANG, "index", 2, None
        job.options, job.tree, job.grid, job.decompress = {"deadline": SHORT_DEADLINE, "parallel": 1}, Tree(), {}, False
    elif oddity == "numbers in the cache":
        job.leaf, options["cache"] = f"echo $COTERIE_SHARD; {job.leaf}", True
    elif oddity == "full disk":
        # As in a loop or a pipeline, a failed write does not decide the exit code.
        job.leaf = f"({job.leaf}) || true"
    if fault == "killed client":
        job.leaf = f"sleep 0.1; {job.leaf}"
    elif fault in NODE_FAULTS:
        # The fault should find leaves at work on every node.
        options.pop("parallel", None)
