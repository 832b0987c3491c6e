"""On several hosts, no link carries all of a job's data, and the loss of a holder or of the way to it changes no result."""

import concurrent.futures
import contextlib
import json
import shlex

import pytest
from access_log import write_log
from bench.wide.inputs import IMAGE, write_image
from cluster import until
from engine_gates.common import LAPTOP, write_random_lines
from shaped_lab import ShapedLab

HOSTS, MEGABITS = 6, 200
CAT = "coterie scatter --input input --leaf cat"
SHIP = f"coterie scatter --file input --index {HOSTS} --parallel {HOSTS} --leaf 'cksum <input; sleep 2'"
GREP = "grep -a ' 500$' || [ $? = 1 ]"


def busiest_host(moved):
    return max(count for name, counts in moved.items() if name != LAPTOP for count in counts)


def sent_by_hosts(lab):
    return sum(sent for name, (_, sent) in lab.traffic().items() if name != LAPTOP)


@pytest.mark.parametrize("shard_bytes", [500_000, 5_000_000])
def test_no_host_carries_all_input_and_output(programs, shard_bytes):
    size = 60_000_000
    with ShapedLab(programs, HOSTS + 2, megabits=2 * MEGABITS) as lab:
        write_random_lines(lab.directory / "input", size)
        with lab.counting() as moved:
            lab.shell(f"{CAT} --bytes {shard_bytes} | cmp - input")
        assert busiest_host(moved) < 1.2 * size
        assert max(moved[LAPTOP]) < 1.2 * size


def test_a_client_that_reaches_one_node_uses_that(programs):
    with ShapedLab(programs, 3, megabits=MEGABITS) as lab:
        write_random_lines(lab.directory / "input", 10_000_000)
        with lab.hidden_from_client("h2"), lab.hidden_from_client("h3", refuses=True):
            lab.shell(f"{CAT} | cmp - input")


def test_small_shards_travel_compressed(programs):
    size = 6_000_000
    with ShapedLab(programs, 3, megabits=MEGABITS) as lab:
        (lab.directory / "input").write_bytes(b"a line of a log that repeats\n" * (size // 29))
        with lab.counting() as moved:
            lab.shell("coterie scatter --input input --bytes 100000 --parallel 6 --leaf 'cat; sleep 0.1' | cmp - input")
        assert busiest_host(moved) < 0.3 * size


def test_nodes_pass_a_shipped_file_on(programs):
    """The file is one blob, so its two holders would send it four times each."""
    size, count = 2_000_000, 10
    with ShapedLab(programs, count, megabits=MEGABITS) as lab:
        write_random_lines(lab.directory / "input", size)
        command = SHIP.replace(str(HOSTS), str(count))
        with lab.counting() as moved:
            assert lab.shell(command) == lab.shell("cksum <input") * count
        assert sum(received > size for received, _ in moved.values()) == count
        assert sum(sent > size for name, (_, sent) in moved.items() if name != LAPTOP) >= 4


@pytest.mark.parametrize("loses_reader", [False, True])
def test_nodes_pass_an_image_on(programs, loses_reader):
    size = 20_000_000
    with ShapedLab(programs, HOSTS + 1, megabits=MEGABITS // 2) as lab, concurrent.futures.ThreadPoolExecutor(1) as thread:
        write_image(lab.directory, size)
        container = {"name": "app", "image": IMAGE, "command": ["/busybox", "sleep", "9999"]}
        (lab.directory / "pods.json").write_text("\n---\n".join(json.dumps({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"nodeName": name, "terminationGracePeriodSeconds": 0, "containers": [container]}}) for name in lab.names))
        lab.shell("coterie image import image.tar")
        before = lab.traffic()
        waiting = thread.submit(lab.shell, "coterie apply --wait --timeout 2m -f pods.json", 150)
        if loses_reader:
            reader = until("a node passes the image on", lambda: next((
                name for name, (received, sent) in lab.traffic().items()
                if min(received - before[name][0], sent - before[name][1]) > size / 10), None))
            lab.kill([reader], with_pods=True)
            lab.start([reader])
        waiting.result()
        if not loses_reader:
            assert max(sent - before[name][1] for name, (_, sent) in lab.traffic().items()) < 3.5 * size


@contextlib.contextmanager
def fault(lab, kind):
    if kind == "dies":
        lab.power_off("h3")
        yield
    else:
        with lab.hidden_from_client("h3", refuses=kind == "refuses"):
            yield


@pytest.mark.parametrize(("job", "kind"), [
    ("cat", "dies"), ("cat", "is silent"), ("file", "dies"),
    *(pytest.param(*case, marks=pytest.mark.long) for case in [
        ("cat", "refuses"), ("grep", "dies"), ("grep", "is silent"), ("grep", "refuses"),
        ("file", "is silent"), ("file", "refuses"), ("upload", "dies")])])
def test_a_holder_is_lost_during_a_transfer(programs, job, kind):
    size = 60_000_000
    with ShapedLab(programs, HOSTS, megabits=20 if job == "grep" else MEGABITS) as lab, concurrent.futures.ThreadPoolExecutor(1) as thread:
        if job == "grep":
            write_log(lab.directory / "input", size, 1)
            command, expected = f"coterie scatter --input input --leaf {shlex.quote(GREP)}", f"({GREP}) <input"
        else:
            write_random_lines(lab.directory / "input", size)
            command, expected = (CAT, "cat input") if job == "cat" else (SHIP, f"for _ in $(seq {HOSTS}); do cksum <input; done")
        running = thread.submit(lab.shell, f"{command} >output", 300)
        if (job, kind) == ("file", "dies"):
            until("the nodes fetch the file", lambda: sent_by_hosts(lab) > 1.5 * size)
        else:
            until("the upload is under way", lambda: lab.traffic()[LAPTOP][1] > size / (30 if job == "grep" else 4))
        assert not running.done()
        with fault(lab, kind):
            running.result()
        lab.shell(f"{expected} | cmp - output")
