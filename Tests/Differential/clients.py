"""Runs a job through the command line, a manifest, the Python package or the Swift library."""

import io
import json
import logging
import re
import subprocess
import tempfile
import warnings
from pathlib import Path

import reference
from cases import Outcome
from cluster import HTTP_PORTS, STREAM_PORTS, Refusal
from option_table import BY_NAME, is_duration, kinds, offers
from option_table import Client as Table
from lib.cluster import Failure

#: Lines of standard error that are no warnings: what the cache had, what leaves print, and why a job or a request waits.
NOTICE = re.compile(
    r"coterie: scatter: (reused \d+ of |stage \S+ took \d+ of |nothing is reused: )|"
    r"\[(shard \d+|merge) on |coterie: (scatter: )?(gather|job) \S+ waits|coterie: waiting for a leader"
    r"|.* was stopped with its leaf on node "
)


def is_text(data):
    return data.decode(errors="replace").encode() == data


def has_plain_lines(job):
    return not job.input or job.input.format == "lines" and not job.input.header


def has_words(job):
    """Whether a library could be given the input as a list of arguments."""
    return job.sharder == "args" and is_text(job.input.data)


def items(value):
    """The values of an option that is repeated."""
    return ["=".join(pair) for pair in value.items()] if isinstance(value, dict) else value if isinstance(value, list) else [value]


def figures(document):
    return document["state"], document["shards"]["total"], document.get("reused", 0)


class Client:
    """A subclass has `summary()`, and `submit(leaf)`, `read()` and `retry()`, which raise `Refusal`."""

    ports = STREAM_PORTS
    table_name: Table
    #: Whether it reports files that leaves have left behind.
    names_discarded_files = False

    def __init__(self, site, rng, name, job, project, varies=True):
        """`varies`: whether to choose among equivalent ways of submitting."""
        self.site, self.rng, self.name, self.job, self.project, self.varies = site, rng, name, job, project, varies
        self.messages = []
        #: The options that this client has given to Coterie.
        self.used = set()
        #: The shards that waited at a gate when a fault struck, with their nodes.
        self.held = {}
        #: The lines about attempts that a later root gave while the job ran.
        self.seen = []
        first = rng.randrange(len(self.ports))
        self.ports = self.ports[first:] + self.ports[:first]
        self.input_file = project.parent / "input"
        self.input_file.write_bytes(job.input.data if job.input else job.sheet if job.sharder == "rows" else b"")

    @classmethod
    def can_express(cls, job):
        return all(offers(cls.table_name, name) for name in job.given)

    @classmethod
    def accepts(cls, job):
        """Generated jobs without a sharder rely on the command line's default."""
        return cls.can_express(job) and (job.sharder != "auto" or cls is CommandLine)

    def use(self, *names):
        """Returns the client's name of the first option."""
        self.used.update(names)
        return BY_NAME[names[0]].name_in(self.table_name)

    def sometimes(self, share):
        return self.varies and self.rng.random() < share

    @staticmethod
    def decompresses(job):
        """Whether the manual says that this client decodes the job's input."""
        return job.is_strict or job.decompress or not has_plain_lines(job)

    @property
    def paths(self):
        return [str(self.project / path) if self.job.has_absolute_paths else path for path in self.job.value]

    @property
    def words(self):
        return [word.decode() for word in reference.words(self.job)]

    @property
    def texts(self):
        return {entry.path: entry.content.decode() for entry in self.job.tree.entries}

    @property
    def pattern(self):
        return str(self.project / "in/*") if self.job.has_absolute_paths else "in/*" + "/" * self.job.has_folders

    def fields(self, *others):
        """The options that are copied into a request or a manifest, which are all but `others`."""
        given = {name: value for name, value in self.job.given.items() if name not in others}
        given |= {"here": str(self.project)} if "here" in given else {}
        return {self.use(name): f"{value}s" if is_duration(name, value) else value for name, value in given.items()}

    def template_file(self):
        (path := self.project.parent / "template.yaml").write_text(yaml(self.job.options["template"]))
        return path

    def run(self, leaf):
        self.submit(leaf)
        return self.read()

    def run_again(self):
        self.retry()
        return self.read()

    def follow(self):
        """What a client does when it is killed."""
        self.read()

    def new_folder(self):
        return Path(tempfile.mkdtemp(dir=self.project.parent), "out")

    def execute(self, program, *words, stdin=b"", ports=None):
        """Returns the exit code and the output, and notes the warnings."""
        place = {"COTERIE_ADDRESS": ",".join(f"127.0.0.1:{port}" for port in ports or self.ports), "COTERIE_KEY_FILE": str(self.site.key_file)}
        done = subprocess.run([program, *words], input=stdin, capture_output=True, cwd=self.project, env=self.site.environment | place)
        self.messages += [line for line in done.stderr.decode(errors="replace").splitlines() if not NOTICE.match(line)]
        return done.returncode, done.stdout


