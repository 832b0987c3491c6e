"""Runs generated chains of two cached jobs again and again, with edits, refreshes, deletions and a full budget between the runs.

The second job must give what its command gives for the files or the output of the first. Each shard of the first draws a token, which
tells when it ran, so a stale result is noticed too.
"""

import contextlib
import json
import random
import shutil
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
OPTIONS = {"fromJob", "fromFiles", "fileFrom", "refresh", "each", "after", "intermediate"}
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
    # In the cluster, the pattern would also find the files of other shards if they were there.
    "each": ('IFS=, read -r key name size <<< "$1"; echo "$1"; cksum; cksum ${COTERIE_NODE:+*/*} < "$key/$name" | cut -d" " -f1,2', None),
}
FORM_COUNT = len(FORMS)
#: Commands that give the same table for the whole input as for its parts. The last drops the header.
TABLE_COMMANDS = ["cat", "sed 's/$/,more/'", "awk -F, -v OFS=, '{ first = $1; $1 = $2; $2 = first; print }'", "awk 'NR == 1 || /7/'", "sed 1d"]


@dataclass
class Report:
    seed: int
    problems: list[str] = field(default_factory=list)
    #: Pairs of a client of the table and an option.
    used: set = field(default_factory=set)
    steps: list[str] = field(default_factory=list)


def submit(client, leaf, options):
    """`options` are those of the table, in its terms."""
    options = options | {"cache": True}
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
    elif form == "each":
        shards = [([line.decode().rsplit(",", 1)[0]], line) for line in output.splitlines(keepends=True)]
    else:
        shards = [([str(path.relative_to(folder))], b"") for path in sorted(folder.glob(pattern.rstrip("/")))] if pattern else [([], b"")]
    return b"".join(
        subprocess.run(["bash", "-c", leaf, "leaf", *words], input=data, cwd=folder, env=environment, capture_output=True, check=True, timeout=60).stdout
        for words, data in shards)


