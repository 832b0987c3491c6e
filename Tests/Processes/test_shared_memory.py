"""A shard's /dev/shm."""

SHARE = """
import sys
from multiprocessing.shared_memory import SharedMemory
memory = SharedMemory(create=True, size=100 << 20)
for at in range(0, memory.size, 4096):
    memory.buf[at] = 1
memory.unlink()
print("shared")
"""


def test_a_shard_shares_as_much_memory_as_it_has(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        for limit in ([], ["--memory=200Mi"]):
            assert client.run("scatter", "--index=1", "--retries=0", *limit, f"--env=SHARE={SHARE}", "--leaf", 'python3 -c "$SHARE"') == "shared\n"
        assert client.run("scatter", "--index=1", "--memory=200Mi", "--leaf", "df -m --output=size /dev/shm").split()[1] == "200"


def test_a_failed_attempt_leaves_its_memory_to_the_next(new_cluster):
    leaf = "[ $COTERIE_ATTEMPT = 2 ] || exec head -c 1G /dev/zero >/dev/shm/full; ls /dev/shm"
    with new_cluster(1) as cluster:
        assert cluster.client().run("scatter", "--index=1", "--parallel=1", "--memory=100Mi", "--setup", "touch /dev/shm/kept",
                                    "--leaf", leaf) == "kept\n"
