"""Checks with real processes that a lock never has two holders.

Three hosts (network namespaces) each run `coterie elect`. Each trial injects one fault and then heals it. The kernel is
the judge: every command ignores SIGTERM and holds a file lock until its last process is dead.
"""

import argparse
import collections
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from release_cluster import REPOSITORY, TIMEOUT, Failure, program_directory, require_root, stop, until, workspace

HOSTS = ("h1", "h2", "h3")
TTL = 3
FAULTS = ("resign", "freeze-holder", "cut-holder", "resign-and-cut", "freeze-leader", "cut-leader")
WITNESS = """
trap '' TERM; exec 9>lock; flock -n 9 && state=alone || state=overlap
setsid sleep 1000 &
echo $state $COTERIE_FENCING_TOKEN $HOSTNAME >> starts; wait
"""


class Trials:
    def __init__(self, programs: Path, directory: Path) -> None:
        self.coterie = str(programs / "coterie")
        self.directory = directory
        self.hosts: dict[str, Any] = {}
        self.key = ""
        (directory / "starts").touch()

    def tell(self, verb: str, *words: str) -> str:
        done = subprocess.run(
            [REPOSITORY / "scripts/hosts", verb, "--dir", self.directory / "hosts", *words],
            capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )
        if done.returncode != 0:
            raise Failure(f"scripts/hosts {verb} {' '.join(words)}: {done.stderr}")
        return done.stdout

    def up(self) -> None:
        lines = [json.loads(line) for line in self.tell("up", str(len(HOSTS)), "--binary", self.coterie).splitlines()]
        self.hosts = {line["host"]: line for line in lines if "host" in line}
        self.key = lines[-1]["key"]

    def ask(self, *words: str) -> Any:
        """The command's document; None if it failed, as it may while the cluster recovers."""
        sockets = ",".join(host["socket"] for host in self.hosts.values())
        done = subprocess.run(
            [self.coterie, "--json", "--address", sockets, *words],
            capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )
        return json.loads(done.stdout) if done.returncode == 0 else None

    def candidate(self, name: str) -> subprocess.Popen[bytes]:
        """The last host's candidate can move to other nodes. The others depend on their own agent, as pods do."""
        everyone = ",".join(host["address"] for host in self.hosts.values())
        address = ["--key", self.key, "--address", everyone] if name == HOSTS[-1] else ["--address", self.hosts[name]["socket"]]
        with open(self.directory / f"elect-{name}.log", "wb") as log:
            return subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{self.hosts[name]['namespace']}", self.coterie, *address,
                 "elect", "lock", "--ttl", f"{TTL}s", "--grace", "100ms", "--", WITNESS],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory,
                env={"PATH": os.environ["PATH"], "HOSTNAME": name},
            )

    def starts(self) -> list[list[str]]:
        """The state, token and host of each start of the command."""
        return [line.split() for line in (self.directory / "starts").read_text().splitlines()]

    def holder(self) -> str | None:
        """The host whose command runs with the current token."""
        election, starts = self.ask("election", "show", "lock"), self.starts()
        if not election or not election["holder"] or "revoked" in election["holder"] or not starts:
            return None
        return starts[-1][2] if int(starts[-1][1]) == election["token"] else None

    def run(self, fault: str, pause: float) -> bool:
        """Returns whether the lock passed on."""
        target = until("a command holds the lock", self.holder)
        if fault.endswith("leader"):
            target = until("a leader", lambda: ((self.ask("status") or {}).get("leader") or {}).get("name"))
        # Faults meet renewals at different moments.
        time.sleep(pause)
        before = self.starts()[-1][1]
        if fault.startswith("resign"):
            self.ask("election", "resign", "lock", "--timeout", "300ms" if "cut" in fault else "10s")
        if "cut" in fault:
            self.tell("cut", target)
        if "freeze" in fault:
            self.tell("stop", target)
        # A holder that reaches a healthy node keeps the lock, so a handover need not come.
        deadline = time.monotonic() + 2 * TTL
        while self.starts()[-1][1] == before and time.monotonic() < deadline:
            time.sleep(0.05)
        if "cut" in fault:
            self.tell("heal")
        if "freeze" in fault:
            self.tell("cont", target)
        until("a command holds the lock again", self.holder)
        return self.starts()[-1][1] != before


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/lock-trials", description=__doc__)
    parser.add_argument("--trials", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--binaries", type=program_directory, metavar="DIR",
                        default=os.environ.get("COTERIE_BINARIES", str(REPOSITORY / ".build/release")))
    options = parser.parse_args()
    require_root()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    generator = random.Random(options.seed)
    handovers: collections.Counter[str] = collections.Counter()
    with workspace("/var/tmp") as directory, contextlib.ExitStack() as cleanup:
        trials = Trials(options.binaries, directory)
        trials.up()
        cleanup.callback(trials.tell, "down")
        for name in HOSTS:
            cleanup.callback(stop, trials.candidate(name), signal.SIGTERM)
        for number in range(options.trials):
            fault = FAULTS[number % len(FAULTS)]
            passed_on = trials.run(fault, generator.uniform(0, TTL / 3))
            handovers[fault] += passed_on
            print(f"trial {number + 1}: {fault}: the lock {'passed on' if passed_on else 'was kept'}", file=sys.stderr)
        starts = trials.starts()
        overlaps = sum(start[0] != "alone" for start in starts)
        tokens = [int(start[1]) for start in starts]
        print(json.dumps({"trials": options.trials, "starts": len(starts), "handovers": handovers, "overlaps": overlaps}))
        if overlaps or tokens != sorted(tokens):
            raise Failure(f"{overlaps} commands began beside another one, or tokens decreased: {starts}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Failure, subprocess.SubprocessError) as error:
        sys.exit(f"FAILED: {error}")
