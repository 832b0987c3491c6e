"""What the work of a credential without `admin` gets of a host: on a node that runs as a person, nothing of that person's."""

import json
import shlex
import socket
import subprocess

import pytest
from cluster import Client, until
from ssh_desk import job, machines, python

UP = "coterie up --detach --name coterie --no-autostart --cores 4 "
#: Prints what it can reach of the owner's, with "-" for each miss.
LOOK = """for file in /home/ada/.aws /home/private/notes /home/ada/study/data; do cat $file 2>/dev/null || echo -; done
python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect("/home/ada/master"); print("socket")' 2>/dev/null || echo -"""
EVERYTHING, NOTHING, NAMED = "aws\nnotes\ndata\nsocket\n", "-\n-\n-\n-\n", "-\n-\ndata\n-\n"
ADVICE = "--shared-dir DIR"
CALL = "import coterie; coterie.Executor(1, cluster=coterie.connect(token=open('runner.key').read())).submit(open, '/home/ada/.aws').result()"
#: An address that this test makes up, in a network without an outside route.
LINK_LOCAL = "169.254.77.7"


def furnish(host):
    host.run("install -d -o ada -m 700 /home/private", "root")
    host.run("echo aws >.aws; echo notes >/home/private/notes; mkdir study; echo data >study/data")
    host.run("setsid socat UNIX-LISTEN:master,fork /dev/null </dev/null &>/dev/null & until [ -S master ]; do sleep 0.1; done")


def login(desk, name, rights):
    """Returns the start of a command line of that credential."""
    desk.run(f"coterie credential create {rights} --file {name}.key")
    return f"export COTERIE_KEY_FILE=~/{name}.key; "


def pod(script, container=(), **fields):
    return {"terminationGracePeriodSeconds": 0, **fields,
            "containers": [{"name": "main", "image": "localhost/host", "command": ["sh", "-c", script], **dict(container)}]}


def manifest(kind, name, spec, **metadata):
    version = {"Pod": "v1", "Deployment": "apps/v1"}.get(kind, "batch/v1")
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def apply(document):
    return f"coterie apply -f - <<<{shlex.quote(json.dumps(document))}"


def outcome(desk, who, name, spec, **metadata):
    """Runs a pod to its end. Returns its log, or its status as text if it has failed."""
    desk.run(who + apply(manifest("Pod", name, {**spec, "restartPolicy": "Never"}, **metadata)))
    status = until(f"{name} has ended", lambda: (s := desk.json(f"coterie get pod {name}")["status"])["phase"] in ("Succeeded", "Failed") and s)
    return desk.run(f"coterie logs {name}") if status["phase"] == "Succeeded" else json.dumps(status)


def test_the_owners_folders_among_the_systems_stay_hidden(programs):
    files = ["/opt/tools/file", "/opt/tools/a/ada/file", "/opt/ada/file", "/opt/ada/public/file", "/etc/team/file"]
    look = job(f"for file in {' '.join(files)}; do cat $file 2>/dev/null || echo -; done")
    with machines(programs, "lab1") as (desk, host):
        host.run("mount -t tmpfs -o mode=755 tmpfs /opt; " + "".join(f"install -Dm644 <(echo x) {file}; " for file in files)
                 + "chown -R ada /opt/ada /opt/tools/a/ada; chgrp ada /etc/team; chmod 750 /etc/team", "root")
        desk.run(UP + "--hosts lab1")
        runner = login(desk, "runner", "--role runner")
        assert desk.run(look).split() == list("xxxxx")
        assert desk.run(runner + look).split() == list("x----")
        desk.run(runner + job("cat /opt/ada/file"), code=1, says=[ADVICE])
        desk.run("coterie down; " + UP + "--shared-dir /opt/ada/public --shared-dir /opt/tools")
        assert desk.run(runner + look).split() == list("xx-x-")


