"""Starting a cluster, and jobs on three hosts of an ordinary account, beside plain ssh. The links are not limited."""

import functools
from collections.abc import Iterator

from bench.jobs_hosts import SSH
from bench.wide.case import Case, Peer
from bench.wide.desk import Desk
from bench.wide.inputs import copy_project
from ssh_lab import install_programs, lab

HOSTS = ["lab1", "lab2", "lab3"]
UP = f"coterie up --detach --no-autostart --hosts {','.join(HOSTS)}"


def everywhere(line: str) -> str:
    return f"for host in {' '.join(HOSTS)}; do {{ {line}; }} & jobs+=($!); done; for job in ${{jobs[@]}}; do wait $job; done; jobs=()"


def cases(desk: Desk) -> Iterator[Case]:
    desk.without_cluster()
    if desk.is_small:
        yield Case("up.local", "up and down, three nodes", "coterie up --detach >&2; coterie down >&2",
                   [Peer("Redis", "redis-server --port 0 --unixsocket redis --save '' >&2 & until redis-cli -s redis shutdown && [ ! -e redis ]; do :; done; wait")])
    if all(pattern.startswith("up.") for pattern in desk.options.only):
        return
    # The sshd of each host serves both sides, so they share a meter.
    with desk.ours.counting():
        home, (client, *_) = desk.cleanup.enter_context(lab(dict.fromkeys(["desk", *HOSTS])))
    install_programs(desk.programs, home)
    # Its greeting would end up in the output of ssh.
    (home / "ada/.bashrc").unlink()
    desk.cleanup.callback(client.attempt, "coterie down --delete-data")

    def run(line: str) -> str:
        with desk.ours.counting():
            return client.run(f"set -e; {line}")

    def case(name: str, what: str, ours: str, peer: str, theirs: str, *, is_once: bool = False) -> Case:
        return Case(f"ssh.{name}", what, functools.partial(run, ours), [Peer(peer, functools.partial(run, theirs), shares_meter=True)],
                    is_once=is_once, warms_up=not is_once)

    if desk.is_small:
        login = everywhere("ssh $host true")
        yield case("up", "the first up --hosts", f"{UP} >&2", "scp of one program", everywhere("scp -q /home/bin/coterie $host:/tmp"), is_once=True)
        run(UP)
        yield case("up-again", "up while it runs", f"{UP} >&2", "ssh true", login, is_once=True)
        yield case("restart", "down and up", f"coterie down >&2; {UP} >&2", "ssh true, twice", f"{login}; {login}", is_once=True)
    run(everywhere(f"{SSH} -MNf $host &>/dev/null"))
    copy_project(home / "ada/project", is_small=desk.is_small)
    count, files = desk.pick(6, 600), desk.pick("60 files", "1,400 files")
    xargs = f"{SSH} $host 'seq {count // 3} | xargs -P2 -n1 bash -c \"echo 1\"'"
    for name, flag in [("sandbox", ""), ("like", "--like-ssh")]:
        run(f"{UP} {flag}")
        desk.ours.calibrate()
        mode, job = flag or "rootless sandbox", f"coterie scatter --index {count} --leaf 'echo 1'"
        yield case(f"{name}-shards", f"{count} shards, {mode}", job, "ssh xargs", everywhere(xargs))
        yield case(f"{name}-here", f"{count} shards in a shared folder, {mode}", f"cd project; {job} --here", "ssh xargs", everywhere(xargs))
        yield case(f"{name}-workdir", f"{count} shards with {files}, again, {mode}", f"{job} --workdir project",
                   "rsync and ssh xargs", everywhere(f"rsync -ae '{SSH}' project $host:/tmp; {xargs}"))
    if desk.is_small:
        yield case("sleeps", "six shards of 0.2 s", "coterie scatter --index 6 --leaf 'sleep 0.2'", "ssh", everywhere(f"{SSH} $host 'sleep 0.2 & sleep 0.2; wait'"))
