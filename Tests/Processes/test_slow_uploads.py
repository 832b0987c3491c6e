"""Through a tunnel that buffers, every client sends its data once. The uploads last longer than the client waits for a silent node."""

import base64
import contextlib
import hashlib
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import image_archive
import pytest
from buffering_tunnel import Tunnel
from cluster import REPOSITORY, TIMEOUT, Client, is_ready, until
from ssh_desk import machines, python

SIZE, RATE = 3_000_000, 450_000
long = pytest.mark.long
#: With this timeout, Python gives up a silent node after 4 s instead of 10 s.
PYTHON = """
import coterie, hashlib, pathlib, sys
cluster, data = coterie.connect(sys.argv[1], timeout=4), pathlib.Path("data").read_bytes()
"""
PYTHON_UPLOADS = {
    "file": "print(cluster.submit('md5sum <data', index=1, files=['data']).result())",
    "input": "print(cluster.submit('md5sum', input=data, shards=1).result())",
    "argument": "with coterie.Executor(1, cluster=cluster) as pool: print(pool.submit(lambda d: hashlib.md5(d).hexdigest(), data).result())",
    "closure": "with coterie.Executor(1, cluster=cluster) as pool: print(pool.submit(lambda: hashlib.md5(data).hexdigest()).result())",
    "arguments": """with coterie.Executor(1, cluster=cluster) as pool:
        parts = [data[start : start + 100_000] for start in range(0, len(data), 100_000)]
        print(hashlib.md5(b"".join(pool.map(bytes, parts))).hexdigest())""",
}
COMMANDS = {
    "file": "coterie scatter --file data --index 1 --leaf 'md5sum <data'",
    "input": "coterie scatter --shards 1 --leaf md5sum <data",
    "files": "coterie scatter --files data --leaf 'md5sum <$1'",
}


def cases(uploads):
    return [name if name == "file" else pytest.param(name, marks=long) for name in uploads]


