"""Generates records, and encodes and compresses them."""

import bz2
import csv
import gzip
import io
import lzma
import subprocess
import zipfile

from cases import Input

#: Some begin like the signature of a compressed format, or mean something to a shell.
WORDS = ["ant", "bee", "cat", "7", "-n", "0.5", "café", "Ärger", "it's", "$HOME", "$(id)", "a\\b", "*", "{}", "%s", "BZh", "PK", "x y"]
WIDE_WORDS = ["日本", "😀", "𠮷田", "é"]
COLUMNS = ["country", "amount", "note", "größe", "day"]
DECODED = ["gzip", "zstd", "xz", "bzip2"]
#: Several segments of stored input.
LARGE_BYTES = 7 << 20


def word(rng, encoding="utf-8"):
    return rng.choice(WORDS + WIDE_WORDS * encoding.startswith("utf"))


def record_count(rng):
    return rng.choice([0, 1, 2, 3]) if rng.random() < 0.12 else rng.randint(4, 24)


def encode(text, encoding):
    return text.encode("latin-1" if encoding == "latin-1" else "utf-8")


def text_lines(rng, terminator=None, binary=True):
    encoding = rng.choice(["utf-8"] * 5 + ["utf-8-sig", "latin-1"] + ["binary"] * binary)
    terminator = terminator or rng.choice([b"\n"] * 4 + [b"\r\n"])

    def line():
        if encoding == "binary":
            return b"#" + rng.randbytes(rng.randint(0, 40)).translate(None, b'\n"' + terminator)
        words = [word(rng, encoding) for _ in range(rng.choice([0, 1, 1, 2, 5]))]
        return encode(rng.choice(" \n" if terminator == b"\0" else " ").join(words), encoding)

    records = [line() + terminator for _ in range(record_count(rng))]
    if terminator == b"\0" and encoding == "utf-8-sig" or not records:
        encoding = "utf-8"
    return Input("nul" if terminator == b"\0" else "lines", records, encoding=encoding)


def large_lines(rng):
    tails = [b"%s %s\n" % (word(rng).encode(), b"x" * rng.randint(0, 400)) for _ in range(97)]
    count = LARGE_BYTES * len(tails) // sum(map(len, tails))
    return Input("lines", [b"%07d %s" % (number, tails[number % 97]) for number in range(count)])


def table(rng, repeats_header):
    """The first column is unique, and the second has few values. `repeats_header` allows a data row that equals the header."""
    encoding = rng.choice(["utf-8"] * 4 + ["utf-8-sig", "latin-1"])
    delimiter, terminator = rng.choice(",,,;\t|"), rng.choice(["\n", "\n", "\r\n"])
    is_csv = rng.random() < 0.7
    is_quoted = is_csv and rng.random() < 0.35
    names = ["id", *rng.sample(COLUMNS, rng.randint(2, 4))]
    few = rng.sample(["DE", "FR", "US", "7", "0.5"], rng.randint(1, 3))

    def cell():
        extras = ["", "two\nlines", 'say "hi"', f"a{delimiter}b", "one\r\n\r\nmore"] if is_quoted else [""]
        return rng.choice([word(rng, encoding), word(rng, encoding), rng.choice(extras)])

    def row(cells):
        text = io.StringIO()
        csv.writer(text, delimiter=delimiter, lineterminator=terminator).writerow(cells)
        return encode(text.getvalue(), encoding)

    records = [row([100 + number, rng.choice(few), *(cell() for _ in names[2:])]) for number in range(record_count(rng))]
    if repeats_header and records:
        records[rng.randrange(len(records))] = row(names)
    titles = [f"##version={number}{terminator}".encode() for number in range(0 if is_csv else rng.choice([0, 0, 1, 2]))]
    return Input("csv" if is_csv else "lines", records, [*titles, row(names)], delimiter, is_quoted, encoding)


def sequences(rng):
    """FASTA or FASTQ. A quality line can begin like a record."""
    def bases():
        return "".join(rng.choices("ACGT", k=rng.randint(1, 30)))

    numbers = range(record_count(rng))
    if rng.random() < 0.5:
        return Input("lines:4", [f"@r{n}\n{bases()}\n+\n{rng.choice('@+I')}II\n".encode() for n in numbers])
    prefix = rng.choice([">", "-- "])
    bodies = ("".join(f"{bases()}{rng.choice(['', prefix])}\n" for _ in range(rng.randint(0, 3))) for _ in numbers)
    return Input(f"start:{prefix}", [f"{prefix}r{n}\n{body}".encode() for n, body in enumerate(bodies)])


def structured_lines(rng):
    """A table, FASTQ or FASTA, each line of which is a record of its own."""
    kind, first, record = rng.choice([
        ("table", "id,country\n", "{},DE\n"), ("FASTQ", "", "@r{}\nACGT\n+\nIIII\n"), ("FASTA", "", ">r{}\nACGT\nTTGA\n"),
    ])
    text = first + "".join(map(record.format, range(rng.randint(9, 12))))
    return Input("lines", text.encode().splitlines(keepends=True), resembles=kind)


def drop_last_terminator(source):
    last = source.records[-1].removesuffix(b"\0") if source.format == "nul" else source.records[-1].removesuffix(b"\n").removesuffix(b"\r")
    source.records[-1] = last or source.records[-1]


def as_text(source):
    """What a job gets that cuts compressed or UTF-16 data into lines."""
    return Input("lines", io.BytesIO(source.data).readlines(), encoding="binary", data=source.data)


def compress(data, method):
    if method == "zstd":
        return subprocess.run(["zstd", "-q1"], input=data, capture_output=True, check=True, timeout=60).stdout
    if method == "zip":
        with zipfile.ZipFile(archive := io.BytesIO(), "w") as file:
            file.writestr(zipfile.ZipInfo("data"), data, zipfile.ZIP_DEFLATED)
        return archive.getvalue()
    if method == "gzip":
        return gzip.compress(data, 1, mtime=0)
    return lzma.compress(data, preset=0) if method == "xz" else bz2.compress(data, 1)


def pack(rng, source):
    """Sets the bytes that the client is given. Compressed data may consist of two streams, as from `cat a.gz b.gz`."""
    data = b"".join(source.header + source.records)
    if source.encoding in ("utf-8-sig", "utf-16"):
        data = data.decode().encode(source.encoding)
    if source.compression:
        cut = rng.randint(0, len(data))
        parts = [data[:cut], data[cut:]] if source.compression in DECODED and rng.random() < 0.3 else [data]
        streams = [compress(part, source.compression) for part in parts]
        if source.damage == "truncated":
            streams[-1] = streams[-1][:-rng.randint(1, min(len(streams[-1]) // 2, len(streams[-1]) - 10) or 1)]
        data = b"".join(streams)
    source.data = data
