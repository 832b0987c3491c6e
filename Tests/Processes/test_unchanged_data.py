"""A rerun reads and stores only what has changed, and a dry run says beforehand what that is."""

import gzip
import os
import random
import tempfile
import time
from pathlib import Path

import pytest
from cluster import Client, until

FILE_BYTES = 2_000_000
#: Shows whether a shard has run again.
MARK = "$(head -c 8 /dev/urandom | od -An -tx8)"
FILES = "--cache", "--files", "in/*", "--leaf", f'echo "$1" $(cksum < "$1") {MARK}'
#: A shell's count of bytes includes the children that it has waited for.
COUNTING = "sh", "-c", '"$@"; code=$?; grep rchar /proc/$$/io > read; exit $code', "sh"


def fill(folder, count, size=FILE_BYTES):
    folder.mkdir(parents=True)
    for number in range(count):
        (folder / f"{number:02}").write_bytes(random.Random(f"{folder.name} {number}").randbytes(size))


def settle():
    """A client does not remember files that are younger than this."""
    began = time.time()
    until("the files are old enough", lambda: time.time() - began > 2.2)


def flip(path, position=-1):
    """Keeps the size and the modification time."""
    before = path.stat()
    with path.open("r+b") as file:
        file.seek(position % before.st_size)
        byte = file.read(1)
        file.seek(-1, os.SEEK_CUR)
        file.write(bytes([byte[0] ^ 1]))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


class Reruns:
    """Runs jobs, and keeps what the last one has cost."""

    def __init__(self, cluster):
        self.top, self.client, self.lines, self.count = cluster.directory, cluster.client(), [], 0
        self.client.program[:0] = COUNTING

    def run(self, *flags):
        """Returns the numbers of the lines that differ from those of the last job."""
        self.count += 1
        self.name, earlier = f"job{self.count}", self.lines
        self.lines = self.client.run("scatter", "--name", self.name, *flags).splitlines()
        self.read = int((self.top / "read").read_text().split()[1])
        self.stored = self.client.json("gather", "show", self.name)["bytesIn"]
        return [number for number, line in enumerate(self.lines) if earlier[number:number + 1] != [line]]

    def plan(self, *flags):
        """The reasons of the shards that would run, and the whole document."""
        document = self.client.json("scatter", "--dry-run", *flags)
        return {shard["shard"]: shard["reason"] for shard in document["shards"] if shard["runs"]}, document


def test_unchanged_files_are_neither_read_nor_stored(new_cluster):
    with new_cluster(3) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        fill(top / "in", 4)
        settle()
        assert jobs.run(*FILES) == [0, 1, 2, 3]
        assert jobs.run(*FILES) == []
        assert jobs.read < FILE_BYTES / 2 and jobs.stored < 100, (jobs.read, jobs.stored)

        # The job holds its results with their copies, and passes them and its rows on.
        jobs.client.run("gather", "delete", "job1")
        assert jobs.client.run("scatter", "--each", "job2", "--leaf", 'echo "$1"').split() == [f"in/0{number}" for number in range(4)]
        assert jobs.run(*FILES, "--copies", "3") == []
        jobs.client.run("gather", "delete", "job2")
        for node in cluster.nodes:
            assert any(b"in/03 " in path.read_bytes() for path in (node.data / "content").glob("*/*") if path.stat().st_size < 1e5), node.name

        # The file is rewritten within the same second, with the same size and time.
        for position in (5, 6):
            flip(top / "in/02", position)
            assert jobs.run(*FILES) == [2]
            assert FILE_BYTES <= jobs.stored < 1.1 * FILE_BYTES and jobs.read < 3 * FILE_BYTES, (jobs.read, jobs.stored)

        (memory,) = (path for path in (top / ".local/state/coterie/digests").iterdir() if path.name != ".gitignore")
        for damage in (lambda: flip(memory, -20), lambda: memory.write_bytes(b"\1"), memory.unlink):
            damage()
            assert jobs.run(*FILES) == []
            assert jobs.read > 4 * FILE_BYTES and jobs.stored < 100, (jobs.read, jobs.stored)
        assert jobs.run(*FILES, "--refresh") == [0, 1, 2, 3]
        assert jobs.run(*FILES) == []


