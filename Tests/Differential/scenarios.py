"""Runs fixed jobs through every client. Results and stored specifications must be equal, apart from the table's declared defaults.

Together the scenarios must use every option in every client that the table gives it to.
"""

import contextlib
import gzip
import json
import random
import signal
import tempfile
import traceback
from dataclasses import dataclass, field, replace
from pathlib import Path

import judge
import reference
import trees
from cases import Entry, Input, Job, Outcome, Tree
from clients import CommandLine, Manifest, Python, Swift
from cluster import ACCOUNT, ACCOUNT_KEY, SHARED, STREAM_PORTS, Refusal
from http_client import HTTP, InlineHTTP
from option_table import BY_NAME, DEFAULT_SHARDERS, Client, offers
from settings import TEMPLATE
from shell_steps import ADVICE, FAILURES, SOUND, SOUND_IN_BASH

CLIENTS = [CommandLine, Manifest, HTTP, InlineHTTP, Swift, Python]
SCENARIO_SECONDS = 600


def records(format, *texts, header=(), **traits):
    source = Input(format, [text.encode() for text in texts], [text.encode() for text in header], **traits)
    source.data = b"".join(source.header + source.records)
    source.data = gzip.compress(source.data) if source.compression else source.data
    return source


LINES = records("lines", "a\n", "b\n", "c\n")
ROWS = [
    {"sample": "007", "note": '$(false); "x"\n`y`', "reads": "in/a 1.fq", "extra": "more"},
    {"sample": "é", "note": "", "reads": "in/b.fq", "extra": ""},
    {"sample": "1e3", "note": "a,b", "reads": "in/a 1.fq", "extra": "more"},
]


def failing(failures):
    """A job with a shard for each failure, and one that succeeds."""
    cases = "".join(f"{number}) {failure.text};; " for number, failure in enumerate(failures))
    return Job(f"case $COTERIE_SHARD in {cases}esac; echo $COTERIE_SHARD", "index", len(failures) + 1, options={"retries": 0, "parallel": 1})


