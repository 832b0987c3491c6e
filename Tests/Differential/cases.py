"""What a case consists of, and what comes out of running one."""

import csv
import io
import shlex
from dataclasses import dataclass, field

#: The limits that a job is meant to exceed, in bytes and seconds.
SMALL_MEMORY, SHORT_DEADLINE = 8 << 20, 0.5


@dataclass
class Input:
    """The generator knows the records, so nothing in this test parses an input."""

    #: `lines`, `csv`, `nul`, `lines:N` or `start:PREFIX`, as the HTTP API names them.
    format: str
    #: Each with its terminator, which the last may lack.
    records: list[bytes]
    header: list[bytes] = field(default_factory=list)
    #: For tables.
    delimiter: str = ""
    is_quoted: bool = False
    #: `utf-8`, `utf-8-sig`, `utf-16`, `latin-1` or `binary`. The records of UTF-16 are kept in UTF-8.
    encoding: str = "utf-8"
    compression: str = ""
    #: `truncated` compressed data, or an `incomplete` last record.
    damage: str = ""
    #: For lines that evidently are a `table`, `FASTQ` or `FASTA`; and whether the job says that they are plain lines all the same.
    resembles: str = ""
    is_declared_plain: bool = False
    #: What the client is given.
    data: bytes = b""

    def __str__(self):
        traits = [f"{len(self.records)} records ({self.format})", f"{len(self.header)} header lines" * bool(self.header)]
        return ", ".join(filter(None, [*traits, self.encoding, self.compression, self.damage, f"{len(self.data)} bytes"]))


@dataclass
class Entry:
    """A file, or a symbolic link if it has a `target`."""

    path: str
    content: bytes = b""
    mode: int = 0o644
    #: Seconds since 1970.
    time: float = 1_700_000_000
    target: str = ""


@dataclass
class Tree:
    """The directory in which the client runs."""

    entries: list[Entry] = field(default_factory=list)
    is_workdir: bool = False
    #: The paths of `--file`.
    named: list[str] = field(default_factory=list)
    #: Shell commands that make it a git repository.
    git: list[str] = field(default_factory=list)
    #: Whether the leaf depends only on the names and texts of the files, so that a manifest can hold them.
    is_plain: bool = False

    @property
    def is_shipped(self):
        return self.is_workdir or bool(self.named)


@dataclass
class Job:
    leaf: str
    #: `lines`, `shards`, `bytes` and `index` have a number, `grid` a dictionary of lists, and `files` a list of paths,
    #: which end with a slash if they are folders. `rows` has a list of dictionaries. `args` and `auto` have no value.
    sharder: str
    value: object = None
    input: Input | None = None
    tree: Tree = field(default_factory=Tree)
    #: How many lines of each result are a header, and whether its columns are the input's. This is the truth about the leaf.
    result_header: int = 0
    has_new_columns: bool = False
    #: Further options, by their names in codegen/job_options.py. Times are in seconds.
    options: dict = field(default_factory=dict)
    #: The client is asked to decompress; or the leaf expects the compressed bytes.
    decompress: bool = False
    wants_raw_input: bool = False
    has_absolute_paths: bool = False
    #: A stream leaf prints a line that answers no request, and has no ids.
    has_stray_line: bool = False
    #: The leaf writes a file outside of $COTERIE_OUT.
    discards_file: bool = False
    #: The axes of a grid over files or rows.
    grid: dict = field(default_factory=dict)
    has_second_credential: bool = False
    #: What has changed since the previous run of the case.
    edit: str = ""

    @property
    def is_strict(self):
        return self.options.get("strict", True)

    @property
    def can_print_more(self):
        """Whether the output stays determined if each shard prints a line first."""
        return self.has_exact_cuts and not (self.input and self.input.header) and "streamLeaf" not in self.options

    @property
    def has_exact_cuts(self):
        """Otherwise the manual leaves the cuts open, and the commands give the same output for all of them."""
        return self.sharder not in ("shards", "bytes", "auto") or (self.sharder, self.value) == ("shards", 1)

    @property
    def axes(self):
        def text(values):
            return f"{values[0]}..{values[-1]}" if isinstance(values, range) else ",".join(v.replace(",", "\\,") for v in values)

        return [f"{name}={text(values)}" for name, values in (self.grid or self.value).items()]

    @property
    def sheet(self):
        """The rows as Excel writes them."""
        writer = csv.DictWriter(text := io.StringIO(), list(self.value[0]), delimiter=";")
        writer.writeheader()
        writer.writerows(self.value)
        return text.getvalue().encode("utf-8-sig")

    @property
    def has_folders(self):
        return self.sharder == "files" and any(path.endswith("/") for path in self.value)

    def paths_of(self, row):
        return [row[column] for column in self.options.get("fileColumns", []) if row[column]]

    @property
    def given(self):
        """All options but the leaf, by their names in the table. Those that need local files have the value True."""
        if self.sharder == "grid":
            options = {"grid": self.axes}
        else:
            options = {"auto": {}, "files": {"shardFiles": True}, "rows": {"rows": True}}.get(self.sharder, {self.sharder: self.value or True})
            options |= {"grid": self.axes} if self.grid else {}
        if source := self.input:
            kind, _, detail = source.format.partition(":")
            formats = {"csv": {"csv": True}, "nul": {"nulTerminated": True}, "start": {"recordStart": detail}}
            options |= formats.get(kind) or ({"recordLines": int(detail)} if detail else {})
            options |= {"header": len(source.header)} if source.header and kind != "csv" or source.is_declared_plain else {}
        switches = {"input": source, "decompress": self.decompress, "workdir": self.tree.is_workdir, "files": self.tree.named}
        return self.options | options | {name: True for name, value in switches.items() if value}

    @property
    def returns_files(self):
        return "inPlace" in self.options or "COTERIE_OUT" in self.leaf + self.options.get("merge", "")

    def __str__(self):
        tree = self.tree
        lines = [
            self.edit and f"then, after a change of the {self.edit}:",
            f"leaf: {self.leaf}",
            f"sharder: {self.sharder} {self.value or ''}" + " (absolute)" * self.has_absolute_paths + " (decompress)" * self.decompress,
            self.input and f"input: {self.input}: {self.input.data[:100]!r}",
            self.options and f"options: {self.options}",
            self.grid and f"grid: {self.grid}",
            self.has_second_credential and "with the second credential",
            tree.entries and f"files: {shlex.join(entry.path for entry in tree.entries)}; workdir: {tree.is_workdir}; named: {tree.named}",
            tree.git and f"git: {'; '.join(tree.git)}",
        ]
        return "\n".join(filter(None, lines))


@dataclass
class Outcome:
    #: `succeeded`, `failed` (the job ran) or `refused`.
    state: str
    #: None if the client has no way to get it.
    output: bytes | None = None
    files: dict[str, bytes] | None = None
    #: Warnings, or the reason for a failure.
    messages: list[str] = field(default_factory=list)
    #: That of the command line; None for other clients.
    exit_code: int | None = None