def test_unchanged_records_are_neither_read_nor_stored(new_cluster):
    with new_cluster(1) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        rows = b"".join(b"%d,%s\n" % (number, random.Random(number).randbytes(500).hex().encode()) for number in range(4_000))
        (top / "table.csv").write_bytes(b"id,value\n" + rows)
        (top / "table.csv.gz").write_bytes(gzip.compress(b"id,value\n" + rows, 1))
        settle()
        common = "--cache", "--csv", "--output-header", "0", "--leaf", f"IFS= read -r head; echo $head $(cksum) {MARK}"
        flags = *common, "--input", "table.csv", "--shards", "4"
        assert jobs.run(*flags) == [0, 1, 2, 3]
        assert jobs.run(*flags) == []
        assert jobs.read < len(rows) / 4 and jobs.stored == 0, (jobs.read, jobs.stored)
        assert jobs.run(*common, "--input", "table.csv.gz", "--shards", "4") == []
        assert jobs.stored == 0
        with (top / "table.csv").open("r+b") as file:
            file.seek(rows.index(b"\n2500,") + 100)
            file.write(b"z")
        assert jobs.plan(*flags)[0] == {2: "its input is new or has changed"}
        assert jobs.run(*flags) == [2]
        assert len(rows) / 5 < jobs.stored < len(rows) / 3
        # A plain upload gives the shard that has run the same header and records.
        checksums = [line.split()[:3] for line in jobs.lines]
        jobs.run(*flags[1:])
        assert [line.split()[:3] for line in jobs.lines] == checksums

        flags = *common, "--input", "table.csv", "--lines", "1500"
        jobs.run(*flags)
        with (top / "table.csv").open("ab") as file:
            file.write(b"4000,ff\n")
        assert jobs.run(*flags) == [2]


def test_an_unchanged_project_is_not_read(new_cluster):
    with new_cluster(1) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        fill(top / "project/small", 60, 200_000)
        fill(top / "project/large", 1, 5_000_000)
        settle()
        flags = "--index", "1", "--workdir", "project", "--leaf", "cat */* | cksum"
        jobs.run(*flags)
        first = jobs.read
        assert jobs.run(*flags) == []
        assert first > 17_000_000 and jobs.read < first / 8, (first, jobs.read)
        flip(top / "project/small/30")
        assert jobs.run(*flags) == [0]
        assert jobs.read < first / 3, (first, jobs.read)
        # The memory names blobs that no job has any more.
        for number in range(jobs.count):
            jobs.client.run("gather", "delete", f"job{number + 1}")
        until("the blobs are gone", lambda: not list((cluster.nodes[0].data / "content").glob("*/*")))
        assert jobs.run(*flags) == []
        assert jobs.read > 17_000_000


def test_a_dry_run_says_what_would_run_and_why(new_cluster):
    with new_cluster(1) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        fill(top / "in", 3)
        fill(top / "project", 2)
        settle()
        flags = *FILES, "--workdir", "project", "--env", "LEVEL=1"
        reasons, plan = jobs.plan(*flags)
        assert reasons == dict.fromkeys(range(3), "none of your jobs with --cache has this leaf")
        assert [shard["label"] for shard in plan["shards"]] == ["in/00", "in/01", "in/02"]
        assert 5 * FILE_BYTES < plan["uploadBytes"] < 5.01 * FILE_BYTES
        assert jobs.client.json("gather", "list")["gathers"] == []
        assert not list((cluster.nodes[0].data / "content").glob("*/*")) and not (top / ".local/state/coterie/digests").exists()

        jobs.run(*flags)
        reasons, plan = jobs.plan(*flags)
        assert (reasons, plan["reused"], plan["uploadBytes"]) == ({}, 3, 0)
        assert set(jobs.plan(*flags, "--refresh")[0].values()) == {"--refresh runs every shard"}
        assert set(jobs.plan(*flags[1:])[0].values()) == {"the job has no --cache"}
        assert jobs.plan(*flags[:-1], "LEVEL=2")[0][0].endswith("the last job with this leaf: the variable LEVEL")

        # Another credential neither gets the results and files, nor learns of them.
        cluster.client().run("credential", "create", "--allow", "jobs", "--file=other.key")
        other = Client(cluster.programs, top, cluster.nodes[0].address)
        other.environment["COTERIE_KEY_FILE"] = str(top / "other.key")
        plan = other.json("scatter", "--dry-run", *flags)
        assert plan["run"] == 3 and plan["uploadBytes"] > 5 * FILE_BYTES and "job1" not in str(plan)
        other.program[:0] = COUNTING
        assert set(other.run("scatter", *flags).splitlines()).isdisjoint(jobs.lines)
        assert int((top / "read").read_text().split()[1]) > 5 * FILE_BYTES
        cluster.client().run("credential", "create", "--allow", "read", "--file=reader.key")
        other.environment["COTERIE_KEY_FILE"] = str(top / "reader.key")
        assert "does not allow jobs" in other.attempt("scatter", "--dry-run", *flags).stderr

        flip(top / "in/01")
        text = jobs.client.run("scatter", "--dry-run", *flags).splitlines()
        assert [line.split()[1] for line in text[1:4]] == ["reuse", "run", "reuse"]
        assert text[4] == "1 of 3 shards would run, after an upload of at most 1.9MiB of input and 0B of shipped files"
        assert jobs.run(*flags) == [1]
        flip(top / "project/01")
        assert jobs.plan(*flags)[0][0].endswith("the last job with this leaf: the file 01")
        assert "cannot look into the results" in jobs.client.attempt("scatter", "--dry-run", "--each", "job1", "--leaf", "cat").stderr