SCENARIOS = {
    "defaults": Job("echo $COTERIE_SHARD", "index", 1),
    "plain-options": Job(
        '[[ $GREETING == "a b" ]] && cat made note - && exit 3', "lines", 2, LINES,
        Tree([Entry("note", b"shipped\n")], named=["note"], is_plain=True),
        options={
            "merge": 'cat "$COTERIE_RESULTS"/00000{1,0}', "mergeFiles": True, "setup": "echo {1..3} > made", "cacheSetup": True, "shell": "bash",
            "env": {"GREETING": "a b"}, "okExit": [3, 0], "parallel": 1, "shardTimeout": 100, "deadline": 200.5, "retries": 1, "hedge": 90,
            "minSuccess": 0.5, "copies": 1, "keep": 3_600, "image": "localhost/host:latest", "on": {"kubernetes.io/os": "linux"},
            "cpus": 0.5, "memory": 256 << 20,
        },
    ),
    "fail-fast": Job("echo $COTERIE_SHARD; [ $COTERIE_SHARD = 0 ] || exit 65", "index", 2, options={"failFast": True, "parallel": 1}),
    "checkpoint": Job("cat state 2>&- || true; echo $COTERIE_SHARD | tee new; mv new state", "index", 3, options={"checkpoint": "state", "parallel": 1}),
    "stream": Job("[[ 1 ]] && cat", "bytes", 2, LINES, options={"streamLeaf": True, "frames": True, "unordered": True, "shell": "/bin/bash"}),
    "tagged": Job("echo Loading; sed -u 's/ / > /'", "lines", 2, LINES, options={"streamLeaf": True, "tagged": True}),
    "no-strict": Job("false | cat; echo $(false) $NEVER_SET; false; echo end", "index", 1, options={"strict": False}),
    "strict": Job(
        'echo "$MADE" $(cat made); echo more >> made; [[ $COTERIE_SHARD != 2 ]] || { ' + FAILURES[0].text + "; }; rm made", "index", 3,
        options={"setup": "export MADE=yes; echo once > made; chmod 644 made", "parallel": 1, "retries": 0},
    ),
    "table": Job(
        "sed 1s/^/new/", "shards", 2, records("csv", '1,"x\ny"\n', "2,z\n", header=["id,note\n"], delimiter=","), result_header=1,
        options={"outputHeader": 1, "hedge": "auto"},
    ),
    "prefix": Job("cksum", "lines", 1, records("start:>", ">a\n1\n2\n", ">b\n3\n", header=["# title\n"]), options={"outputHeader": 0}),
    "line-groups": Job("paste - -", "lines", 1, records("lines:2", "a\n1\n", "b\n2\n")),
    "zero-bytes": Job("cksum", "lines", 1, records("nul", "a\nb\0", "c\0", compression="gzip"), decompress=True),
    "arguments": Job('[[ $1 != b ]] || exit 65; echo "${1^^}"', "args", None, LINES, options={"shell": "bash"}),
    "grid": Job('echo "$WHO $n" > "$COTERIE_OUT/$n"', "grid", {"n": range(1, 3)}, options={"template": TEMPLATE}),
    "files": Job(
        '{ stat -c "%a %Y" "$1"; cat tool "$1"; } > "$COTERIE_OUT/$1"', "files", ["in/a b", "in/empty"],
        tree=Tree([Entry("in/a b", b"text\n", 0o750), Entry("in/empty"), Entry("tool", b"shipped\n"), Entry(".gitignore", b"in\n")], is_workdir=True),
        options={"merge": 'echo merged > "$COTERIE_OUT/total"'},
    ),
    "in-place": Job(
        'mkdir d; echo $COTERIE_SHARD | tee "d/$COTERIE_SHARD" > "$COTERIE_OUT/$COTERIE_SHARD"; echo x > same', "index", 2,
        options={"inPlace": True},
    ),
    "copied-files": Job(
        "cat data/note; rm -r data", "index", 2, tree=Tree([Entry("data/note", b"shipped\n")], is_workdir=True, is_plain=True),
        options={"copyFiles": True, "parallel": 1},
    ),
    "host": Job(
        f'[ -z "$COTERIE_NODE" ] || [ "$(id -un) ${{PWD##*/}} $(ls /dev/nvidia[0-9] | wc -l)" = "{ACCOUNT} project 2" ] && echo right', "index", 1,
        options={"here": True, "gpus": 2},
    ),
    "folders": Job(
        'echo "$1 $n"; find "$1" -type f -printf "%p %m %s\\n" | sort; ls in', "files", ["in/a b/", "in/c/"], grid={"n": range(1, 3)},
        tree=Tree([Entry("in/a b/x/run", b"text\n", 0o750), Entry("in/a b/empty"), Entry("in/c/y", b"y\n"), Entry("in/README")]),
    ),
    "rows": Job('printf "%s|" "$sample" "$note" "$n"', "rows", ROWS, grid={"n": ["x", "y"]}),
    "file-columns": Job(
        'echo "$sample"; cat "$reads" ${extra:+"$extra"/*}; find . -type f | sort', "rows", ROWS, options={"fileColumns": ["reads", "extra"]},
        tree=Tree([Entry("in/a 1.fq", b"a\n"), Entry("in/b.fq", b"b\n"), Entry("more/x", b"x\n"), Entry("unused")]),
    ),
    "cache": Job('read -r name; echo "$name" | tee "$COTERIE_OUT/$name"', "lines", 1, LINES, options={"cache": True}),
    "sound-steps": Job("; ".join(SOUND + SOUND_IN_BASH), "index", 1),
    # The Swift client's error quotes only the first failure, so each remedy has a job of its own.
    "hidden-failures": failing([failure for failure in FAILURES if failure.remedy == ADVICE]),
    "unset-variables": failing([failure for failure in FAILURES if failure.remedy != ADVICE]),
    "no-sharder": Job("cat", "auto", None, LINES),
    "detach": Job("echo 1", "index", 1, options={"detach": True}),
    "propagate": Job("exit 65", "index", 1, options={"propagate": True}),
    "warning": Job("true", "index", 1, options={"shardTimeout": 200, "deadline": 100}),
    "refusal": Job("true", "index", 1, options={"unordered": True, "merge": "cat"}),
}
#: What every client must say, in the scenarios that break a rule.
MESSAGES = {"warning": "longer than (--)?deadline", "refusal": "does not go with (--)?merge"}


@dataclass
class Report:
    name: str
    problems: list[str] = field(default_factory=list)
    #: Pairs of a client of the table and an option.
    used: set = field(default_factory=set)
    #: The stored specification of the first client.
    stored: dict = field(default_factory=dict)


