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

#: Lines of standard error that are no warnings: what leaves print, and why a job waits.
NOTICE = re.compile(r"\[(shard \d+|merge) on |coterie: (scatter: )?gather \S+ waits")


def is_text(data):
    return data.decode(errors="replace").encode() == data


def has_plain_lines(job):
    return not job.input or job.input.format == "lines" and not job.input.header


def has_words(job):
    """Whether a library could be given the input as a list of arguments."""
    return job.sharder == "args" and is_text(job.input.data)


class Client:
    """A subclass has `accepts(job)`, and `submit(leaf)`, `read()` and `retry()`, which raise `Refusal`."""

    ports = STREAM_PORTS
    #: Whether it reports files that leaves have left behind.
    names_discarded_files = False

    def __init__(self, site, rng, name, job, project):
        self.site, self.rng, self.name, self.job, self.project = site, rng, name, job, project
        self.messages = []
        first = rng.randrange(len(self.ports))
        self.ports = self.ports[first:] + self.ports[:first]
        self.input_file = project.parent / "input"
        self.input_file.write_bytes(job.input.data if job.input else b"")

    @staticmethod
    def decompresses(job):
        """Whether the manual says that this client decodes the job's input."""
        return job.decompress or not has_plain_lines(job)

    @property
    def paths(self):
        return [str(self.project / path) if self.job.has_absolute_paths else path for path in self.job.value]

    @property
    def words(self):
        return [reference.argument(record, self.job.input).decode() for record in self.job.input.records]

    @property
    def texts(self):
        return {entry.path: entry.content.decode() for entry in self.job.tree.entries}

    @property
    def options(self):
        """The job's options and its sharder, as in a request or a manifest."""
        job = self.job
        return job.options | {job.sharder: job.axes if job.sharder == "grid" else job.value or True}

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

    def execute(self, program, *words, stdin=b""):
        """Returns the exit code and the output, and notes the warnings."""
        place = {"COTERIE_ADDRESS": ",".join(f"127.0.0.1:{port}" for port in self.ports), "COTERIE_KEY_FILE": str(self.site.key_file)}
        done = subprocess.run([program, *words], input=stdin, capture_output=True, cwd=self.project, env=self.site.environment | place)
        self.messages += [line for line in done.stderr.decode(errors="replace").splitlines() if not NOTICE.match(line)]
        return done.returncode, done.stdout


class CommandLine(Client):
    names_discarded_files = True

    @staticmethod
    def accepts(job):
        return True

    @staticmethod
    def decompresses(job):
        return Client.decompresses(job) or job.sharder == "auto"

    def coterie(self, *words, stdin=b""):
        return self.execute(self.site.programs / "coterie", *words, stdin=stdin)

    def collect(self, *words, stdin=b""):
        out = self.new_folder()
        code, output = self.coterie(*words, *([] if "streamLeaf" in self.job.options else ["--out", out]), stdin=stdin)
        if code not in (0, 1, 7):
            raise Refusal(f"exit code {code}")
        return Outcome("failed" if code else "succeeded", output, reference.files_below(out))

    def scatter(self, leaf):
        """The command's words, and its standard input."""
        job, source = self.job, self.job.input
        words, stdin = ["scatter", "--name", self.name, "--leaf", leaf], b""
        for name, value in self.options.items():
            flag = {"memoryBytes": "--memory"}.get(name) or "--" + re.sub("[A-Z]", lambda match: "-" + match[0].lower(), name)
            if name == "files":
                values = [str(self.project / "in/*") if job.has_absolute_paths else "in/*"]
            elif name == "env":
                values = ["=".join(pair) for pair in value.items()]
            else:
                values = value if name == "grid" else [",".join(map(str, value)) if name == "okExit" else value]
            words += [flag if value is True else f"{flag}={one}" for one in values if name != "auto"]
        words += ["--workdir=."] * job.tree.is_workdir + [f"--file={path}" for path in job.tree.named]
        if source:
            kind, _, detail = source.format.partition(":")
            words += {"csv": ["--csv"], "nul": ["-0"], "start": ["--record-start", detail]}.get(kind, ["--record-lines", detail] * bool(detail))
            words += [f"--header={len(source.header)}"] * (kind != "csv" and bool(source.header)) + ["--decompress"] * job.decompress
            if self.rng.random() < 0.5:
                stdin = source.data
            else:
                words += ["--input", self.input_file]
        return words, stdin

    def submit(self, leaf):
        words, stdin = self.scatter(leaf)
        if code := self.coterie(*words, "--detach", stdin=stdin)[0]:
            raise Refusal(f"exit code {code}")

    def read(self):
        return self.collect("gather", "result", self.name)

    def run(self, leaf):
        if self.rng.random() < 0.2:
            return super().run(leaf)
        words, stdin = self.scatter(leaf)
        return self.collect(*words, stdin=stdin)

    def run_again(self):
        return self.collect("gather", "retry", self.name, "--leaf", self.job.leaf)

    def follow(self):
        self.collect("gather", "attach", self.name)


def fits_in_document(job):
    """Whether a manifest or a single request can hold the input and the files."""
    is_input_plain = has_plain_lines(job) and (not job.input or is_text(job.input.data) and len(job.input.data) < 1 << 19)
    return is_input_plain and job.sharder not in ("auto", "files") and (job.tree.is_plain or not job.tree.entries)