def test_a_shard_whose_host_files_have_changed_gets_its_input(new_cluster):
    with new_cluster(1) as cluster, tempfile.TemporaryDirectory(dir="/opt") as folder:
        jobs, reference = Reruns(cluster), Path(folder) / "reference"
        os.chmod(folder, 0o755)
        reference.write_text("old\n")
        fill(cluster.directory / "in", 2)
        settle()
        flags = *FILES[:-1], f'if [ "$1" = in/01 ]; then cat {reference}; fi; wc -c < "$1"'
        jobs.run(*flags)
        reference.write_text("newer\n")
        assert jobs.plan(*flags)[0] == {1: f"{reference} has changed on node n0"}
        jobs.run(*flags)
        assert jobs.lines == [str(FILE_BYTES), "newer", str(FILE_BYTES)]
        assert FILE_BYTES < jobs.stored < 1.1 * FILE_BYTES


@pytest.mark.parametrize(("flags", "stdin"), [
    (("--args",), "\ufeffa\r\n\nb\na\n"), (("--index", "3"), ""), (("--grid", "a=1,2"), ""), (("--lines", "2"), "1\n2\n3"),
    (("--rows", "-", "--grid", "a=1,2"), "name\nx\ny\n"), (("--csv", "--shards", "2"), "a,b\n1,2\n3,4\n"),
], ids=lambda value: value[0] if isinstance(value, tuple) else "")
@pytest.mark.long
def test_a_dry_run_has_the_shards_and_keys_of_the_job(new_cluster, flags, stdin):
    with new_cluster(1) as cluster:
        client, words = cluster.client(), ("scatter", "--cache", "--leaf", "true", *flags)
        client.run(*words, "--name", "real", stdin=stdin)
        plan, shards = client.json(*words, "--dry-run", stdin=stdin), client.json("gather", "shards", "real")["shards"]
        assert (plan["run"], plan["reused"]) == (0, len(shards))


def test_a_retry_needs_no_input_that_was_left_out(new_cluster):
    with new_cluster(1) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        fill(top / "in/a", 1)
        fill(top / "in/b", 1)
        flags = "--cache", "--files", "in/*/", "--grid", "n=1,2", "--retries", "0", "--leaf", 'test "$1 $n" != "in/b 2" || exit 65; cat $1/* | wc -c'
        for name in ("first", "second"):
            jobs.client.run("scatter", "--name", name, *flags, code=7)
        shown = jobs.client.json("gather", "show", "second")
        # One combination of the second folder has no result, so that folder is stored.
        assert shown["reused"] == 3 and FILE_BYTES < shown["bytesIn"] < 1.1 * FILE_BYTES, shown
        assert jobs.client.run("gather", "retry", "second", "--leaf", "cat $1/* | wc -c").split() == [str(FILE_BYTES)] * 4


@pytest.mark.long
def test_held_results_are_merged_and_delivered_like_others(new_cluster):
    with new_cluster(1) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        fill(top / "in", 3)
        (top / "rows.csv").write_text("name,data\na,in/00\nb,in/01\na,in/00\n")
        flags = "--cache", "--rows", "rows.csv", "--file-column", "data", "--merge", "sort", "--leaf", f"echo $name {MARK}"
        assert jobs.run(*flags) == [0, 1, 2]
        assert jobs.run(*flags) == []
        assert len(set(jobs.lines)) == 3 and jobs.stored < 200

        flags = "--cache", "--in-place", "--files", "in/0?", "--leaf", f'echo {MARK} > "$1.mark"'
        jobs.run(*flags)
        marks = {path: path.read_text() for path in (top / "in").glob("*.mark")}
        for path in marks:
            path.unlink()
        assert jobs.plan(*flags)[0] == {} and not list((top / "in").glob("*.mark"))
        jobs.run(*flags)
        assert len(marks) == 3 and {path: path.read_text() for path in marks} == marks and jobs.stored < 100


@pytest.mark.long
def test_a_damaged_copy_of_a_project_is_passed_over(new_cluster):
    with new_cluster(3) as cluster:
        jobs, top = Reruns(cluster), cluster.directory
        fill(top / "project", 2)
        settle()
        flags = "--index", "1", "--workdir", "project", "--leaf", "cat * | cksum"
        jobs.run(*flags)
        copies = {path.name: path for node in cluster.nodes for path in (node.data / "content").glob("*/*") if path.stat().st_size > 1e6}
        assert copies
        for path in copies.values():
            flip(path, 5_000)
        # A merge unpacks the files again.
        assert jobs.run(*flags, "--merge", "cat > /dev/null; cat * | cksum") == []
        assert jobs.read < FILE_BYTES
