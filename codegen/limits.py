"""The limits of size, nesting and count that a user can reach. After a change, run `python3 -m codegen`.

Each row becomes a case of Swift's `Limit` and a row of docs/reference/limits.md, and needs a case in scripts/lib/limit_cases.py.
Decoders and replicated state use many of them, so changing one may need a feature level (docs/internals/development.md).
"""

from dataclasses import dataclass

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30


@dataclass(frozen=True)
class Limit:
    name: str
    #: The largest value that is accepted.
    maximum: int
    #: What is limited. A refusal begins with these words.
    subject: str
    #: What to do instead.
    hint: str = ""
    #: Only for the page.
    note: str = ""
    #: Whether the Python client checks it too.
    in_python: bool = False

    @property
    def is_size(self) -> bool:
        return self.name.endswith("Bytes")

    @property
    def figure(self) -> str:
        """The maximum as the page and the refusals show it."""
        if not self.is_size:
            return f"{self.maximum:,}"
        for unit, name in ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")):
            if self.maximum % unit == 0:
                return f"{self.maximum // unit:,} {name}"
        return f"{self.maximum:,} bytes"


SPLIT, AS_FILE = "split the work into several jobs", "ship it as a file"

SECTIONS: dict[str, list[Limit]] = {
    "Everywhere": [
        Limit("nameBytes", 200, "length of a name", note="of a pod, container, node, queue or other object, and a deduplication key"),
        Limit("textBytes", 128 * KIB, "size of a command, argument or other text", "put it into a file", "Linux passes one byte less to a program"),
        Limit("variables", 1_024, "variables of a job or container", "pass the values in a file", "a workload's containers need one for Coterie"),
        Limit("requestBytes", 4 * MIB, "size of one change to the cluster", "send less at once", "encoded, such as a batch of queue jobs"),
        Limit("queryBytes", 4 * KIB, "length of the names and filters in a query"),
        Limit("options", 2_000, "options and arguments on a command line", note="not counting the values of lists, such as `--env` or `--files`"),
    ],
    "Scatter jobs": [
        Limit("shards", 1_000_000, "shards of a job", SPLIT, in_python=True),
        Limit("leaves", 1_000, "leaves of a job"),
        Limit("jobVariableBytes", 95 * KIB, "size of a job's variable", AS_FILE),
        Limit("jobBytes", 512 * KIB, "size of a job's commands and variables together", "ship them as files", "a sealed value counts a third more"),
        Limit("sources", 64, "earlier jobs in one option of a job", note="`each`, `after` or `fileFrom`", in_python=True),
        Limit("headerBytes", MIB, "size of the input's header"),
        Limit("windowBytes", 128 * MIB, "zstd window or xz dictionary"),
        Limit("streamShardBytes", 64 * MIB, "size of a stream leaf's shard or answer", note="with `--frames`, of each piece of an answer"),
        Limit("resultBytes", 32 * GIB, "size of a shard's result", note="it passes through its leaf's scratch directory, and its root's if the store is full"),
        Limit("checkpointBytes", 32 * GIB, "size of a checkpoint"),
        Limit("loginVariables", 2_048, "variables of an ssh login", note="with `--login-env` or `--like-ssh`"),
        Limit("loginBytes", 512 * KIB, "size of an ssh login's variables together"),
    ],
    "Files and sample sheets": [
        Limit("shippedFiles", 1_000_000, "files that a job ships", in_python=True),
        Limit("folderDepth", 200, "levels of folders that a job ships"),
        Limit("archiveDepth", 256, "names in a path that is unpacked", note="in returned files, and with `cp`"),
        Limit("sharedPathBytes", KIB, "length of a shared directory's path", note="with `--here`"),
        Limit("bracePatterns", 1_024, "patterns that braces make", "use * instead"),
        Limit("sheetBytes", 64 * MIB, "size of a sample sheet"),
        Limit("rowBytes", 100 * KIB, "size of a sample sheet's row", note="with the names of its columns"),
        Limit("columns", 1_000, "columns of a sample sheet"),
    ],
    "Manifests": [
        Limit("manifestBytes", 4 * MIB, "size of a manifest file"),
        Limit("manifestDepth", 50, "levels of nesting in a manifest"),
        Limit("manifestValues", 100_000, "values in a manifest file", note="keys count too, and an alias counts as what it stands for"),
        Limit("manifestItems", 2_000, "items of a list in a manifest"),
        Limit("manifestAliases", 1_000, "aliases in a manifest file"),
        Limit("manifestTextBytes", 8 * MIB, "text of a manifest file, with its aliases expanded"),
        Limit("configBytes", MIB, "size of a ConfigMap's or Secret's values", note="also of a ScatterGather's `input` and `files` together"),
        Limit("files", 1_024, "keys of a ConfigMap or Secret, or files of a volume", "split it, or pack the files into an archive"),
        Limit("secretVariableBytes", 98_263, "size of a Secret's value in a variable", "mount it as a file"),
        Limit("replicas", 1_000, "pods of a workload"),
        Limit("scheduleBytes", 256, "length of a CronJob's schedule"),
        Limit("workQueues", 32, "queues of a WorkQueue"),
    ],
    "Pods": [
        Limit("podBytes", MIB, "size of a pod", "put large files into an image or a volume claim", "encoded, with its ConfigMaps and Secrets"),
        Limit("expansionBytes", 2 * MIB, "size of a pod's expanded variables, arguments and downwardAPI files"),
        Limit("containers", 64, "containers of a pod", note="with its init containers"),
        Limit("volumes", 64, "volumes of a pod"),
        Limit("mounts", 256, "mounts of a container"),
        Limit("ports", 64, "ports of a container or Service"),
        Limit("arguments", 1_024, "words in a container's command or args", "put them into a file"),
        Limit("execArguments", 4_096, "words in the command of exec", "pass them to xargs on standard input"),
        Limit("labels", 256, "labels, annotations or node tags in one map"),
        Limit("listEntries", 256, "host aliases, pull secrets, probe headers or affinity rules in one list"),
        Limit("capabilities", 64, "capabilities in one list"),
        Limit("groups", 31, "supplemental groups of a pod"),
        Limit("listeners", 16, "listeners of a pod"),
        Limit("keyBytes", KIB, "length of a key", note="of a label, tag, selector or job's variable, and an image's name in the store"),
        Limit("pathBytes", 4 * KIB, "length of a path or other field of a pod", note="such as an image or a probe's header"),
    ],
    "Queues and locks": [
        Limit("queueJobBytes", 4 * MIB - 4 * KIB, "size of a queue job", "queue a reference to the data", "if the queue's `job-size` allows it; 65,535 bytes by default"),
        Limit("queueResultBytes", MIB, "size of a queue job's result"),
        Limit("putJobs", 16_384, "jobs in one put", "put them in several batches"),
        Limit("batchJobs", 1_024, "jobs in one reserve or HTTP request", "send them in several batches", in_python=True),
        Limit("watchedQueues", 4_096, "queues that a worker watches"),
        Limit("lockNameBytes", 512, "length of the name of a lock or its holder", note="`elect` takes names of 200 bytes, and the HTTP API adds a prefix to the holder"),
        Limit("lockInfo", 16, "pairs of information about a lock's holder"),
        Limit("lockInfoBytes", KIB, "length of a key or value in a lock holder's information"),
    ],
    "HTTP and standing services": [
        Limit("jsonBytes", 8 * MIB, "size of a JSON body"),
        Limit("jsonDepth", 128, "levels of nesting in JSON"),
        Limit("listItems", 64, "items of a job's option over HTTP", note="such as the axes of `grid`; 256 for `okExit`", in_python=True),
        Limit("appendBytes", 64 * MIB, "size of the shards in one request"),
        Limit("serviceRequestBytes", MIB, "size of a request to a standing service"),
        Limit("serviceShardBytes", 8 * MIB, "size of one shard's answer in a service"),
        Limit("serviceAnswerBytes", 64 * MIB, "size of all shards' answers in a service"),
        Limit("serviceShards", 10_000, "shards of a standing service"),
    ],
    "A cluster": [
        Limit("runningJobs", 1_000, "running scatter jobs"),
        Limit("keptJobs", 20_000, "scatter jobs in all", note="[old ones make room](../operations/job-storage.md#how-many-jobs-stay)"),
        Limit("pods", 10_000, "pods"),
        Limit("allPodsBytes", 64 * MIB, "size of all pods together", note="and as much for the templates of all workloads"),
        Limit("nodePods", 250, "pods on a node", note="one credential's jobs get 225 with further leaves, and 240 with further jobs"),
        Limit("workloads", 1_000, "workloads"),
        Limit("objects", 10_000, "objects of one kind", note="Services, volume claims, images, and ConfigMaps with Secrets"),
        Limit("allConfigBytes", 64 * MIB, "size of all ConfigMaps and Secrets together"),
        Limit("queues", 100_000, "queues"),
        Limit("locks", 65_536, "locks and elections that are held"),
        Limit("credentials", 10_000, "credentials"),
        Limit("permissions", 64, "permissions of a credential"),
        Limit("tags", 32, "tags of a node"),
        Limit("tagBytes", 256, "length of a node's tag, with its value"),
    ],
}  # fmt: skip

LIMITS: dict[str, Limit] = {limit.name: limit for section in SECTIONS.values() for limit in section}
