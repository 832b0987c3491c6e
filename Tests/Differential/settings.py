"""Adds the options that say where and how a job runs. With these values, none of them changes its result."""

from cases import Entry, Tree

#: Each of these is added to such a share of the jobs. The limits are never reached.
SHARE = 0.05
#: That for `propagate`, if shards can fail.
SHARE_WITH_FAILURES = 0.4
VALUES = {
    "hedge": ["auto", "off", 0.05], "shardTimeout": [600], "deadline": [900.5], "copies": [1, 2, 3], "keep": [3_600], "failFast": [True],
    "image": ["localhost/host:latest"], "on": [{"kubernetes.io/os": "linux"}], "cpus": [0.5, 1], "memory": [512 << 20], "gpus": [1, 2],
    "detach": [True], "propagate": [True],
}
TEMPLATE = {"spec": {"containers": [{"name": "leaf", "image": "localhost/host", "env": [{"name": "WHO", "value": "the template"}]}]}}


def add(rng, job):
    options = job.options
    can_fail = "retries" in options
    excluded = {"failFast", "propagate"} if "minSuccess" in options else set()
    # A copy or a stop would make the outcome of failing shards depend on timing.
    excluded |= {"hedge", "failFast"} if can_fail else set()
    for name, values in VALUES.items():
        if rng.random() < (SHARE_WITH_FAILURES if name == "propagate" and can_fail else SHARE) and name not in excluded:
            options.setdefault(name, rng.choice(values))
    if job.tree.is_shipped and rng.random() < 0.4:
        options["copyFiles"] = True
    if "setup" in options and rng.random() < 0.6:
        options["cacheSetup"] = True
    if job.can_print_more and rng.random() < 0.08:
        options["template"], job.leaf = TEMPLATE, f'echo "$WHO"; {job.leaf}'
    job.has_second_credential = rng.random() < 0.25


def add_checkpoint(rng, job):
    """The leaf saves nothing, so the option must not change its result. The manual refuses it beside three others."""
    if rng.random() < 2 * SHARE and not job.options.keys() & {"hedge", "here", "streamLeaf"}:
        job.options["checkpoint"] = "progress"


def run_here(job):
    """Only the second credential has an account."""
    job.options["here"], job.has_second_credential = True, True
    job.tree, job.leaf = Tree([Entry("note", b"not shipped\n")]), f"cat note; {job.leaf}"


def can_return_in_place(job):
    """The manual refuses three options. The step that writes the files would hide the leaf's exit code, and a failure within it."""
    return job.is_strict and job.has_exact_cuts and not job.options.keys() & {"here", "streamLeaf", "okExit", "retries"}


def can_cache(job):
    """The manual refuses shard numbers, and warns of cuts that all move. Git gives a submodule's files a new time in each run."""
    has_numbers = "COTERIE_SHARD" in job.leaf and job.sharder != "index"
    has_moving_cuts = job.sharder == "shards" and job.value > 1
    return not (has_numbers or has_moving_cuts or "here" in job.options or "submodule" in "".join(job.tree.git))