class Site:
    """One node, and the file `data` in the clients' directory."""

    def __init__(self, cluster, size, scheme="http"):
        self.cluster, self.node, self.direct = cluster, cluster.nodes[0], cluster.client()
        self.data = os.urandom(size)
        self.digest = hashlib.md5(self.data).hexdigest()
        (cluster.directory / "data").write_bytes(self.data)
        until("the console listens", lambda: self.run("curl", "-sfk", f"{scheme}://127.0.0.1:{self.node.http_port}/readyz", check=False))

    def tunnel(self, *, http=False, rate=RATE):
        """Clients learn the node's own port, so the test's network then lets only the tunnel reach that."""
        port = self.node.http_port if http else int(self.node.address.rpartition(":")[2])
        self.run("nft", f"add table ip t; add chain ip t in {{ type filter hook input priority 0; }}; add rule ip t in ip saddr != 127.0.0.2 tcp dport {port} reject")
        return Tunnel("127.0.0.1", port, rate, source="127.0.0.2")

    def run(self, *words, tunnel=None, check=True):
        environment = Client(self.cluster.programs, self.cluster.directory, f"127.0.0.1:{tunnel.port if tunnel else 0}").environment
        environment["PYTHONPATH"] = str(REPOSITORY / "clients/python/src")
        done = subprocess.run(words, env=environment, cwd=self.cluster.directory, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert not check or done.returncode == 0, done.stderr
        return done.stdout

    def shell(self, line, tunnel):
        return self.run("bash", "-ec", line, tunnel=tunnel)

    def python(self, source, tunnel):
        return self.run(sys.executable, "-c", PYTHON + source, f"http://127.0.0.1:{tunnel.port}", tunnel=tunnel)


@pytest.fixture
def new_site(new_cluster):
    with contextlib.ExitStack() as stack:
        yield lambda size=SIZE, **settings: Site(stack.enter_context(new_cluster(1, http=True, **settings)), size)


def assert_sent_once(tunnel, size=SIZE, *, is_paced=True):
    assert size <= tunnel.delivered <= tunnel.accepted < 1.2 * size
    assert not is_paced or tunnel.most_waiting < size / 2


@pytest.mark.parametrize("kind", cases(PYTHON_UPLOADS))
def test_python(new_site, kind):
    site = new_site()
    with site.tunnel(http=True) as tunnel:
        assert site.digest in site.python(PYTHON_UPLOADS[kind], tunnel)
    # A pool also ships the client's own sources.
    sources = (REPOSITORY / "clients/python/src").rglob("*.py") if "Executor" in PYTHON_UPLOADS[kind] else []
    assert_sent_once(tunnel, SIZE + sum(path.stat().st_size for path in sources))


@long
def test_python_over_https(new_cluster):
    cluster = new_cluster(1)
    cluster.nodes[0].flags += ["--http", f"0.0.0.0:{cluster.nodes[0].http_port}"]
    with cluster:
        site = Site(cluster, SIZE, "https")
        site.direct.run("login", "--name", "slow", "-", stdin=site.direct.json("token", "login", "--role", "admin")["token"])
        [key], [authority] = (cluster.directory.rglob(f"slow.{kind}") for kind in ("key", "crt"))
        with site.tunnel(http=True) as tunnel:
            words = [sys.executable, "-c", PYTHON + PYTHON_UPLOADS["file"], f"https://127.0.0.1:{tunnel.port}"]
            assert site.digest in site.run("env", f"COTERIE_KEY_FILE={key}", f"COTERIE_CA_FILE={authority}", *words)
    assert_sent_once(tunnel)


@long
def test_python_puts_many_jobs(new_site):
    site = new_site()
    with site.tunnel(http=True, rate=RATE // 2) as tunnel:
        site.python("cluster.queue('q').put_many([data[n * 50_000 :][:50_000] for n in range(60)])", tunnel)
    assert site.direct.json("queue", "jobs", "q")["total"] == 60
    assert_sent_once(tunnel, len(base64.b64encode(site.data)))


@long
def test_python_over_ssh(programs):
    program = f"""
import coterie, hashlib, os
from buffering_tunnel import Tunnel
with Tunnel("lab1", 22, {RATE}) as tunnel:
    with open(".ssh/config", "a") as file:
        file.write(f"Host slow\\n HostName 127.0.0.1\\n Port {{tunnel.port}}\\n HostKeyAlias lab1\\n")
    data = os.urandom({SIZE})
    assert hashlib.md5(data).hexdigest() in coterie.connect("ssh://slow", timeout=4).submit("md5sum", input=data, shards=1).result()
    print(tunnel.accepted)
"""
    with machines(programs, "lab1") as (desk, host):
        shutil.copy(Path(__file__).with_name("buffering_tunnel.py"), f"/proc/{desk.pid}/root/home/python")
        host.run("coterie up --detach --hosts lab1 --cores 1")
        assert SIZE < int(desk.run(python(program))) < 1.2 * SIZE


@pytest.mark.parametrize("client", ["python", pytest.param("command", marks=long)])
@pytest.mark.parametrize("kind", ["file", pytest.param("input", marks=long)])
def test_a_broken_upload_continues(new_site, client, kind):
    site = new_site(size := 30_000_000)
    with site.tunnel(http=client == "python", rate=15_000_000) as tunnel:
        tunnel.breaks_at = 0.8 * size
        assert site.digest in (site.python(PYTHON_UPLOADS[kind], tunnel) if client == "python" else site.shell(COMMANDS[kind], tunnel))
    assert size < tunnel.delivered < 1.6 * size


@long
def test_python_leaves_a_node_that_stops_confirming(new_site):
    site = new_site()
    console = int(site.run("pgrep", "-P", str(site.node.process.pid), "-f", "coterie-console"))
    freeze = f"""
import os, signal, threading
threading.Timer(2, os.kill, [{console}, signal.SIGSTOP]).start()
try:
    cluster.submit('md5sum', input=data, shards=1)
except coterie.CoterieError as error:
    print(error.code)"""
    try:
        with site.tunnel(http=True) as tunnel:
            assert site.python(freeze, tunnel) == "noCluster\n"
    finally:
        os.kill(console, signal.SIGCONT)


@long
def test_python_needs_no_confirmations_from_the_previous_release(previous_programs, new_site):
    site = new_site(programs=previous_programs)
    with site.tunnel(http=True, rate=100 * RATE) as tunnel:
        assert site.digest in site.python(PYTHON_UPLOADS["file"], tunnel)
    assert_sent_once(tunnel, is_paced=False)


@pytest.mark.parametrize("kind", cases(COMMANDS))
def test_the_command_line(new_site, kind):
    site = new_site()
    with site.tunnel() as tunnel:
        assert site.digest in site.shell(COMMANDS[kind], tunnel)
    assert_sent_once(tunnel)


def test_the_command_line_puts_many_jobs(new_site):
    site = new_site(96_000)
    with site.tunnel(rate=20_000) as tunnel:
        site.shell("base64 -w 64000 data >lines; coterie queue put q lines --lines --timeout 4s", tunnel)
    assert site.direct.json("queue", "jobs", "q")["total"] == 2
    assert_sent_once(tunnel, len(base64.b64encode(site.data)), is_paced=False)


@long
def test_the_command_line_imports_an_image(new_site):
    site = new_site()
    image_archive.write(site.cluster.directory / "image.tar", "slow:1", [(site.cluster.directory / "data", "data", 0o644)], {})
    with site.tunnel() as tunnel:
        site.shell("coterie image import image.tar", tunnel)
    assert "slow" in site.direct.run("image", "list")
    assert_sent_once(tunnel)


@long
def test_the_command_line_copies_into_a_pod(new_site):
    site = new_site()
    pod = '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "localhost/host", "command": ["sleep", "600"]}]}}'
    site.direct.run("apply", "-f", "-", stdin=pod)
    until("the pod runs", lambda: is_ready(site.direct.json("get", "pod", "p")))
    with site.tunnel() as tunnel:
        assert site.digest in site.shell("coterie cp data p:/tmp/data --timeout 3s; coterie exec p -- md5sum /tmp/data", tunnel)
    assert_sent_once(tunnel, is_paced=False)


def test_the_swift_client(programs, new_site):
    if not (driver := programs / "differential-driver").exists():
        pytest.skip("needs scripts/build-release differential-driver")
    site = new_site()
    with site.tunnel() as tunnel:
        site.run(str(driver), "submit", "slow", "name=slow", "leaf=md5sum", "sharder=shards", "count=1", "path=data", tunnel=tunnel)
        assert site.digest in site.run(str(driver), "output", "slow", tunnel=tunnel)
    assert_sent_once(tunnel)


@long
def test_curl(new_site):
    site = new_site()
    with site.tunnel(http=True) as tunnel:
        assert site.digest in site.shell(f"""
            api() {{ curl -sSf -H "Authorization: Bearer $(cat cluster.key)" http://127.0.0.1:{tunnel.port}/v1/gathers"$@"; }}
            api '' -d '{{"name": "slow", "leaf": "md5sum", "shards": 1, "open": true}}'
            api /slow/input -T data
            coterie gather wait slow --address {site.node.socket}
            api /slow/output""", tunnel)
    assert_sent_once(tunnel, is_paced=False)
