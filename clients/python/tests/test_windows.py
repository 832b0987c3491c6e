"""The client in a Python without the modules and names that Windows lacks. Its paths and files are still those of Linux."""

from pathlib import Path

from clusters import LocalCluster

import coterie

LIKE_WINDOWS = """
import importlib, sys

# The standard library takes its POSIX branches while it is imported.
import asyncio, concurrent.futures.process, multiprocessing.pool, shutil, subprocess, sysconfig, urllib.request, uuid
sysconfig.get_config_vars()
sys.platform = "win32"

MISSING = {
    "os": "chown confstr fchmod fork getegid geteuid getgid getuid killpg pread register_at_fork sched_getaffinity setpgid setsid "
    "statvfs sysconf uname O_ACCMODE O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK WNOHANG",
    "select": "epoll poll",
    "signal": "alarm pthread_sigmask setitimer SIGALRM SIGCHLD SIGHUP SIGKILL SIGPIPE",
    "socket": "AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL SO_PEERCRED TCP_USER_TIMEOUT",
    "time": "clock_gettime tzset CLOCK_BOOTTIME",
}
for module, names in MISSING.items():
    for name in names.split():
        delattr(importlib.import_module(module), name)
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))

import coterie
"""


def test_jobs_calls_queues_and_locks_work(local: LocalCluster, cluster: coterie.Cluster, tmp_path: Path) -> None:
    program = f"""
cluster = coterie.connect({cluster.url!r}, token={local.token("operator")!r})
print(cluster.submit("echo $1", args=["job"]).result().strip())
with coterie.Executor(1, cluster=cluster) as pool:
    print(*pool.map(lambda n: n * n, [2, 3]))
with cluster.lock("windows", timeout=60):
    cluster.queue("windows").put("item")
with cluster.queue("windows").reserve(60) as item:
    print(item.text)
"""
    assert local.script(tmp_path, LIKE_WINDOWS + program) == "job\n4 9\nitem\n"


def test_an_unknown_cluster_is_reported(local: LocalCluster, tmp_path: Path) -> None:
    program = """
try:
    coterie.connect("elsewhere")
except coterie.CoterieError as error:
    print(error.code)
"""
    assert local.script(tmp_path, LIKE_WINDOWS + program) == "noCluster\n"