class Chain:
    def __init__(self, report, site, is_short_of_room=False):
        self.report, self.site, self.is_short_of_room = report, site, is_short_of_room
        self.project = Path(tempfile.mkdtemp(dir=site.directory), "project")
        self.project.mkdir()
        self.rng = random.Random(report.seed)
        self.kind = CLIENTS[report.seed % len(CLIENTS)]
        self.rows = [self.new_row(number) for number in range(self.rng.randint(2, 6))]
        #: For each job of the first stage that exists, the tokens that may still be reused from it, by their rows.
        self.tokens = {}
        self.seen, self.names = set(), []
        #: The previous release runs these commands under bash only on request.
        self.asks_for_strict = False

    @contextlib.contextmanager
    def reporting(self):
        """A failure in the block, or a block that does not end, becomes a problem of the report."""
        def give_up(*_):
            raise TimeoutError(f"no end within {CHAIN_SECONDS} s")

        signal.signal(signal.SIGALRM, give_up)
        signal.alarm(CHAIN_SECONDS)
        try:
            yield
        except Exception:
            self.report.problems.append(f"chain {self.report.seed} ({self.kind.__name__}): " + "\n".join([traceback.format_exc(), *self.report.steps]))
        finally:
            signal.alarm(0)

    def remove(self):
        for name in self.names:
            self.site.remove_job(name)
        shutil.rmtree(self.project.parent)

    def forms(self):
        return self.rng.sample(list(FORMS), len(FORMS))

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

    def run(self, number, form, refreshes=False):
        self.consume(*self.produce(number, refreshes), form, refreshes)

    def produce(self, number, refreshes=False):
        """Submits a job of the first stage, and returns its name and its rows."""
        self.names.append(first := f"chain-{self.report.seed}-{number}")
        rows = self.rng.sample(self.rows, self.rng.randint(1, len(self.rows))) if refreshes else self.rows
        self.report.steps.append(f"{first}: refresh: {refreshes}, {rows}")
        own = self.client(CommandLine, first)
        words = ["scatter", "--detach", "--name", first, "--cache", "--args", "--leaf", FIRST.replace("SEED", str(self.report.seed))]
        words += ["--strict"] * self.asks_for_strict
        assert own.coterie(*words, *["--refresh"] * refreshes, stdin="".join(f"{row}\n" for row in rows).encode())[0] == 0, own.messages
        return first, rows

    def consume(self, first, rows, form, refreshes=False):
        self.names.append(second := f"{first}-next")
        self.report.steps.append(f"{second}: {form}")
        own = self.client(CommandLine, first)
        leaf, pattern = FORMS[form]
        options = {"fileFrom": [first], "index": 1} if form == "all files" else {"fromJob": first} | ({"fromFiles": [pattern]} if pattern else {"lines": 2})
        if form == "each":
            options = {"each": [first], "after": [first]}
        client = self.client(self.kind, second)
        submit(client, leaf, options | ({"refresh": True} if refreshes else {}) | ({"strict": True} if self.asks_for_strict else {}))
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

    def run_table(self, number):
        """A table goes through two intermediate stages and a final one, and must keep one header."""
        names = [f"table-{self.report.seed}-{number}-{stage}" for stage in range(3)]
        self.names += names
        commands = [*self.rng.choices(TABLE_COMMANDS[:-1], k=2), self.rng.choice(TABLE_COMMANDS)]
        self.report.steps.append(f"{names}: {commands}")
        count = self.rng.randint(8, 60_000 if self.is_short_of_room else 200)
        table = ("id,value,note\n" + "".join(f"{row},{self.rng.random()},{'x' * 20}\n" for row in range(count))).encode()
        own, middle = self.client(CommandLine, names[0]), self.client(self.kind, names[1])
        words = ["scatter", "--detach", "--name", names[0], "--intermediate", "--csv", "--shards", "4", "--leaf", commands[0]]
        assert own.coterie(*words, stdin=table)[0] == 0, own.messages
        submit(middle, commands[1], {"each": [names[0]], "intermediate": True})
        self.report.used |= {(self.kind.table_name, option) for option in middle.used}
        assert self.site.get(names[1])["options"]["intermediate"] == "true"
        actual = own.coterie("scatter", "--name", names[2], "--each", names[1], "--leaf", commands[2])
        assert actual == (0, subprocess.check_output(" | ".join(commands), shell=True, input=table, timeout=60)), f"{names[2]} differs: {own.messages}"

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


def is_possible(seed, site):
    return CLIENTS[seed % len(CLIENTS)] is not Swift or site.swift_driver.exists()


def run(seed, site, runs=FORM_COUNT, is_short_of_room=False):
    """The first runs of a seed use every option."""
    if not is_possible(seed, site):
        return Report(seed)
    chain = Chain(Report(seed), site, is_short_of_room)
    forms = chain.forms()
    with chain.reporting():
        for number in range(runs):
            chain.run(number, forms[number % len(forms)], refreshes=number == 1 or number > 3 and chain.rng.random() < 0.3)
            if number == 0 or is_short_of_room:
                chain.run_table(number)
            chain.edit(number)
    chain.remove()
    return chain.report


def begin_before_upgrade(seed, site):
    """Returns a chain, and its source: the name and the rows of a job that has ended. Half of the sources reuse an earlier run."""
    chain, source = Chain(Report(seed), site), None
    chain.asks_for_strict = True
    with chain.reporting():
        if chain.rng.random() < 0.5:
            chain.run(0, chain.forms()[0])
            chain.edit(0)
        source = chain.produce(1)
        own = chain.client(CommandLine, source[0])
        assert own.coterie("gather", "wait", own.name)[0] == 0, own.messages
    return chain, source


def end_after_upgrade(chain, source, site):
    """Takes the stored source, and then one that may reuse none of its results. Any 30 seeds in a row pair each form with each client."""
    chain.site, chain.asks_for_strict = site, False
    if not chain.report.problems:
        with chain.reporting():
            chain.consume(*source, list(FORMS)[chain.report.seed % FORM_COUNT])
            # The old results were made under other rules.
            chain.tokens = {name: {} for name in chain.tokens}
            chain.edit(1)
            chain.run(2, chain.forms()[0])
    chain.remove()
    return chain.report