def stored_specification(client):
    code, output = client.execute(client.site.swift_driver, "spec", client.name, ports=STREAM_PORTS)
    assert code == 0 and output, f"cannot read the specification of {client.name}: {client.messages}"
    lines = output.decode().splitlines()
    document = json.loads(client.site.request("GET", f"/v1/gathers/{client.name}")[0])
    return dict(line.split("=", 1) for line in lines) | {"sharder": document["sharder"], "template": document.get("templateChecksum")}


def outcome_problem(name, client, expected):
    try:
        actual = client.run(client.job.leaf)
    except Refusal as refusal:
        actual = Outcome("refused", messages=[str(refusal)])
    actual.messages += client.messages
    if name in MESSAGES:
        is_right = (actual.state == "refused") == (name == "refusal") and judge.names_cause(actual, MESSAGES[name])
        return None if is_right else f"{actual.state}, and said {actual.messages}"
    problem = judge.verdict(expected, actual, None, client.job.options.get("unordered", False))
    if not problem and expected.outcome.files and actual.files is None:
        problem = "the returned files were not read"
    return problem and f"{problem}; said {actual.messages}"


def compare(report, site, directory):
    job, first = SCENARIOS[report.name], None
    trees.write(job.tree, project := directory / "project", site.environment)
    expected = reference.run(job, project, directory, site.environment)
    if "cache" in job.options:
        CommandLine(site, random.Random(0), "scenario-earlier", job, project, varies=False).run(job.leaf)
    for kind in (kind for kind in CLIENTS if kind.can_express(job)):
        client = kind(site, random.Random(0), f"scenario-{report.name}", job, project, varies=False)
        with contextlib.chdir(project), contextlib.ExitStack() as stack:
            stack.callback(site.remove_job, client.name)
            if problem := outcome_problem(report.name, client, expected):
                report.problems.append(f"{kind.__name__}: {problem}")
            if problem or report.name == "refusal":
                continue
            stored, summary = stored_specification(client), client.summary()
        report.used |= {(kind.table_name, option) for option in client.used}
        if summary[2] != (summary[1] if "cache" in job.options else 0):
            report.problems.append(f"{kind.__name__}: {summary[2]} of {summary[1]} shards were reused")
        if job.sharder == "auto":
            # The sharder decides the number of shards.
            default, sharder, summary = DEFAULT_SHARDERS[kind.table_name].with_input, stored.pop("sharder"), summary[:1]
            if not isinstance(default, str) and sharder != f"{default[0]} {default[1]}":
                report.problems.append(f"{kind.__name__}: the sharder is {sharder}, but the table declares {default}")
        first = first or stored | {"summary": summary}
        if differences := {key: (value, first[key]) for key, value in (stored | {"summary": summary}).items() if value != first[key]}:
            report.problems.append(f"{kind.__name__} differs from the command line: {differences}")
    report.stored = first or {}


def run(name, site):
    def give_up(*_):
        raise TimeoutError(f"no end within {SCENARIO_SECONDS} s")

    report = Report(name)
    if not SCENARIOS[name].options.keys() <= BY_NAME.keys() - site.unknown_options:
        return report
    signal.signal(signal.SIGALRM, give_up)
    signal.alarm(SCENARIO_SECONDS)
    is_here = "here" in SCENARIOS[name].options
    site = replace(site, key_name=ACCOUNT_KEY) if is_here else site
    with tempfile.TemporaryDirectory(dir=site.directory / SHARED if is_here else site.directory) as directory:
        Path(directory).chmod(0o755)
        try:
            compare(report, site, Path(directory))
        except Exception:
            report.problems.append(traceback.format_exc())
        finally:
            signal.alarm(0)
    return report


def problems(reports, chain_reports, unknown_options):
    """What went wrong, what all clients have failed to store, and what no scenario has used."""
    found = [f"scenario {report.name}: {problem}" for report in reports for problem in report.problems]
    found += [problem for report in chain_reports for problem in report.problems]
    defaults = next(report.stored for report in reports if report.name == "defaults")
    for report in (report for report in reports if report.stored and defaults):
        for option in (BY_NAME[name] for name in SCENARIOS[report.name].given):
            key = "template" if option.name == "template" else option.field and option.field.tag and option.path.partition(".")[0]
            if key and report.stored[key] == defaults[key]:
                found.append(f"scenario {report.name}: {option.name} is not stored")
    used = set().union(*(report.used for report in reports + chain_reports))
    for client in Client:
        if missing := [name for name in BY_NAME if name not in unknown_options and offers(client, name) and (client, name) not in used]:
            found.append(f"no scenario has used these options in the client {client.value}: {', '.join(missing)}")
    return found
