"""The scenes of scripts/demo. It runs the tutorial's crawler with the coterie program, as a user would."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import REPOSITORY, TIMEOUT, Client, Failure, is_ready, new_parser, run_script, until

CRAWLER = "Examples/crawler/crawler.yaml"
NODES, PAGES = 3, 100
WORDS = {"even": 50, "odd": 50, "prime": 25}
CRAWL_SECONDS = 600
WIDTH = 100


def scene(title: str, explanation: str) -> None:
    print(f"\n\033[1m== {title}\033[0m" if sys.stdout.isatty() else f"\n== {title}")
    print(textwrap.fill(explanation, WIDTH, initial_indent="   ", subsequent_indent="   "))


class Demo:
    def __init__(self, programs: Path, home: Path) -> None:
        self.home = home
        self.data = home / "cluster"
        self.client = Client(programs, home)
        self.checks: list[tuple[str, bool]] = []

    def show(self, *words: str, stdin: str = "", lines: int | None = None) -> str:
        """Runs `coterie WORDS`, and prints the command with its output, or with the last `lines` of that."""
        print("\n   $ coterie " + shlex.join(words))
        output = self.client.run(*words, stdin=stdin, seconds=2 * TIMEOUT)
        print(textwrap.indent("".join(output.splitlines(keepends=True)[-(lines or 0):]), "     "), end="")
        return output

    def check(self, name: str, holds: bool) -> None:
        self.checks.append((name, holds))

    def wait(self, what: str, *words: str, test: Callable[[Any], object], seconds: float = TIMEOUT) -> Any:
        """Repeats a command until its document passes the test, and returns that document."""
        def probe() -> Any:
            time.sleep(0.4)
            document = self.client.ask(*words)
            return document if document and test(document) else None

        return until(what, probe, seconds)

    def start(self) -> None:
        scene("Three nodes form a cluster", "Each node is a process that stands in for a host. The nodes find each other by gossip: they keep "
              "pinging one another, and pass on what they hear. Then they elect a leader, which puts all changes into one order (Raft).")
        print(f"\n   $ coterie up --nodes {NODES} --detach")
        # The nodes outlive the command, so its output goes to files and not to a pipe.
        if self.client.start("up", "up", "--nodes", str(NODES), "--data", str(self.data), "--detach").wait(TIMEOUT):
            raise Failure(f"coterie up failed: {(self.home / 'up.log').read_text()}")
        self.show("members")
        members = self.client.json("members")["members"]
        self.check("three nodes are alive", [member["state"] for member in members] == ["alive"] * NODES)
        self.check("one of them leads", sum(member["role"] == "leader" for member in members) == 1)

    def crawl(self) -> Any:
        """Returns the scheduler's election."""
        scene("A web crawler starts", f"One file describes a site of {PAGES} pages, a crawler and a log server. The cluster runs them as pods: "
              "small groups of containers, which it spreads over the nodes.")
        (self.home / CRAWLER).parent.mkdir(parents=True)
        shutil.copy(REPOSITORY / CRAWLER, self.home / CRAWLER)
        self.show("apply", "-f", CRAWLER, "--wait", "--timeout", f"{TIMEOUT}s", lines=4)

        scene("Pattern 1: leader election", "Three schedulers run, but only the elected one decides which pages to fetch. Its token rises with "
              "each change of leader.")
        election = self.wait("a scheduler leads", "election", "show", "scheduler", test=lambda found: found["holder"])
        self.show("election", "show", "scheduler")

        scene("Pattern 2: work queue", "Each page to fetch is a job in the queue `fetch`. A fetcher reserves a job, and the job stays in the queue "
              "until that fetcher has finished it.")
        self.wait("the first pages are fetched", "queue", "list", test=lambda found: queue(found, "pages").get("ready", 0) > 6)
        self.show("queue", "list")
        self.show_composition("fetcher")

        scene("Pattern 3: ambassador", "The crawler's programs know nothing of the cluster. They connect to localhost, where a container in their "
              "own pod relays them to the queues. Here is what one of them sees:")
        answer = self.show("exec", "fetcher-0", "-c", "worker", "--", "env", "PYTHONPATH=/crawler", "python3", "-c",
                           'import beanstalk; print(beanstalk.Queues().jobs("pages"), "pages so far")')
        self.check("a program reached the queues on its localhost", int(answer.split()[0]) > 0)

        scene("Pattern 4: sidecar", "A fetcher only prints. A container beside it ships those lines to the log server, which shows them here:")
        until("the log server has lines", lambda: "fetched" in self.client.run("logs", "logs-0"))
        self.check("the sidecars shipped the fetchers' lines", "fetcher-" in self.show("logs", "logs-0", "--tail", "3"))

        scene("Pattern 5: adapter", "The scheduler writes its statistics as CSV. A container beside it rewrites them for Prometheus:")
        read = ("exec", "scheduler-0", "-c", "app", "--", "cat")
        until("the adapter has written", lambda: self.client.run(*read, "/metrics/crawl.csv"))
        self.show(*read, "/figures/crawl.csv")
        self.check("the adapter converted the statistics", "pages_fetched{" in self.show(*read, "/metrics/crawl.csv"))
        return election

    def show_composition(self, workload: str) -> None:
        pods: list[Any] = [pod for pod in self.client.json("get", "pods")["items"]
                           if {"kind": "WorkQueue", "name": workload} in pod["metadata"].get("ownerReferences", [])]
        names: str = ", ".join(pod["metadata"]["name"] for pod in pods)
        scene("A pattern is ordinary pods", f"The WorkQueue `{workload}` has become the pods {names}. `coterie expand` prints their manifests, "
              "and the console shows them. Each has these containers:")
        spec, status = pods[0]["spec"], pods[0]["status"]
        roles: dict[str, str] = {entry["name"]: entry["role"] for entry in status["initContainerStatuses"] + status["containerStatuses"]}
        print(f"\n     {'NAME':8}{'ROLE':9}COMMAND")
        for container in spec["initContainers"] + spec["containers"]:
            print(f"     {container['name']:8}{roles[container['name']]:9}{shlex.join(container['command'])}")
        self.check("the work queue is pods with a worker and two sidecars", roles == {"queue": "sidecar", "logs": "sidecar", "worker": "app"})

    def kill_node(self, election: Any) -> None:
        victim = self.client.json("get", "pod", election["holder"]["pod"])["spec"]["nodeName"]
        scene("A node dies", f"The leading scheduler runs on {victim}. To make it worse, that node gets to lead the cluster too. Then it is killed "
              "with all its pods, in the middle of the crawl.")
        if self.client.json("leader")["name"] != victim:
            self.show("transfer", victim)
        print(f"\n   $ kill -9 $(cat {victim}/lock)")
        os.kill(int((self.data / victim / "lock").read_text()), signal.SIGKILL)

        scene("The others carry on", "Gossip spreads the news, and the two remaining nodes elect a new leader. Another scheduler takes over, the "
              "dead fetcher's jobs return to the queue, and the lost pods start again elsewhere.")
        members = self.wait("gossip reports the death", "members", test=lambda found: any(
            member["name"] == victim and member["state"] == "dead" for member in found["members"]))["members"]
        self.wait("another node leads", "leader", test=lambda found: found["name"] != victim)
        self.show("members")
        self.check(f"only {victim} is dead, and another node leads", sum(member["state"] == "dead" for member in members) == 1)
        successor = self.wait("another scheduler leads", "election", "show", "scheduler",
                              test=lambda found: found["holder"] and found["token"] != election["token"])
        self.show("election", "show", "scheduler")
        self.check("another scheduler leads, with a larger token", successor["token"] > election["token"])
        print("\n   Waiting for the crawl to finish. One job will be buried (set aside), because the site has a broken link.")
        self.wait("the crawl ends", "queue", "list", seconds=CRAWL_SECONDS, test=lambda found: queue(found, "fetch").get("buried") and not any(
            queue(found, name).get(state) for name in ("fetch", "found") for state in ("ready", "reserved", "delayed")))
        self.show("queue", "list")

    def count_words(self) -> None:
        scene("Pattern 6: scatter-gather", "Each page says whether its number is even, odd or prime. The nodes search ten pages at a time, and "
              "one command merges their results. If no page was lost, there are 50 even numbers, 50 odd ones and 25 primes.")
        self.wait("fetcher-0 runs", "get", "pod", "fetcher-0", test=is_ready)
        pages = self.client.run("exec", "fetcher-0", "-c", "worker", "--", "python3", "/crawler/pages.py")
        counts = self.show("scatter", "--lines", "10", "--leaf", "grep -ow -e even -e odd -e prime", "--merge", "sort | uniq -c", stdin=pages)
        self.check(f"all {PAGES} pages were fetched", len(pages.splitlines()) == PAGES)
        self.check("the word counts are right", {word: int(count) for count, word in map(str.split, counts.splitlines())} == WORDS)