def test_a_guest_gets_the_programs_of_a_usr_local_that_the_owner_has_taken_over(programs):
    files = [f"/usr/local/{folder}/file" for folder in ("lib/tool", "lib/closed", "project")]
    with machines(programs, "lab1") as (desk, host):
        host.run("mount -t tmpfs -o mode=755 tmpfs /usr/local", "root")
        host.run("".join(f"install -Dm644 <(echo x) {file}; " for file in files) + "install -D <(echo '#!/bin/sh'; echo echo newer) /usr/local/bin/tac; "
                 "chown -R ada /usr/local; chmod 700 /usr/local/lib/closed", "root")
        desk.run(UP + "--hosts lab1")
        runner = login(desk, "runner", "--role runner")
        look = job(f"tac </dev/null; for file in {' '.join(files)}; do cat $file 2>/dev/null || echo -; done")
        assert desk.run(look).split() == ["newer", "x", "x", "x"]
        assert desk.run(runner + look).split() == ["newer", "x", "-", "-"]


def test_a_runner_gets_only_the_folders_that_the_owner_names(programs):
    with machines(programs, "lab1") as (desk, host):
        furnish(host)
        desk.run(UP + "--hosts lab1")
        runner, bound = login(desk, "runner", "--role runner"), login(desk, "bound", "--role runner --account ada")
        assert desk.run(job(LOOK)) == desk.run(job(LOOK, "--here")) == EVERYTHING
        assert desk.run(runner + job(LOOK, "--merge " + shlex.quote("cat; " + LOOK))) == NOTHING * 2
        assert desk.run(runner + job("echo $(ls /var/tmp/.. /etc/passwd) | grep -c passwd; id -un; echo x | awk 1")) == "1\nada\nx\n"
        desk.run(runner + job("cat /home/ada/study/data"), code=1, says=[ADVICE])
        desk.run(runner + job("cat /home/ada/study/data | wc -c"), code=1, says=[ADVICE])
        desk.run(runner + job("cat /home/ada/study/data | wc -c", "--no-strict"), says=[ADVICE])
        desk.run(runner + job("/home/ada/bin/tool"), code=1, says=[ADVICE])
        desk.run(python(CALL), code=1, says=[ADVICE])
        for directory in ("~", "/tmp", "~/study"):
            desk.run(bound + job(LOOK, "--here " + directory), code=1, says=[ADVICE])

        host.run("ln -s ada/study /home/link", "root")
        desk.run("coterie down; " + UP + "--shared-dir /home/link")
        assert desk.run(runner + job(LOOK + "; cat /home/link/data; touch /home/link/new || echo read-only")) == NAMED + "data\nread-only\n"
        assert desk.run(bound + "cd study; " + job(LOOK + "; echo $HOME >new", "--here") + "; cat new") == NAMED + "/tmp\n"
        assert desk.run(job(LOOK, "--here")) == EVERYTHING

        # A folder that holds the home does not name it.
        desk.run("coterie down; " + UP + "--shared-dir /home")
        assert desk.run(runner + job(LOOK)) == desk.run(bound + job(LOOK, "--here /home/private")) == "-\nnotes\n-\n-\n"


def test_pods_and_their_jobs_count_as_those_of_whoever_applied_them(programs):
    with machines(programs, "lab1") as (desk, host):
        furnish(host)
        desk.run(UP + "--hosts lab1 --shared-dir /home/ada/study")
        operator = login(desk, "operator", "--role operator")
        submits = {"annotations": {"coterie.internal/allow": "jobs"}}
        both = pod(f"{LOOK}; {job(LOOK)} 2>/dev/null")
        assert outcome(desk, "", "own", both, **submits) == EVERYTHING * 2
        assert outcome(desk, operator, "other", both, **submits) == NAMED * 2

        def with_host_path(name, path, script, **more):
            volumes = [{"name": "v", "hostPath": {"path": path, **more}}]
            return outcome(desk, operator, name, pod(script, {"volumeMounts": [{"name": "v", "mountPath": "/etc/v"}]}, volumes=volumes))

        assert with_host_path("named", "/home/ada/study", "echo new >/etc/v/new; cat /etc/v/*") == "data\nnew\n"
        host.run("ln -s .. study/up")
        for number, path in enumerate(("/", "/home/ada", "/home/ada/master", "/home/ada/study/up")):
            assert ADVICE in with_host_path(f"private{number}", path, "true"), path
        assert ADVICE in with_host_path("made", "/home/ada/made", "true", type="DirectoryOrCreate")
        host.run("test ! -e made")
        assert "leave out hostNetwork" in outcome(desk, operator, "network", pod("true", hostNetwork=True))
        assert ADVICE in outcome(desk, operator, "program", pod("", {"command": ["/home/ada/tool"]}))


