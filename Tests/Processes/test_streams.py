"""Much data on its way to a reader: logs, compressed transfers and damaged copies. `scripts/check streams` has the long cases."""

import contextlib
import gzip
import json
import random
import socket
import threading
import urllib.request

import pytest
from checks.streams import LINE, LOG_LINES, pod, shell
from cluster import Client, until


@pytest.mark.parametrize(("lines", "pause"), [(150_000, 1), pytest.param(LOG_LINES, 10, marks=pytest.mark.long)])
def test_a_long_log_arrives_whole_through_each_node(new_cluster, lines, pause):
    with new_cluster(3, http=True) as cluster:
        client = cluster.client()
        client.run("apply", "-f", "-", stdin=json.dumps(pod("chatty", lines)))
        until("the log is written", lambda: f"batch {lines} " in client.run("logs", "chatty", "--tail", "1"))
        expected = shell(cluster.nodes[0], f"seq -f '{LINE}' {lines} | cksum")
        for node in cluster.nodes:
            readers = ["coterie logs chatty", f"coterie --address {node.address} logs chatty --tail {lines}",
                       f"get pods/chatty/logs?tail={lines} | cut -c39-"]
            sums = shell(node, "".join(f"{reader} | {{ sleep {pause}; cksum; }} & " for reader in readers) + "wait")
            assert sums.splitlines() == [expected] * 3


def test_shards_grow_again_after_a_pause(new_cluster):
    with new_cluster(1) as cluster:
        # The job exists only once its client has taken the silence for a pause.
        counts = shell(cluster.nodes[0], "{ echo 0; until coterie gather show j &>/dev/null; do sleep 0.1; done; seq 3000000; } "
                                         "| coterie scatter --name j --leaf 'wc -l'").split()
        assert sum(map(int, counts)) == 3_000_001
        assert len(counts) < 175, "shards of 64 KiB would be 350"


def test_http_compresses_only_for_clients_that_ask_by_name(new_cluster):
    data = b"a line of text\n" * 200_000 + random.Random(1).randbytes(3 << 20) + b"more text\n" * 300_000
    with new_cluster(1, http=True) as cluster:
        (cluster.directory / "data").write_bytes(data)
        shell(cluster.nodes[0], "coterie scatter --name j --bytes 1MiB --leaf cat <data &>/dev/null")

        def output(header):
            headers = {"Authorization": f"Bearer {cluster.key.read_text().strip()}", header: "gzip"}
            with urllib.request.urlopen(urllib.request.Request("http://127.0.0.1:7800/v1/gathers/j/output", headers=headers), timeout=60) as answer:
                return answer.read()

        assert output("Accept-Encoding") == data
        packed = output("Coterie-Accept-Encoding")
        assert gzip.decompress(packed) == data
        assert len(packed) < len(data) * 0.8


@contextlib.contextmanager
def damaging_tunnel(port):
    """Yields an address that leads to the port, and the directions in which it has flipped a bit. It does so once in each."""
    flipped = set()

    def carry(source, target, direction):
        moved = 0
        with contextlib.suppress(OSError), source:
            while block := bytearray(source.recv(65536)):
                moved += len(block)
                if moved > 200_000 and direction not in flipped:
                    flipped.add(direction)
                    block[len(block) // 2] ^= 4
                target.sendall(block)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def serve():
        with contextlib.suppress(OSError):
            while True:
                near, far = server.accept()[0], socket.create_connection(("127.0.0.1", port))
                for ends in ((near, far, "up"), (far, near, "down")):
                    threading.Thread(target=carry, args=ends, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}", flipped
        server.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("copy", [0, pytest.param(1, marks=pytest.mark.long)])
def test_a_flipped_bit_never_reaches_a_result(new_cluster, programs, copy):
    text = random.Random(1).randbytes(2_000_000).hex("\n", 30)
    with new_cluster(3) as cluster, damaging_tunnel(7700) as (address, flipped):
        remote = Client(programs, cluster.directory, address)
        assert remote.run("scatter", "--name", "j", "--bytes", "2MiB", "--leaf", "cat", stdin=text) == text
        assert remote.run("gather", "result", "j") == text
        files = sorted(cluster.directory.glob("n?/content/*/[0-9a-f]*"))
        assert files
        for name in {file.name for file in files}:
            victim = [file for file in files if file.name == name][copy]
            content = bytearray(victim.read_bytes())
            content[len(content) // 2] ^= 1
            victim.write_bytes(content)
        for node in cluster.nodes:
            assert node.client.run("gather", "result", "j") == text
        # The same input again is not uploaded, but taken from the copies.
        assert remote.run("scatter", "--bytes", "2MiB", "--leaf", "cat", stdin=text) == text
        assert flipped == {"up", "down"}


def test_a_long_line_arrives_whole_or_the_command_fails(new_cluster):
    manifest = pod("long", 0)
    manifest["spec"]["containers"][0]["command"][2] = (
        "printf '€%.0s' $(seq 20000); log=/run/coterie/logs/app.log; until [ -s $log ]; do sleep 0.1; done; "
        "echo between >&2; until grep -q between $log; do sleep 0.1; done; echo end; exec sleep 999")
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("apply", "-f", "-", stdin=json.dumps(manifest))
        until("the log is written", lambda: "end" in client.run("logs", "long"))
        entries = map(json.loads, client.run("logs", "long", "--json").splitlines())
        assert (
            sum(entry["text"].count("€") for entry in entries),
            client.run("logs", "long", "--tail", "2").count("€"),
            shell(cluster.nodes[0], "coterie logs long 2>&1 >/dev/full; echo $?"),
        ) == (20_000, 20_000, "coterie: cannot write to standard output: No space left on device\n1")
