"""Importing this removes the modules and names that Windows lacks. Paths and files are still those of Linux."""

import importlib
import os
import signal
import subprocess
import sys
import sysconfig
from types import SimpleNamespace

_MISSING = {
    "os": "chown confstr fchmod fork getegid geteuid getgid getuid killpg pread register_at_fork sched_getaffinity setpgid setsid "
    "statvfs sysconf uname O_ACCMODE O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK WNOHANG",
    "select": "epoll poll",
    "signal": "alarm pthread_sigmask setitimer SIGALRM SIGCHLD SIGHUP SIGKILL SIGPIPE",
    "socket": "AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL SO_PEERCRED TCP_USER_TIMEOUT",
    "time": "clock_gettime tzset CLOCK_BOOTTIME",
}

# The standard library takes its POSIX branches while it is imported.
for module in "asyncio concurrent.futures.process ctypes multiprocessing.pool shutil urllib.request uuid".split():
    importlib.import_module(module)
sysconfig.get_config_vars()
vars(subprocess).update(os=SimpleNamespace(**vars(os)), signal=SimpleNamespace(**vars(signal)))
sys.platform = "win32"
for module, names in _MISSING.items():
    for name in names.split():
        delattr(importlib.import_module(module), name)
for module in ("fcntl", "grp", "pwd", "resource", "termios"):
    sys.modules[module] = None  # type: ignore[assignment]
