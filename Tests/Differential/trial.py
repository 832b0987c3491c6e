"""Makes the case of a seed, runs it on the reference and on the cluster, and has it judged."""

import contextlib
import itertools
import json
import random
import signal
import tempfile
import time
import traceback
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path

import engine
import executor_cases
import faults
import generator
import inputs
import judge
import node_faults
import reference
import trees
from cases import Outcome
from clients import CommandLine, Manifest, Python, Swift, has_plain_lines
from cluster import ACCOUNT_KEY, SHARED, Refusal
from http_client import HTTP
from lib.cluster import Failure
from option_table import BY_NAME

CLIENTS = {"command line": CommandLine, "manifest": Manifest, "http": HTTP, "python": Python, "swift": Swift}
CASE_SECONDS = 400
#: Then another client is picked, because not every client can express a job for every plan.
DRAWS_FOR_A_CLIENT = 1_000


@dataclass
class Trial:
    seed: int
    #: The mode of --uploads.
    is_upload: bool = False
    client: str = ""
    description: str = ""
    ambiguity: judge.Ambiguity | None = None
    has_struck: bool = False
    is_skipped: bool = False
    problem: str | None = None
    seconds: float = 0
    #: The names of its jobs.
    names: list[str] = field(default_factory=list)
    #: The options that its client has given to Coterie.
    used: set[str] = field(default_factory=set)
    events: Counter = field(default_factory=Counter)
    most_shards: int = 0

    def __post_init__(self):
        self.rng = random.Random(self.seed)
        self.plan = generator.Plan("small", "node killed in upload") if self.is_upload else generator.plan(self.rng, self.seed)
        self.oddity, self.fault = self.plan.oddity, self.plan.fault

    def run(self, site, nodes=None):
        """`nodes` is needed for faults of the whole cluster."""
        def give_up(*_):
            raise Failure(f"no end within {CASE_SECONDS} s")

        begun = time.monotonic()
        signal.signal(signal.SIGALRM, give_up)
        signal.alarm(CASE_SECONDS)
        with tempfile.TemporaryDirectory(dir=site.directory / SHARED) as directory:
            Path(directory).chmod(0o755)
            try:
                self.compare(site, nodes, Path(directory))
            except Failure as error:
                self.problem = str(error)
            except Exception:
                self.problem = traceback.format_exc()
            finally:
                signal.alarm(0)
        for name in self.names:
            site.remove_job(name)
        self.seconds = time.monotonic() - begun
        return self

    def pick_client(self):
        excluded = {"executor"} if self.oddity or self.plan.shape != "small" or self.fault not in ("none", "killed node") else set()
        excluded |= {"manifest"} if "upload" in self.fault else set()
        return "python" if self.is_upload else generator.pick(self.rng, {k: v for k, v in generator.CLIENTS.items() if k not in excluded})

    def compare(self, site, nodes, directory):
        self.client = self.pick_client()
        if self.client == "executor":
            return self.compare_executors(site, nodes, directory)
        (gates := site.gates / str(self.seed)).mkdir()
        site, earlier_keys = replace(site, gates=gates), Counter()
        runs = self.draw(site, directory)
        self.is_skipped = self.client == "swift" and not site.swift_driver.exists()
        # All runs of a case choose the same way of submitting, which decides the modes of the files.
        manner = self.rng.random()
        for number, (job, project, expected) in enumerate([] if self.is_skipped else runs, 1):
            self.description += f"{job}\n"
            self.names.append(name := f"case-{self.seed}-{number}")
            fault = self.fault if number == len(runs) else "none"
            is_owners = not job.has_second_credential or site.is_like_ssh and job.options.get("here")
            own_site = site if is_owners else replace(site, key_name=ACCOUNT_KEY)
            client = CLIENTS[self.client](own_site, random.Random(manner), name, job, project)
            self.conclude(expected, self.submit(client, fault, nodes), job.options.get("unordered", False))
            events = engine.count(site, name, client.held, has_lost_leaves=fault in faults.CLUSTER_WIDE, seen=client.seen)
            if not self.oddity and (problem := judge.reuse_verdict(job, Counter(expected.keys), earlier_keys, events["cache hits"], fault == "none")):
                raise Failure(problem)
            earlier_keys |= Counter(expected.keys)
            self.used |= client.used
            self.events += events
            self.most_shards = max(self.most_shards, len(expected.results))

    def submit(self, client, fault, nodes):
        with contextlib.chdir(client.project):
            try:
                actual, self.has_struck = faults.BY_NAME[fault](client, nodes)
            except Refusal as refusal:
                actual = Outcome("refused", messages=[str(refusal)])
        actual.messages += client.messages
        return actual

    def draw(self, site, directory):
        """Returns the job, the project and the reference of each run. Draws until all runs suit the plan and the client."""
        folders = (directory / str(number) for number in itertools.count())
        for draws in itertools.count(1):
            if self.oddity or draws % DRAWS_FOR_A_CLIENT == 0:
                self.client = self.pick_client()
            jobs = generator.jobs(self.rng, self.plan)
            for job in jobs:
                # The seed keeps the results of other cases out of this one's cache.
                variables = {"GATES": str(site.gates)} if "$GATES" in job.leaf else {"CASE": str(self.seed)} if "cache" in job.options else {}
                job.options |= {"env": job.options.get("env", {}) | variables} if variables else {}
                job.options = {name: value for name, value in job.options.items() if name in BY_NAME.keys() - site.unknown_options}
            if jobs and all(map(self.suits_client, jobs)) and all(runs := [self.prepare(site, job, next(folders)) for job in jobs]):
                return runs

    def suits_client(self, job):
        client = CLIENTS[self.client]
        # The manual does not say where other records than plain lines end in bytes that are no text.
        if judge.is_cut_as_text(job, client.decompresses(job)) and not has_plain_lines(job) and job.input.format != "csv":
            return False
        return client.accepts(job) and (self.oddity != "discarded file" or client.names_discarded_files)

    def prepare(self, site, job, scratch):
        """Runs the reference. None if the job is ambiguous against the plan, or lacks the results that the plan is about."""
        scratch.mkdir()
        trees.write(job.tree, project := scratch / "project", site.environment)
        if reference.ships_dangling_link(job.tree, project, site.environment):
            return None
        decompresses = CLIENTS[self.client].decompresses(job)
        is_cut_as_text = judge.is_cut_as_text(job, decompresses) and has_plain_lines(job)
        expected = reference.run(replace(job, input=inputs.as_text(job.input)) if is_cut_as_text else job, project, scratch, site.environment)
        if judge.may_refuse_header(job, expected) and not job.has_exact_cuts:
            # The cuts decide whether the job must fail, and the manual leaves them open.
            return None
        self.ambiguity = judge.ambiguity(job, self.fault, decompresses, expected)
        # The judge accepts the messages of one ambiguity only.
        if self.fault == "full disk" and judge.ambiguity(job, "none", decompresses, expected):
            return None
        has_work = expected.results or self.fault not in generator.NODE_FAULTS and not self.oddity and self.plan.shape == "small"
        return (job, project, expected) if has_work and bool(self.ambiguity) == bool(self.oddity) else None

    def compare_executors(self, site, nodes, directory):
        plan = executor_cases.plan(self.rng, is_slow=self.fault != "none")
        self.description = json.dumps(plan) + "\n"
        expected = executor_cases.run(site, plan, directory, "processes")
        if expected.state != "succeeded":
            raise Failure(f"the process pool failed: {expected.messages}")

        def run():
            return executor_cases.run(site, plan, directory, "coterie")

        actual, self.has_struck = faults.while_running(site, nodes, node_faults.dead(self.rng.choice(nodes)), run) if nodes else (run(), False)
        self.conclude(reference.Reference(expected), actual, False)

    def conclude(self, expected, actual, is_unordered):
        if self.is_upload and not self.has_struck and actual.state == "succeeded":
            raise Failure("the upload ended before a node was killed")
        if problem := judge.verdict(expected, actual, self.ambiguity, is_unordered):
            raise Failure("\n".join([problem, *(f"said: {message[:300]}" for message in actual.messages[:5])]))
