"""Every record and column of a log reaches an output of the adapter, or the file for failed records."""

import signal
import subprocess

import pytest
from cluster import Client, isolate_mounts, until

LONG = "x" * (3 << 19)
JSON_TO_CSV = ("--from", "json", "--to", "csv")


class Adapter:
    def __init__(self, programs, directory):
        self.client, self.directory, self.out = Client(programs, directory), directory, directory / "out"
        self.out.mkdir()

    def append(self, text):
        with open(self.directory / "a.log", "a", encoding="utf-8") as log:
            log.write(text)

    def running(self, *words):
        return self.client.running("adapter", "adapter", "--watch", "a.log", "--out", "out", *words)

    def convert(self, text, *words, last):
        """Runs an adapter until `last` is in its output."""
        self.append(text)
        with self.running(*words) as process:
            until(f"{last} is converted", lambda: last in self.read("a.log"))
            process.send_signal(signal.SIGTERM)
            assert process.wait(60) == 0

    def read(self, name):
        return (self.out / name).read_text() if (self.out / name).exists() else ""

    def said(self):
        return (self.directory / "adapter.log").read_text()


@pytest.fixture
def adapter(programs, tmp_path):
    return Adapter(programs, tmp_path)


def test_a_new_field_begins_an_output_with_all_columns(adapter):
    adapter.convert('{"id":1}\n{"id":2,"who":"x"}\n', *JSON_TO_CSV, last="2")
    adapter.convert('{"note":"y","id":3}\n', *JSON_TO_CSV, last="3")
    adapter.convert('{"id":4}\n{"who":"z","id":5}\n', *JSON_TO_CSV, last="5")
    assert {path.name: path.read_text() for path in adapter.out.glob("a*")} == {
        "a.log.old-1": "id,who\n1,\n2,x\n", "a.log": "id,who,note\n3,,y\n4,,\n5,z,\n"}
    assert "has no column for note, so it starts over; the earlier output is out/a.log.old-1" in adapter.said()


def test_a_repeated_field_gets_a_column(adapter):
    adapter.convert("tag=a tag=b id=1\n", "--from", "logfmt", "--to", "csv", last="1")
    assert adapter.read("a.log") == "tag,tag_2,id\na,b,1\n"


@pytest.mark.parametrize(("words", "head", "bad", "good"), [
    pytest.param(JSON_TO_CSV, "", 'oops\n{"id":\n{"id":NaN}\n', '{"id":77}\n', id="json"),
    pytest.param(JSON_TO_CSV, "", f'{{"id":"{LONG}"}}\n', '{"id":77}\n', id="long-json"),
    pytest.param((*JSON_TO_CSV, "--field", "id:number"), "", '{"who":1}\n{"id":"x"}\n', '{"id":77}\n', id="field"),
    pytest.param((*JSON_TO_CSV, "--records", "rows"), "", '{"rows":[3]}\n', '{"rows":[{"id":77}]}\n', id="records"),
    pytest.param(("--from", "csv", "--to", "json"), "id,who\n", "1,x,new\n", "77,y\n", id="csv"),
    pytest.param(("--from", "logfmt", "--to", "prometheus"), "", "state=up\n", "n=77\n", id="prometheus"),
    pytest.param(("--from", "lines", "--to", "json"), "", f"{LONG}\n", "77\n", id="long-line"),
    pytest.param(("--filter", "cat"), "", f"{LONG}\n", "77\n", id="long-filtered-line")])
def test_bad_records_are_set_aside_once(adapter, words, head, bad, good):
    adapter.convert(head + bad + good, *words, last="77")
    adapter.convert(bad + good.replace("77", "88"), *words, last="88")
    is_exact = adapter.read(".a.log.failed") == bad * 2
    assert is_exact, adapter.read(".a.log.failed")[:200]
    assert "set aside in out/.a.log.failed" in adapter.said()


def test_an_unfinished_record_is_copied_at_the_stop_and_converted_later(adapter):
    adapter.convert('{"id":77}\n{"id":', *JSON_TO_CSV, last="77")
    assert adapter.read(".a.log.failed") == '{"id":\n'
    adapter.convert("88}\n", *JSON_TO_CSV, last="88")
    assert adapter.read("a.log") == "id\n77\n88\n"


def test_a_filter_s_late_line_waits_for_its_output(adapter):
    adapter.append("77\n")
    with adapter.running("--filter", "while read -r line; do echo $line; until [ -e go ]; do sleep 0.1; done; echo late; done"):
        until("the answer is written", lambda: adapter.read("a.log") == "77\n")
        (adapter.out / "a.log").unlink()
        (adapter.out / "a.log").mkdir()
        (adapter.directory / "go").touch()
        until("the output cannot be written", lambda: "cannot write out/a.log" in adapter.said())
        (adapter.out / "a.log").rmdir()
        until("the late line is written", lambda: adapter.read("a.log") == "late\n")


def test_series_beyond_the_limit_are_set_aside(adapter):
    lines = "".join(f"k=s{number} n=1\n" for number in range(20_001))
    adapter.convert(lines + "k=s0 n=77\n", "--from", "logfmt", "--to", "prometheus", last=" 77")
    assert adapter.read(".a.log.failed") == "k=s20000 n=1\n"


@pytest.mark.parametrize("words", [("--from", "lines", "--to", "logfmt"), ("--filter", "cat")])
def test_a_full_disk_holds_the_log_until_its_record_is_set_aside(adapter, words):
    isolate_mounts()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1200k", "tmpfs", adapter.out], check=True, timeout=60)
    try:
        adapter.append(f"{LONG}\n77\n")
        with adapter.running(*words):
            until("the adapter has tried twice", lambda: adapter.said().count(".a.log.failed: No space left") >= 2)
            assert "77" not in adapter.read("a.log")
            subprocess.run(["mount", "-o", "remount,size=8m", adapter.out], check=True, timeout=60)
            until("the next record is converted", lambda: "77" in adapter.read("a.log"))
        is_exact = adapter.read(".a.log.failed") == f"{LONG}\n"
        assert is_exact
    finally:
        subprocess.run(["umount", adapter.out], check=True, timeout=60)
