"""Runs a shell script on a host through the user's own `ssh`, by the rules of docs/operations/ssh-relay.md."""

from __future__ import annotations

import contextlib
import io
import os
import random
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from .._errors import CoterieError
from . import _sockets
from ._ssh_address import SSHAddress
from ._watch import STEP_SECONDS

#: Begins each line of the script. Login scripts may print others.
_PREFIX = b"coterie-host "
#: The user's login shell parses this and may be csh or fish, so the script comes through standard input.
_COMMAND = "sh -c 'read -r script && eval \"$script\"'"
_GREETING = r"""say() { printf '\ncoterie-host %s\n' "$*"; }; say hello; """
_OPTIONS = ("-T", "-a", "-x", "-oRemoteCommand=none", "-oClearAllForwardings=yes")
_LINE_BYTES = 1 << 20
_BLOCK_BYTES = 256 << 10
_COMPLAINT_BYTES = 4096
_ATTEMPTS = 8
ANSWER_SECONDS = 30.0
#: Long enough for a person to answer ssh's prompts.
_PROMPT_SECONDS = 120.0
_MASTER_SECONDS = 10.0
_REFUSALS = ("Permission denied", "Too many authentication failures", "Host key verification failed")
_DROPS = ("_exchange_identification", "Connection closed by", "reset by")
#: ssh reports a closed connection for every failure of a jump host.
_OTHER_CAUSES = ("forwarding failed", "connect to host", "not resolve", "timed out")


@dataclass(frozen=True)
class _Settings:
    """What the user's configuration says about a host."""

    has_connect_timeout: bool
    has_proxy: bool
    #: Whether a master connection runs for the host or a jump host, and whether one may run for a `ProxyCommand`.
    has_master: bool
    has_control_path: bool

    @staticmethod
    def of(program: str, address: SSHAddress) -> _Settings:
        own = _configuration(program, address.words)
        hops = [_configuration(program, ["--", f"ssh://{hop}"]) for hop in own.get("proxyjump", "").split(",") if hop]
        paths = [each["controlpath"] for each in (own, *hops) if "controlpath" in each]
        has_proxy = "proxyjump" in own or "proxycommand" in own
        return _Settings(own.get("connecttimeout") != "none", has_proxy, any(map(_may_listen, paths)), bool(paths))


def _program() -> str:
    """On Windows, `shutil.which` would prefer a file of the current directory, and accept a batch file, which parses its arguments."""
    for folder in filter(None, os.get_exec_path()):
        if os.path.isfile(path := os.path.join(folder, "ssh.exe" if os.name == "nt" else "ssh")) and os.access(path, os.X_OK):
            return os.path.abspath(path)
    raise CoterieError("failed", "the program ssh is not on the PATH", "install an OpenSSH client on this machine")


def _configuration(program: str, host: list[str]) -> dict[str, str]:
    """Empty if ssh does not tell. The login then shows why."""
    try:
        done = subprocess.run([program, "-G", "-T", *host], stdin=subprocess.DEVNULL, capture_output=True, timeout=10, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return {}
    return {name: value for name, _, value in (line.partition(" ") for line in done.stdout.decode(errors="replace").splitlines())}


def _may_listen(path: str) -> bool:
    if not hasattr(socket, "AF_UNIX"):
        return os.path.exists(path)
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1)
        try:
            probe.connect(path)
        except OSError as error:
            return isinstance(error, TimeoutError | BlockingIOError)
    return True


@contextlib.contextmanager
def _guest_environment(program: str, options: list[str]) -> Iterator[dict[str, str] | None]:
    """ssh does not pass its options on to the ssh for a jump host, but looks for that in `PATH`. There it finds one that adds them."""
    with open(program, "rb") as file:
        is_wrapper = file.read(2) == b"#!"  # It may look for the real one in `PATH`, and would find ours again.
    if is_wrapper or os.name == "nt" or not sys.executable:
        yield None
        return
    # ssh starts the next one under its own name, so that name must have no directory.
    code = f"import os, sys; os.execv({program!r}, {['ssh', *options]!r} + sys.argv[1:])"
    with tempfile.TemporaryDirectory(prefix="coterie-ssh-") as directory:
        Path(directory, "ssh").write_text(f'#!/bin/sh\nexec {shlex.join([sys.executable, "-ISc", code])} "$@"\n', "utf-8")
        Path(directory, "ssh").chmod(0o700)
        yield {**os.environ, "PATH": os.pathsep.join([directory, *os.get_exec_path()])}


def _spawn(words: list[str], environment: dict[str, str] | None, errors: int) -> subprocess.Popen[bytes]:
    """ssh keeps the terminal for its prompts, but not Ctrl-C, after which a program still has to cancel its calls."""
    flags = getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0)
    if not flags:
        words = ["/bin/sh", "-c", 'trap "" INT; exec "$@"', "sh", "ssh" if environment else words[0], *words[1:]]
    pipe = subprocess.PIPE
    return subprocess.Popen(words, bufsize=0, stdin=pipe, stdout=pipe, stderr=errors, env=environment, creationflags=flags)


