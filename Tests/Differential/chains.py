"""Runs generated chains of two cached jobs again and again, with edits, refreshes, deletions and a full budget between the runs.

The second job must give what its command gives for the files or the output of the first. Each shard of the first draws a token, which
tells when it ran, so a stale result is noticed too.
"""

import json
import random
import signal
import subprocess
import tempfile
import traceback
from dataclasses import dataclass, field
from pathlib import Path

import reference
from cases import Job
from clients import CommandLine, Manifest, Python, Swift
from cluster import Refusal
from http_client import HTTP, InlineHTTP

CLIENTS = [CommandLine, Manifest, HTTP, InlineHTTP, Swift, Python]
OPTIONS = {"fromJob", "fromFiles", "fileFrom", "refresh"}
CHAIN_SECONDS = 600
#: A row is a key, a name and a size.
FIRST = (
    'IFS=, read -r key name size <<< "$1"; token=$(cat /proc/sys/kernel/random/uuid); echo "$1,$token"; mkdir "$COTERIE_OUT/$key"; '
    '{ echo $token; head -c $size /dev/zero; } > "$COTERIE_OUT/$key/$name" # SEED'
)
#: The ways to take data: the second job's command, and the pattern for its files.
FORMS = {
    "output": ("cksum", None),
    "files": ('echo "$1" $(cksum < "$1")', "*/*"),
    "folders": ('echo "$1" $(cat "$1"/* | cksum)', "*/"),
    "all files": ("cksum */*", None),
}


@dataclass
class Report:
    seed: int
    problems: list[str] = field(default_factory=list)
    #: Pairs of a client of the table and an option.
    used: set = field(default_factory=set)
    steps: list[str] = field(default_factory=list)


