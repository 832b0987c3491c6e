"""The lab with shaped links does what tests and benchmarks rely on."""

import time

from engine_gates.common import LAPTOP, write_random_lines
from shaped_lab import ShapedLab

SIZE, MEGABITS = 1_000_000, 8


def test_links_are_limited_and_counted(programs):
    with ShapedLab(programs, 1, megabits=MEGABITS) as lab:
        lines = write_random_lines(lab.directory / "input", SIZE)
        began = time.monotonic()
        with lab.counting() as moved:
            assert lab.shell("coterie scatter --shards 1 --input input --leaf 'wc -l'") == f"{lines}\n"
        assert time.monotonic() - began > 0.9 * SIZE * 8 / (MEGABITS * 1e6)
        assert moved[LAPTOP][0] < SIZE < min(moved[LAPTOP][1], moved["h1"][0])


def test_a_host_is_hidden_from_the_client_alone(programs):
    with ShapedLab(programs, 3) as lab:
        def connect(name, seconds=60):
            line = f"timeout {seconds} bash -c '</dev/tcp/{lab[name].address.replace(':', '/')}'"
            return lab.shell(f"{line} && echo open || echo $?").strip()

        with lab.hidden_from_client("h2"):
            assert (connect("h1"), connect("h2", 0.5)) == ("open", "124")
            lab["h2"].client.run("queue", "put", "mail", stdin="hello")
        with lab.hidden_from_client("h2", refuses=True):
            assert (connect("h1"), connect("h2")) == ("open", "1")
        assert connect("h2") == "open"