class Session:
    """One ssh process. `connection` stands for its input and output, because Windows cannot wait for a pipe."""

    def __init__(self, address: SSHAddress, words: list[str], environment: dict[str, str] | None, stop: threading.Event) -> None:
        self._address, self._stop, self._lock = address, stop, threading.Lock()
        #: What has arrived after the last line that was read.
        self.unread = bytearray()
        self.complaints = ""
        with contextlib.ExitStack() as cleanup:
            self._errors = cleanup.enter_context(tempfile.TemporaryFile())
            self.connection, self._far = map(cleanup.enter_context, _sockets.pair())
            self.connection.settimeout(STEP_SECONDS)
            self._process = _spawn(words, environment, self._errors.fileno())
            cleanup.callback(self.close)
            for copy in (self._copy_input, self._copy_output):
                threading.Thread(target=copy, name="coterie-ssh", daemon=True).start()
            cleanup.pop_all()

    def _copy_input(self) -> None:
        with contextlib.suppress(OSError), cast(io.FileIO, self._process.stdin) as pipe:
            while rest := memoryview(self._far.recv(_BLOCK_BYTES)):
                while rest:
                    rest = rest[pipe.write(rest) :]

    def _copy_output(self) -> None:
        with contextlib.suppress(OSError), cast(io.FileIO, self._process.stdout) as pipe:
            while data := pipe.read(_BLOCK_BYTES):
                self._far.sendall(data)
        with contextlib.suppress(OSError):
            self._far.shutdown(socket.SHUT_WR)

    def send(self, line: str) -> None:
        with contextlib.suppress(OSError):  # The next `line` tells why ssh has ended.
            self.connection.sendall(f"{line}\n".encode())

    def line(self, seconds: float = ANSWER_SECONDS) -> str:
        """The script's next line. Raises `notAllowed` for a refused login, and `unavailable` or `deadline` for other failures of ssh."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and not self._stop.is_set():
            while (end := self.unread.find(b"\n")) >= 0:
                line, self.unread = self.unread[:end], self.unread[end + 1 :]
                if line.startswith(_PREFIX):
                    return line[len(_PREFIX) :].decode(errors="replace")
            try:
                data = self.connection.recv(_BLOCK_BYTES)
            except TimeoutError:
                if self._process.poll() is None:
                    continue
                deadline = min(deadline, time.monotonic() + 1)  # A master may hold the pipe open.
                continue
            except OSError:
                break
            if not data:
                break
            self.unread = (self.unread + data)[-_LINE_BYTES:]
        if self._stop.is_set():
            raise CoterieError("interrupted", f"the login to {self._address.destination} was cancelled")
        if time.monotonic() >= deadline and self._process.poll() is None:
            raise CoterieError("deadline", f"no answer through ssh within {seconds:.0f} s", self._address.trial)
        raise self._failure()

    def _failure(self) -> CoterieError:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(5)
        self.close()
        lines = list(filter(None, map(str.strip, self.complaints.splitlines())))
        # These lines only repeat that a jump host has failed, and would hide its reason.
        telling = [line for line in lines if not line.endswith("UNKNOWN port 65535")] or lines
        code = "notAllowed" if self.complains_of(*_REFUSALS) else "unavailable"
        return CoterieError(code, " ".join(telling[-2:]) or f"ssh ended with status {self._process.returncode}", self._address.trial)

    def complains_of(self, *phrases: str) -> bool:
        return any(phrase in self.complaints for phrase in phrases)

    def close(self) -> None:
        with self._lock:
            if self._errors.closed:
                return
            _sockets.end(self.connection)
            _sockets.end(self._far)
            # Unlike a kill, this lets ssh restore the terminal after a prompt, and end its jump.
            for end in (self._process.terminate, self._process.kill):
                with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                    end()
                    self._process.wait(2)
            with self._errors:
                self._errors.seek(max(0, self._errors.seek(0, os.SEEK_END) - _COMPLAINT_BYTES))
                self.complaints = self._errors.read(_COMPLAINT_BYTES).decode(errors="replace")


def log_in(address: SSHAddress, script: str, stop: threading.Event) -> Session:
    """Starts a script of one line, whose function `say` prints a line for `Session.line`. Setting `stop` cancels the login."""
    program = _program()
    settings = _Settings.of(program, address)
    may_prompt = any(map(os.isatty, range(3))) or "SSH_ASKPASS" in os.environ
    # The timeout would keep running during the prompt of a jump host.
    has_timeout = not settings.has_connect_timeout and not (settings.has_proxy and may_prompt)
    timeout = [f"-oConnectTimeout={15 if settings.has_proxy else 10}"] * has_timeout
    uses_masters, attempts = os.name != "nt", 0
    while True:
        attempts += 1
        guest = ["-oControlMaster=no", "-oControlPersist=no", *["-oControlPath=none"] * (not uses_masters)]
        # A master whose connection is dead takes the request, and never answers it.
        awaits_master = uses_masters and settings.has_master
        with contextlib.ExitStack() as cleanup:
            try:
                environment = cleanup.enter_context(_guest_environment(program, guest)) if settings.has_proxy else None
                session = Session(address, [program, *_OPTIONS, *guest, *timeout, *address.words, _COMMAND], environment, stop)
            except (OSError, RuntimeError) as error:  # No thread can start while the interpreter exits.
                raise CoterieError("failed", f"cannot run {program}: {error}", address.trial) from None
            try:
                session.send(_GREETING + script)
                session.line(_MASTER_SECONDS if awaits_master else _PROMPT_SECONDS if may_prompt else ANSWER_SECONDS)
                return session
            except CoterieError as error:
                session.close()
                is_jump_silent = uses_masters and settings.has_control_path and session.complains_of("timed out during banner")
                # sshd drops logins beyond its `MaxStartups`.
                is_dropped = error.code == "unavailable" and session.complains_of(*_DROPS) and not session.complains_of(*_OTHER_CAUSES)
                if awaits_master and error.code == "deadline" or settings.has_proxy and is_jump_silent:
                    uses_masters = False
                elif not is_dropped or attempts >= _ATTEMPTS or stop.wait(random.uniform(0.1, 0.4) * attempts):
                    raise