def submit(client, leaf, options):
    """`options` are those of the table, in its terms."""
    options = options | {"cache": True, "strict": True}
    client.used |= options.keys()
    if isinstance(client, Manifest):
        document = {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": client.name}, "spec": options | {"leaf": leaf}}
        codes = [client.coterie("apply", "-f", "-", stdin=json.dumps(document).encode())[0] for _ in range(2)]
    elif isinstance(client, CommandLine):
        words = [client.use(name) + ("" if one is True else f"={one}") for name, value in options.items() for one in listed(value)]
        codes = [client.coterie("scatter", "--detach", "--name", client.name, "--leaf", leaf, *words)[0]]
    elif isinstance(client, HTTP):
        is_open = not isinstance(client, InlineHTTP)
        client.messages += json.loads(client.request("POST", "", options | {"name": client.name, "leaf": leaf, "open": is_open}))["warnings"]
        client.messages += json.loads(client.request("PUT", "input"))["warnings"] if is_open else []
        codes = []
    elif isinstance(client, Python):
        codes = [not client.call(lambda cluster: cluster.submit(leaf, name=client.name, **{client.use(name): value for name, value in options.items()}))]
    else:
        names = {"fromJob": "from", "fromFiles": "item", "lines": "count", "index": "count"}
        pairs = [f"{names.get(name, name)}={'true' if one is True else one}" for name, value in options.items() for one in listed(value)]
        codes = [client.drive("submit", f"leaf={leaf}", f"name={client.name}", "sharder=index", *pairs)[0]]
    if any(codes):
        raise Refusal(f"{type(client).__name__}: {client.messages}")


def listed(value):
    return value if isinstance(value, list) else [value]


def serial(form, output, folder, environment):
    leaf, pattern = FORMS[form]
    if form == "output":
        lines = output.splitlines(keepends=True)
        shards = [([], b"".join(lines[start:start + 2])) for start in range(0, len(lines), 2)]
    else:
        shards = [([str(path.relative_to(folder))], b"") for path in sorted(folder.glob(pattern.rstrip("/")))] if pattern else [([], b"")]
    return b"".join(
        subprocess.run(["bash", "-c", leaf, "leaf", *words], input=data, cwd=folder, env=environment, capture_output=True, check=True, timeout=60).stdout
        for words, data in shards)


class Chain:
    def __init__(self, report, site, project, is_short_of_room):
        self.report, self.site, self.project, self.is_short_of_room = report, site, project, is_short_of_room
        self.rng = random.Random(report.seed)
        self.kind = CLIENTS[report.seed % len(CLIENTS)]
        self.rows = [self.new_row(number) for number in range(self.rng.randint(2, 6))]
        #: For each job of the first stage that exists, the tokens that may still be reused from it, by their rows.
        self.tokens = {}
        self.seen, self.names = set(), []

    def new_row(self, number):
        return f"{self.rng.choice('abc')},r{number},{self.rng.choice([0, 0, 900, 70_000, 600_000, 2_500_000])}"

    def client(self, kind, name):
        return kind(self.site, self.rng, name, Job("", "index", 1), self.project, varies=False)

    def edit(self, number):
        self.rows[self.rng.randrange(len(self.rows))] = self.new_row(100 + number)
        self.rng.shuffle(self.rows)
        for name in [name for name in self.tokens if self.rng.random() < 0.4]:
            self.site.remove_job(name)
            del self.tokens[name]
            self.report.steps.append(f"delete {name}")
        if self.is_short_of_room and self.rng.random() < 0.5:
            filler = self.client(CommandLine, "")
            self.report.steps.append(f"fill: {filler.coterie('scatter', '--index', '1', '--leaf', 'head -c 14000000 /dev/zero')[0]}")

    def run(self, number, form, refreshes):
        first, second = (f"chain-{self.report.seed}-{number}-{stage}" for stage in (1, 2))
        self.names += [first, second]
        rows = self.rng.sample(self.rows, self.rng.randint(1, len(self.rows))) if refreshes else self.rows
        self.report.steps.append(f"{first}: {form}, refresh: {refreshes}, {rows}")
        own = self.client(CommandLine, first)
        words = ["scatter", "--detach", "--name", first, "--strict", "--cache", "--args", "--leaf", FIRST.replace("SEED", str(self.report.seed))]
        assert own.coterie(*words, *["--refresh"] * refreshes, stdin="".join(f"{row}\n" for row in rows).encode())[0] == 0, own.messages
        leaf, pattern = FORMS[form]
        options = {"fileFrom": [first], "index": 1} if form == "all files" else {"fromJob": first} | ({"fromFiles": [pattern]} if pattern else {"lines": 2})
        client = self.client(self.kind, second)
        submit(client, leaf, options | ({"refresh": True} if refreshes else {}))
        self.report.used |= {(self.kind.table_name, option) for option in client.used}

        code, output = own.coterie("gather", "result", first, "--out", str(folder := own.new_folder()))
        assert code == 0, own.messages
        self.judge_first(first, rows, output, reference.files_below(folder), refreshes)
        if self.rng.random() < 0.3:
            self.site.remove_job(first)
            del self.tokens[first]
            self.report.steps.append(f"delete {first} at once")
        code, actual = own.coterie("gather", "result", second)
        assert (code, actual) == (0, serial(form, output, folder, self.site.environment)), f"{second} differs: {code} {actual} {own.messages}"
        assert not refreshes or not self.site.get(second)["reused"], f"{second} has reused results"
        assert not client.messages, client.messages

    def judge_first(self, name, rows, output, files, refreshes):
        tokens = dict(line.rsplit(",", 1) for line in output.decode().splitlines())
        assert list(tokens) == rows, f"{name} printed {output}"
        assert files == {"/".join(row.split(",")[:2]): f"{token}\n".encode() + bytes(int(row.split(",")[2])) for row, token in tokens.items()}
        for row, token in tokens.items():
            if refreshes:
                for earlier in self.tokens.values():
                    earlier.pop(row, None)
            possible = {earlier[row] for earlier in self.tokens.values() if row in earlier}
            assert token in possible or token not in self.seen, f"{name} has reused a stale result of {row}"
            assert token in possible or not possible or self.is_short_of_room, f"{name} has run {row} again"
        self.tokens[name] = tokens
        self.seen |= set(tokens.values())


def run(seed, site, runs=4, is_short_of_room=False):
    """The first runs of a seed use every option."""
    def give_up(*_):
        raise TimeoutError(f"no end within {CHAIN_SECONDS} s")

    report = Report(seed)
    if OPTIONS & site.unknown_options or CLIENTS[seed % len(CLIENTS)] is Swift and not site.swift_driver.exists():
        return report
    signal.signal(signal.SIGALRM, give_up)
    signal.alarm(CHAIN_SECONDS)
    with tempfile.TemporaryDirectory(dir=site.directory) as directory:
        (project := Path(directory, "project")).mkdir()
        chain = Chain(report, site, project, is_short_of_room)
        forms = chain.rng.sample(list(FORMS), len(FORMS))
        try:
            for number in range(runs):
                chain.run(number, forms[number % len(forms)], refreshes=number == 1 or number > 3 and chain.rng.random() < 0.3)
                chain.edit(number)
        except Exception:
            report.problems.append(f"chain {seed} ({chain.kind.__name__}): " + "\n".join([traceback.format_exc(), *report.steps]))
        finally:
            signal.alarm(0)
            for name in chain.names:
                site.remove_job(name)
    return report