class Manifest(CommandLine):
    @staticmethod
    def accepts(job):
        return fits_in_document(job) and job.sharder != "grid" and "memoryBytes" not in job.options

    run = Client.run

    def submit(self, leaf):
        spec = self.options | {"leaf": leaf, "files": self.texts} | ({"input": self.job.input.data.decode()} if self.job.input else {})
        document = {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": self.name}, "spec": spec}
        text = json.dumps(document, indent=self.rng.choice([None, 2])) if self.rng.random() < 0.5 else yaml(document)
        if code := self.coterie("apply", "-f", "-", stdin=text.encode())[0]:
            raise Refusal(f"exit code {code}")


def yaml(value, indent=""):
    if isinstance(value, dict) and value:
        return "".join(f"\n{indent}{yaml(key)}: {yaml(item, indent + '  ')}" for key, item in value.items())
    return re.sub("[\x7f-\x9f\ufeff]", lambda match: f"\\u{ord(match[0]):04x}", json.dumps(value, ensure_ascii=False))


class Python(Client):
    ports = HTTP_PORTS
    names_discarded_files = True
    KEYWORDS = {"okExit": "ok_exit", "minSuccess": "min_success", "memoryBytes": "memory", "outputHeader": "output_header"}

    @staticmethod
    def accepts(job):
        has_options = job.options.keys() <= {"merge", "setup", "env", "parallel", "retries", *Python.KEYWORDS}
        has_records = job.sharder in ("lines", "shards") and job.input.format in ("lines", "csv")
        return has_options and (has_records or has_words(job) or job.sharder in ("index", "grid"))

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.connection = None
        handler = logging.Handler()
        handler.emit = lambda record: self.messages.append(record.getMessage())
        logging.getLogger("coterie").handlers = [handler]

    def call(self, function):
        """A forked process keeps using the connection of its parent."""
        import coterie

        urls = [f"http://127.0.0.1:{port}" for port in self.ports]
        with warnings.catch_warnings():
            warnings.simplefilter("always", UserWarning)
            warnings.showwarning = lambda message, *_: self.messages.append(str(message))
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
        keywords = {self.KEYWORDS.get(name, name): value for name, value in self.options.items()}
        if job.sharder == "args":
            keywords["args"] = self.words
        elif job.input:
            data = job.input.data
            forms = [data, data.decode(errors="surrogateescape"), io.BytesIO(data), iter(data.splitlines(keepends=True))]
            keywords["input"] = self.rng.choice([self.input_file, self.rng.choice(forms)])
            keywords |= {"csv": True} if job.input.format == "csv" else {"header": len(job.input.header)} if job.input.header else {}
        keywords |= {"decompress": True} if job.decompress else {}
        keywords |= {"name": self.name, "workdir": "." if job.tree.is_workdir else None, "files": job.tree.named}
        self.call(lambda cluster: cluster.submit(leaf, **keywords))

    def read(self):
        def read(cluster):
            job = cluster.job(self.name)
            output, files = job.result_bytes(), {}
            for result in job.results():
                files |= result.files if result.ok else {}
            files |= job.merge_files() if "COTERIE_OUT" in self.job.options.get("merge", "") else {}
            return Outcome("succeeded", output, files)

        return self.call(read)

    def retry(self):
        self.call(lambda cluster: cluster.job(self.name).retry(self.job.leaf))


class Swift(Client):
    """Runs Driver/main.swift."""

    @staticmethod
    def accepts(job):
        has_options = not job.options.keys() & {"streamLeaf", "mergeFiles"}
        has_records = job.sharder in ("lines", "shards", "bytes") and (has_plain_lines(job) or job.input.format == "csv")
        return has_options and (has_records or has_words(job) or job.sharder in ("index", "files"))

    def drive(self, verb, *pairs):
        code, output = self.execute(self.site.swift_driver, verb, self.name, *pairs)
        if code not in (0, 1):
            raise Refusal(f"exit code {code}")
        return code, output

    def submit(self, leaf):
        job = self.job
        pairs = [f"leaf={leaf}", f"sharder={job.sharder}", *["workdir=."] * job.tree.is_workdir, *(f"file={path}" for path in job.tree.named)]
        for name, value in job.options.items():
            values = ["=".join(pair) for pair in value.items()] if name == "env" else value if name == "okExit" else [value]
            pairs += [f"{name}={one}" for one in values]
        if job.sharder in ("args", "files"):
            pairs += [f"item={item}" for item in (self.words if job.sharder == "args" else self.paths)]
        else:
            pairs.append(f"count={job.value}")
        if job.input:
            is_file = job.decompress if job.input.compression else self.rng.random() < 0.5
            pairs += [f"{'path' if is_file else 'data'}={self.input_file}", f"format={job.input.format}"]
        self.drive("submit", *pairs)

    def read(self):
        is_joined = "merge" in self.job.options or self.job.input and self.job.input.header or self.rng.random() < 0.5
        code, output = self.drive("output" if is_joined else "results")
        files = None
        if "COTERIE_OUT" in self.job.leaf + self.job.options.get("merge", ""):
            self.drive("files", f"out={(out := self.new_folder())}")
            files = reference.files_below(out)
        return Outcome("failed" if code else "succeeded", None if code and is_joined else output, files)

    def retry(self):
        self.drive("retry", f"leaf={self.job.leaf}")
