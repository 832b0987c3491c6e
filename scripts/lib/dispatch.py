"""The names behind scripts/bench and scripts/check.

A target is a module whose `main()` reads `sys.argv` and returns the exit code or None, or a shell script in this directory.
"""

import importlib
import os
import sys
from pathlib import Path

from cluster import run_script

#: Name, target and summary.
COMMANDS = {
    "bench": {
        "basic": ("bench.basic", "durable puts beside etcd and beanstalkd, failover, start-up and idle memory (the default)"),
        "consensus": ("bench.consensus", "puts, reads, failover, overload and restarts, beside etcd"),
        "slow-disks": ("bench.slow_disks", "failover with slow syncs, beside etcd"),
        "recovery": ("bench.recovery", "how long nodes take to recover from damaged, full and wiped disks"),
        "footprint": ("bench.footprint", "whether memory, descriptors and disk level off over many jobs"),
        "killed": ("bench.killed", "how long the locks and jobs of killed processes stay taken"),
        "queues": ("bench.queues", "queues beside NATS JetStream, and workers beside xargs"),
        "jobs": ("bench.jobs", "scatter jobs beside xargs, GNU parallel and Ray"),
        "wide": ("bench.wide.main", "every feature through each interface, beside its peer, and ten hosts on shaped links"),
        "shards": ("bench.shards", "what a short shard costs, also with many shipped or set-up files"),
        "answers": ("bench.answers", "what the check of answers costs standing services, stream workers and stream leaves"),
        "engine": ("bench.engine", "the time of jobs on large hosts, on slow links and beside other users"),
        "chains": ("bench.chains", "what chains, reruns, kept jobs and edited projects cost"),
        "reruns": ("bench.reruns", "reruns of unchanged input, beside tiny input and Snakemake"),
        "latency": ("bench.latency", "small jobs, chains, Python calls and queue cycles with 1 ms links and 5 ms syncs"),
        "scale-out": ("bench.scale_out", "the efficiency of a scatter job on 1 to 12 hosts, beside xargs"),
        "workers": ("bench.workers", "what 10, 30 and 60 worker nodes cost the leader"),
        "limits": ("bench.limits", "what input near and far above each limit costs"),
        "growth": ("bench.growth", "what jobs cost on an old cluster and on hosts with 128 cores"),
        "python": ("bench.python", "the Python executor beside Dask, Ray and ProcessPoolExecutor"),
        "workloads": ("bench.workloads", "pods during agent restarts, singleton pods, and many pods"),
        "images": ("bench.images", "image transfer, unpacking and container starts, beside scp, umoci and podman"),
        "services": ("bench.services", "Services beside HAProxy"),
        "shop": ("bench.shop", "how long a leader's Service is down in a rollout"),
        "egress": ("bench.egress", "a pod's outgoing traffic, beside veth and pasta"),
        "ambassador": ("bench.ambassador", "the Redis ambassador with replicas that lag"),
    },
    "check": {
        "release": ("checks.release", "the deterministic checks that must pass on a release's last commit"),
        "soak": ("checks.soak", "the long and the random checks, once for each release"),
        "upgrade": ("checks.upgrade", "a rolling upgrade of a loaded cluster from the previous release"),
        "chaos": ("checks.chaos", "random faults under a queue"),
        "chaos-scatter": ("checks.chaos_scatter", "random faults under scatter jobs"),
        "grace": ("checks.chaos_grace", "a host that is cut off or paused keeps its running work"),
        "passing-faults": ("checks.passing", "a fault that passes ends no shard, Job pod or singleton"),
        "lasting-faults": ("checks.lasting", "a link, disk or clock that stays bad costs at most one node"),
        "streams": ("checks.streams", "long logs, lists and results reach slow readers whole, and do not hold up Raft"),
        "locks": ("checks.locks", "a lock never has two holders"),
        "differential": ("checks/differential.sh", "generated jobs give the output of a serial run, through every client"),
        "corpus": ("checks/corpus.sh", "ordinary jobs give the results that they gave in the previous release"),
        "python": ("checks.python_pools", "CPython's tests of pools, published programs, conda, and the oldest and newest Python, on the Python client"),
        "engine": ("engine_gates", "the limits on a job's bytes and pods, on large hosts and slow links"),
        "standing": ("checks.standing", "a standing service keeps answering during faults"),
        "problems": ("checks.problems", "twelve planted problems are listed with their causes, and a healthy application is not"),
        "ssh-hosts": ("checks.ssh_hosts", "the wheel and `up --hosts` on Debian 11, 12 and 13, and a worker under Slurm"),
        "windows": ("checks.windows", "everyday programs in a Python for Windows under wine, through ssh://"),
        "vm": ("vm.main", "the package on virtual machines"),
        "kubernetes": ("kubernetes", "Coterie and the patterns on a three-node Kubernetes"),
        "guestbook": ("checks.guestbook", "no request fails while an application and its hosts are updated"),
        "shop": ("checks.shop", "all six patterns under traffic, through rollouts, a Redis switchover and a stalled log server"),
        "images": ("checks.images", "four programs from Debian images, with root and rootless agents"),
        "servers": ("checks.servers", "nginx, PostgreSQL and a Redis failover"),
        "manifests": ("checks.manifests", "third-party manifests validate and run"),
        "api": ("checks/api.sh", "generated requests against /openapi.json"),
        "swift-client": ("checks/swift_client.sh", "a package that depends on Coterie by git URL"),
        "mutants": ("checks.mutants", "the simulator finds planted bugs"),
    },
}
DEFAULTS = {"bench": "basic"}


def usage(script: str) -> str:
    rows = "".join(f"  {name:15}{summary}\n" for name, (_, summary) in COMMANDS[script].items())
    return f"usage: scripts/{script} NAME [OPTION…]\n\n{rows}\nMost need root. Details: scripts/{script} NAME --help"


def main() -> int:
    script, *words = sys.argv[1:]
    if words[:1] in (["-h"], ["--help"]):
        print(usage(script))
        return 0
    name = words.pop(0) if words and not words[0].startswith("-") else DEFAULTS.get(script)
    if name not in COMMANDS[script]:
        print(f"scripts/{script}: {f'unknown name {name}' if name else 'a name is missing'}\n{usage(script)}", file=sys.stderr)
        return 2
    target = COMMANDS[script][name][0]
    if target.endswith(".sh"):
        path = Path(__file__).parent / target
        os.execv(path, [str(path), *words])
    sys.argv = [f"scripts/{script} {name}", *words]
    return run_script(importlib.import_module(target).main)


if __name__ == "__main__":
    sys.exit(main())