class CommandLine(Client):
    table_name = Table.CLI
    names_discarded_files = True

    @staticmethod
    def decompresses(job):
        return Client.decompresses(job) or job.sharder == "auto"

    def coterie(self, *words, stdin=b""):
        return self.execute(self.site.programs / "coterie", *words, stdin=stdin)

    def collect(self, *words, stdin=b""):
        out, flags = self.new_folder(), ["--summary", self.project.parent / "summary"]
        # Then a strict job would rightly fail for lack of a returned file.
        loses_all_files = self.job.is_strict and self.job.discards_file and not self.job.returns_files
        allows_out = "streamLeaf" not in self.job.options and not loses_all_files
        flags += ["--out", out] * allows_out
        flags += [self.use("propagate")] if "propagate" in self.job.options else []
        self.use("summary", *["out"] * self.job.returns_files)
        code, output = self.coterie(*words, *flags, stdin=stdin)
        if code not in (0, 1, 7) and "propagate" not in self.job.options:
            raise Refusal(f"exit code {code}")
        return Outcome("failed" if code else "succeeded", output, reference.files_below(out), exit_code=code)

    def summary(self):
        return figures(json.loads((self.project.parent / "summary").read_text()))

    def scatter(self, leaf):
        """The command's words, and its standard input."""
        job, words, stdin = self.job, ["scatter", self.use("name"), self.name, self.use("leaf"), leaf], b""
        local = {"shardFiles": self.pattern, "workdir": ".", "files": job.tree.named, "input": self.input_file, "rows": self.input_file}
        for name, value in job.given.items():
            value = self.template_file() if name == "template" else local.get(name, value)
            if name == "input" and self.sometimes(0.5):
                stdin = job.input.data
            elif value is False:
                words.append(self.use(name).replace("--", "--no-"))
            elif value is True:
                words += [] if name in ("detach", "propagate") else [self.use(name)]
            else:
                values = [",".join(map(str, value))] if BY_NAME[name].kind is kinds.EXIT_CODES else items(value)
                words += [f"{self.use(name)}={one}" + "s" * is_duration(name, value) for one in values]
        return words, stdin

    def submit(self, leaf):
        words, stdin = self.scatter(leaf)
        if code := self.coterie(*words, self.use("detach"), stdin=stdin)[0]:
            raise Refusal(f"exit code {code}")

    def read(self):
        return self.collect("gather", "result", self.name)

    def run(self, leaf):
        if self.sometimes(0.2) or "detach" in self.job.options:
            return super().run(leaf)
        words, stdin = self.scatter(leaf)
        return self.collect(*words, stdin=stdin)

    def run_again(self):
        return self.collect("gather", "retry", self.name, "--leaf", self.job.leaf)

    def follow(self):
        self.collect("gather", "attach", self.name)


def fits_in_document(job):
    """Whether a manifest or a single request can hold the input and the files."""
    source = job.input
    is_input_text = not source or source.format != "nul" and not job.decompress and is_text(source.data) and len(source.data) < 1 << 19
    return is_input_text and job.sharder != "files" and "fileColumns" not in job.options and (job.tree.is_plain or not job.tree.entries)


