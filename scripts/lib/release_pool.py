#!/usr/bin/env python3
"""Has the programs of 0.7.0, the last release with leaf pools, write the `--data` of a pool for test_converted_job.py.

DIRECTORY/pool.tar.gz holds that directory as `crashed/` and, after an orderly stop, as `stopped/`. Its jobs:
  merged    has succeeded, with a merge
  files     has succeeded, and returned files
  mend      has failed in shard 1, which needs the variable MENDED
  halfway   has finished shard 0, and its other shards wait for MENDED. It has more leaves than the pool has leaf processes
Each shard of the last two prints MENDED, which the pool's leaves lack.
"""

import signal
import sys
import tarfile
from pathlib import Path

from cluster import Client, isolate, new_parser, program_directory, run_script, stop, until, workspace
from release_fixture import archived

ADDRESS: str = "127.0.0.1:7630"
REPORT: str = 'echo "$(cat) ${MENDED:-in the pool}"'


def submit_jobs(client: Client) -> None:
    def submit(name: str, *flags: str) -> None:
        client.run("scatter", "--detach", "--name", name, "--keep=3650d", "--lines=1", *flags, stdin="a\nb\nc\nd\n")

    submit("merged", "--leaf", "tr a-z A-Z", "--merge", "sort -r")
    submit("files", "--leaf", "cat >$COTERIE_OUT/$COTERIE_SHARD.txt")
    submit("mend", "--retries=0", "--leaf", f'[ $COTERIE_SHARD != 1 -o -n "$MENDED" ] && {REPORT}')
    for name, code in (("merged", 0), ("files", 0), ("mend", 7)):
        client.run("gather", "wait", name, code=code)
    submit("halfway", "--parallel=3", "--leaf", f'[ $COTERIE_SHARD = 0 -o -n "$MENDED" ] || sleep 600; {REPORT}')
    until("a shard is stored", lambda: any(shard["state"] == "done" for shard in client.json("gather", "shards", "halfway")["shards"]))


def record(programs: Path, target: Path) -> None:
    isolate()
    with workspace() as directory, tarfile.open(target / "pool.tar.gz", "w:gz") as archive:
        client: Client = Client(programs, directory, ADDRESS)
        client.run("keygen", "cluster.key")
        with client.running("root", "root", "--pool", ADDRESS, "--data", str(directory / "data")) as root:
            until("the pool answers", lambda: client.ask("gather", "list"))
            with client.running("leaf-0", "leaf", "--pool"), client.running("leaf-1", "leaf", "--pool"):
                submit_jobs(client)
                root.send_signal(signal.SIGSTOP)
                try:
                    archive.add(directory / "data", "crashed", filter=archived)
                finally:
                    root.send_signal(signal.SIGCONT)
                stop(root, signal.SIGTERM)
        archive.add(directory / "data", "stopped", filter=archived)


if __name__ == "__main__":
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("programs", type=program_directory, help="the directory with the programs of 0.7.0")
    parser.add_argument("directory", type=Path, help="where to write, such as testdata/releases/02bfb184")
    options = parser.parse_args()
    sys.exit(run_script(lambda: record(options.programs, options.directory)))