def test_an_operator_cannot_steer_the_owners_work(programs):
    def script(text):
        return apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "script"}, "data": {"run": f"{LOOK}; echo {text}; exec sleep 600"}})

    def seen(text):
        return until(text, lambda: (log := desk.attempt("coterie logs web-0 -c main").stdout).endswith(text + "\n") and log).removesuffix(text + "\n")

    template = pod("exec sh /etc/script/run", {"volumeMounts": [{"name": "s", "mountPath": "/etc/script"}]},
                   volumes=[{"name": "s", "configMap": {"name": "script"}}])
    template["containers"].append({"name": "idle", "image": "localhost/host", "command": ["sleep", "600"]})
    labels = {"app": "web"}
    web = apply(manifest("Deployment", "web", {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": template}}))
    with machines(programs, "lab1") as (desk, host):
        furnish(host)
        desk.run(UP + "--hosts lab1")
        operator = login(desk, "operator", "--role operator")
        desk.run(f"{script('first')}; {web}; {job('exit 1', '--name own')}", code=1)
        assert seen("first") == EVERYTHING
        desk.run(operator + "coterie exec web-0 -c main -- true", code=125, says=["needs the permission admin"])
        desk.run(operator + "coterie gather retry own --leaf id", code=5, says=["needs the permission admin"])
        desk.run(f"{operator}{web}; coterie scale deployment web --replicas 2; coterie gather delete own")
        assert until("web-1 has run", lambda: (log := desk.attempt("coterie logs web-1 -c main").stdout).endswith("first\n") and log) == EVERYTHING + "first\n"

        desk.run(operator + script("second"))
        assert seen("second") == NOTHING
        desk.run(operator + "coterie exec web-0 -c main -- true")
        desk.run(f"{web}; {script('third')}")
        assert seen("third") == EVERYTHING


def test_no_pod_sees_another_node_of_the_account(programs):
    keys = "find /home -name '*.key' -o -name agent.yaml -o -name ssh-login.json 2>/dev/null | grep -v runner.key || true; cat /home/nodes/plain"
    with machines(programs, "lab1", "lab2") as (desk, host, other):
        host.run("install -d -o ada /home/nodes && echo plain >/home/nodes/plain", "root")
        desk.run(UP + "--hosts lab1 --data /home/nodes --shared-dir /home/nodes --shared-dir /home/ada")
        runner = login(desk, "runner", "--role runner")
        desk.run(runner + job(f"until [ -e /home/nodes/go ]; do sleep 0.1; done; {keys}", "--detach --name early"))
        until("the shard runs", lambda: desk.json("coterie gather show early")["shards"]["running"])
        desk.run(UP + "--workers lab2 --data /home/nodes --shared-dir /home/nodes; touch /home/nodes/go")
        assert desk.run(runner + "coterie gather result early") == "plain\n"

        other.run("setsid coterie agent --data /home/nodes/deep/alone --bind 127.0.0.1:7700 --http off --queue off &>/tmp/alone.log & "
                  "until grep -q ready /tmp/alone.log; do sleep 0.1; done")
        desk.run("coterie up --detach --name second --nodes 1 --data ~/local && coterie use coterie")
        assert len(desk.run(keys).splitlines()) > 6
        here = "--on kubernetes.io/hostname=lab1 "
        for line in (runner + job(keys, here), job(keys, here), job(keys, here + "--here")):
            assert desk.run(line) == "plain\n", line


@pytest.mark.parametrize(("role", "reaches"), [("runner", "53\n"), ("operator", "53\n8080\n")])
def test_link_local_addresses_need_the_permission_pods(new_cluster, role, reaches):
    subprocess.run(["ip", "address", "add", f"{LINK_LOCAL}/32", "dev", "lo"], check=True, timeout=60)
    with socket.create_server((LINK_LOCAL, 53)), socket.create_server((LINK_LOCAL, 8080)), new_cluster(1) as cluster:
        client = Client(cluster.programs, cluster.directory, cluster.nodes[0].address)
        client.environment["COTERIE_KEY_FILE"] = key = str(cluster.directory / "guest.key")
        cluster.client().run("credential", "create", "--role", role, "--file", key)
        leaf = f"for port in 53 8080; do if bash -c '<>/dev/tcp/{LINK_LOCAL}/'$port; then echo $port; fi; done"
        assert client.run("scatter", "--index", "1", "--leaf", leaf) == reaches