class Manifest(CommandLine):
    table_name = Table.MANIFEST

    @classmethod
    def can_express(cls, job):
        """The files of a plain working directory go into `files`."""
        return fits_in_document(job) and job.sharder != "auto" and all(offers(cls.table_name, name) for name in job.given.keys() - {"workdir"})

    run = Client.run

    def submit(self, leaf):
        spec = self.fields("workdir", "files", "input") | {self.use("leaf", "name"): leaf}
        spec |= {self.use("files"): self.texts} if self.texts else {}
        spec |= {"rows": self.job.sheet.decode()} if self.job.sharder == "rows" else {}
        spec |= {self.use("input"): self.job.input.data.decode()} if self.job.input else {}
        document = {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": self.name}, "spec": spec}
        text = json.dumps(document, indent=self.rng.choice([None, 2])) if self.rng.random() < 0.5 else yaml(document)
        if code := self.coterie("apply", "-f", "-", stdin=text.encode())[0]:
            raise Refusal(f"exit code {code}")
        if not self.varies or self.sometimes(0.3):
            messages, (code, output) = list(self.messages), self.coterie("apply", "-f", "-", stdin=text.encode())
            if code or b"unchanged" not in output:
                raise Failure(f"a second apply gave exit code {code}: {output} {self.messages}")
            self.messages = messages


def yaml(value, indent=""):
    if isinstance(value, dict) and value:
        return "".join(f"\n{indent}{yaml(key)}: {yaml(item, indent + '  ')}" for key, item in value.items())
    return re.sub("[\x7f-\x9f\ufeff]", lambda match: f"\\u{ord(match[0]):04x}", json.dumps(value, ensure_ascii=False))


class Python(Client):
    ports = HTTP_PORTS
    names_discarded_files = True
    table_name = Table.PYTHON

    @classmethod
    def can_express(cls, job):
        return super().can_express(job) and (job.sharder != "args" or has_words(job))

    def __init__(self, *arguments, **keywords):
        super().__init__(*arguments, **keywords)
        self.connection = None
        handler = logging.Handler()
        handler.emit = lambda record: NOTICE.match(text := record.getMessage()) or self.messages.append(text)
        logging.getLogger("coterie").handlers = [handler]

    def call(self, function):
        """A forked process keeps using the connection of its parent."""
        import coterie

        urls = [f"http://127.0.0.1:{port}" for port in self.ports]
        with warnings.catch_warnings():
            warnings.simplefilter("always", UserWarning)
            warnings.showwarning = lambda message, *_: NOTICE.match(str(message)) or self.messages.append(str(message))
            try:
                self.connection = self.connection or coterie.connect(urls, token=self.site.token)
                return function(self.connection)
            except coterie.JobFailed as error:
                self.messages.append(str(error))
                return Outcome("failed")
            except (coterie.CoterieError, TypeError, ValueError) as error:
                raise Refusal(str(error)) from None

    def submit(self, leaf):
        job = self.job
        values = job.given | {"name": self.name}
        local = {"workdir": ".", "files": job.tree.named, "shardFiles": [self.pattern], "rows": self.input_file}
        values |= {name: value for name, value in local.items() if name in values}
        if "template" in values and self.rng.random() < 0.5:
            values["template"] = self.template_file()
        if job.sharder == "args":
            values = {name: value for name, value in values.items() if name not in ("input", "nulTerminated")} | {"args": self.words}
        elif job.input:
            data = job.input.data
            forms = [data, data.decode(errors="surrogateescape"), io.BytesIO(data), iter(data.splitlines(keepends=True))]
            values["input"] = self.rng.choice([self.input_file, self.rng.choice(forms)])
        self.use("leaf")
        self.call(lambda cluster: cluster.submit(leaf, **{self.use(name): value for name, value in values.items()}))

    def read(self):
        def read(cluster):
            job = cluster.job(self.name)
            output, files = job.result_bytes(), {}
            if self.job.returns_files and not self.sometimes(0.5):
                self.use("out")
                job.save_files(out := self.new_folder())
                return Outcome("succeeded", output, reference.files_below(out))
            for result in job.results():
                files |= result.files if result.ok else {}
            files |= job.merge_files() if "COTERIE_OUT" in self.job.options.get("merge", "") else {}
            return Outcome("succeeded", output, files)

        return self.call(read)

    def summary(self):
        self.use("summary")
        return figures(self.call(lambda cluster: cluster.job(self.name).wait()))

    def retry(self):
        self.call(lambda cluster: cluster.job(self.name).retry(self.job.leaf))


class Swift(Client):
    """Runs Driver/main.swift."""

    table_name = Table.SWIFT

    @classmethod
    def can_express(cls, job):
        return super().can_express(job) and job.sharder != "auto" and (job.sharder != "args" or has_words(job))

    def drive(self, verb, *pairs):
        code, output = self.execute(self.site.swift_driver, verb, self.name, *pairs)
        if code not in (0, 1):
            raise Refusal(f"exit code {code}")
        return code, output

    def submit(self, leaf):
        job = self.job
        values = job.given | {"name": self.name}
        pairs = [f"leaf={leaf}", f"sharder={job.sharder}"]
        own = ("lines", "shards", "bytes", "index", "args", "shardFiles", "rows", "grid", "input", "csv")
        in_input = [name for name in own if values.pop(name, 0)]
        pairs += [f"axis={axis}" for axis in (job.axes if job.grid else [])]
        self.use("leaf", *in_input)
        if job.sharder in ("args", "files", "grid"):
            values.pop("nulTerminated", None)
            pairs += [f"item={item}" for item in (self.words if job.sharder == "args" else self.paths if job.sharder == "files" else job.axes)]
        elif job.sharder == "rows":
            pairs.append(f"path={self.input_file}")
        else:
            pairs.append(f"count={job.value}")
        if job.input:
            is_file = self.sometimes(0.5) and (job.decompress or not job.input.compression)
            pairs += [f"{'path' if is_file else 'data'}={self.input_file}", f"format={job.input.format}"]
            # A file is decompressed by default.
            values = {name: value for name, value in values.items() if name != "decompress" or not is_file}
        conversions = {"workdir": lambda _: ".", "here": lambda _: ".", "files": lambda _: job.tree.named, "template": yaml, "cpus": lambda cores: round(cores * 1000)}
        for name, value in values.items():
            value = conversions[name](value) if name in conversions else json.dumps(value) if isinstance(value, bool) else value
            pairs += [f"{self.use(name)}={one}" for one in items(value)]
        self.drive("submit", *pairs)

    def summary(self):
        self.use("summary")
        state, total, reused = self.drive("wait")[1].decode().split()
        return state, int(total), int(reused)

    def read(self):
        is_joined = "merge" in self.job.options or self.job.input and self.job.input.header or self.rng.random() < 0.5
        code, output = self.drive("output" if is_joined else "results")
        files = None
        if self.job.returns_files:
            self.use("out")
            self.drive("files", f"out={(out := self.new_folder())}")
            files = reference.files_below(out)
        return Outcome("failed" if code else "succeeded", None if code and is_joined else output, files)

    def retry(self):
        self.drive("retry", f"leaf={self.job.leaf}")