def queue(document: Any, name: str) -> dict[str, Any]:
    """A queue's entry in `queue list`; empty if it has none."""
    return next((entry for entry in document["tubes"] if entry["name"] == name), {})


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--keep", action="store_true")
    options = parser.parse_args()
    begun = time.monotonic()
    home = Path(tempfile.mkdtemp(prefix="coterie-demo-"))
    # Pods run as other users, and must reach their files below it.
    home.chmod(0o711)
    demo = Demo(options.binaries, home)
    try:
        demo.start()
        demo.kill_node(demo.crawl())
        demo.count_words()
    except (Failure, subprocess.SubprocessError) as error:
        demo.check(f"the demo ran to its end: {error} (`coterie doctor` tells whether pods can run here)", False)
    finally:
        if not options.keep:
            demo.client.attempt("down", "--data", str(demo.data))
    scene("What was checked", "docs/start/tutorial.md has these steps, to try by hand.")
    for name, holds in demo.checks:
        print(f"   {'ok  ' if holds else 'FAIL'} {name}")
    held = sum(holds for _, holds in demo.checks)
    print(f"\n   {held} of {len(demo.checks)} held, {time.monotonic() - begun:.0f} s")
    if options.keep:
        print(f"   The cluster still runs. Stop it with: HOME={home} {options.binaries}/coterie down")
    elif held == len(demo.checks):
        shutil.rmtree(home, ignore_errors=True)
    else:
        print(f"   The logs are in {home}")
    return 0 if held == len(demo.checks) else 1


if __name__ == "__main__":
    sys.exit(run_script(main))
