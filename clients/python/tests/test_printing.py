"""What running calls print and log."""

import json
import logging
import os
import threading
import time
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, until

import coterie
from coterie._pools._follower import follow
from coterie._protocol import News, Reply
from coterie._replies._printing import Printer, Relay, without_pieces


def test_a_call_that_never_ends_is_heard(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, logging, os, sys, time
        logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="logged %(message)s")

        def train():
            print("epoch 1 ✓")
            logging.info("loss %d", 7)
            os.system("printf 50%% >&2")
            time.sleep(3600)

        coterie.Executor(1).submit(train).result(100)
    """
    with local.start_script(tmp_path, script) as process:
        assert process.stdout and process.stderr
        assert [process.stdout.readline(), process.stdout.readline(), process.stderr.read(3)] == ["epoch 1 ✓\n", "logged loss 7\n", "50%"]
        process.send_signal(2)
        process.wait(TIMEOUT)


def test_slow_calls_print_each_line_once(pool: coterie.Executor, capsys: pytest.CaptureFixture[str]) -> None:
    def count(name: str) -> None:
        for number in range(20):
            print(f"{name} {number}\n", end="")
            time.sleep(0.1)

    list(pool.map(count, "ab", timeout=TIMEOUT))
    lines = capsys.readouterr().out.splitlines()
    assert sorted(lines, key=lambda line: line[0]) == [f"{name} {number}" for name in "ab" for number in range(20)]


def test_the_log_of_a_durable_call_is_plain_text(cluster: coterie.Cluster) -> None:
    def train(_: int) -> None:
        print("epoch 1")
        time.sleep(3600)

    job = cluster.map(train, [1])
    try:
        until(lambda: "".join(chunk.text for chunk in job.logs()) == "epoch 1\n")
    finally:
        job.cancel()


def test_a_job_that_goes_while_it_is_followed_logs_nothing(cluster: coterie.Cluster, caplog: pytest.LogCaptureFixture) -> None:
    job, has_ended = cluster.submit("true"), threading.Event()
    job.result(TIMEOUT)

    def is_slow() -> bool:
        has_ended.set()
        job.delete()
        return True

    with caplog.at_level(logging.DEBUG, "coterie"):
        follow(job, Printer(), is_slow, has_ended)
    assert caplog.messages == []


@pytest.mark.parametrize("early", range(8))
def test_pieces_may_be_early_late_or_repeated(
    early: int, tmp_path: Path, capfd: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    records = b"".join(json.dumps([{"name": "shop", "levelno": logging.ERROR, "msg": text}, []]).encode() + b"\n" for text in "ab")
    streams = "é€ printed [\n✓".encode(), b"\xff\r", records
    for number, data in enumerate(streams):
        (tmp_path / str(number)).write_bytes(data)
    files = [os.open(tmp_path / str(number), os.O_RDONLY) for number in range(3)]
    relay, printer = Relay(files, "worker/0"), Printer()
    for _ in range(10):
        relay.flush(4)
    list(map(os.close, files))
    relayed = capfd.readouterr().err
    assert without_pieces(f"{relayed}Killed\n") == "Killed\n"
    lines = relayed.encode().splitlines()
    for line in 2 * lines[:early]:
        printer.show_piece(line)
    printer.show_reply(Reply(b"", *streams, News(), [], "worker", "worker/0", tuple(map(len, streams))))
    for line in [*lines, lines[0][:-3], b"other"]:
        printer.show_piece(line)
    assert (*capfd.readouterr(), caplog.messages) == ("é€ printed [\n✓", "\ufffd\r", ["a", "b"])
