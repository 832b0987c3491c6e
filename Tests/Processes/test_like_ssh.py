"""`up --like-ssh`: the owner's jobs are plain processes of the ssh account, and nobody else gains from that."""

import json
import shlex

import like_ssh
import pytest
from cluster import until
from ssh_desk import HOME_POD, configure_sshd, denying, job, machines, python

AGAIN = "coterie up --detach --name coterie"
DATA = "/var/tmp/coterie-52101/coterie/data"
CACHED = "seq 3 | coterie scatter --cache --args --leaf 'echo $1'"
README = """mkdir -p logs; for day in 1 2 3; do seq $day 3000 >logs/$day; done
coterie scatter --strict --cache --files 'logs/*' --leaf 'xz -9' {} >logs.xz && xzcat logs.xz | cmp - <(cat logs/*)"""
NO_NAMESPACES = denying("unshare", "EPERM")
DOCKER_RIGHTS = "setpriv --bounding-set -all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap,+net_bind_service,+sys_chroot"
SITE = """
set -e
mount -t tmpfs -o mode=755 tmpfs /srv; echo lab:x:52200:ada >>/etc/group; echo 10.53.0.1 labstore >>/etc/hosts
install -d -o ada /srv/scratch /srv/solver /srv/modules; install -d -m 2770 -g lab /srv/project; install -m 4755 /usr/bin/id /srv/id
echo ServerAliveInterval 60 >/etc/ssh/ssh_config.d/site.conf
"""
LOGIN = r"""
set -e
ln -s /srv/scratch .cache; echo staged >/tmp/reference
echo 'int f() { return 0; }' | gcc -xc -shared -fPIC -o /srv/solver/libsolve.so -
echo 'int f(); int main() { return f(); }' | gcc -xc - -L/srv/solver -lsolve -o /srv/solver/solve
printf '#%%Module\nprepend-path PATH /srv/solver\nprepend-path LD_LIBRARY_PATH /srv/solver\n' >/srv/modules/solver
printf '#%%Module\nsetenv MESH fine\n' >/srv/modules/mesh
cat >.bashrc <<'END'
. /usr/share/modules/init/bash; module use /srv/modules; module load solver 2>/dev/null
export TZ=JST-9 OMP_NUM_THREADS=3 CUDA_VISIBLE_DEVICES=1 TOKEN=hunter2-secret data=mine EMPTY= ODD=$'$(TZ)\n"two"'
umask 027; ulimit -Ss 16384 -Sn 512
END
"""
PROBES = """
solve; date -d @0 +%H; echo $OMP_NUM_THREADS $CUDA_VISIBLE_DEVICES; touch ~/own ~/.cache/model /srv/project/result; chgrp lab ~/own
cat /tmp/reference; fallocate -l 100M /dev/shm/a; rm /dev/shm/a; ls /dev/nvidia1; hostname; getent hosts labstore
head -c 7 </dev/tcp/10.53.0.1/22; head -c 7 </dev/tcp/127.0.0.1/22; ssh -n labstore hostname 2>/dev/null
id; /srv/id -u; umask; ulimit -n; ulimit -s; module load mesh; echo $MESH
"""
CALLS = """
import coterie, multiprocessing, os
def look():
    with multiprocessing.Manager() as manager:
        return manager.list(map(os.getenv, ["TZ", "OMP_NUM_THREADS", "MKL_NUM_THREADS", "PYTHONUSERBASE"]))[:], os.system("solve")
for options in ({}, {"cpus": 2}, {"env": {"OMP_NUM_THREADS": "5"}}):
    with coterie.Executor(1, **options) as pool:
        print(*pool.submit(look).result())
"""
#: Makes the wheel of the package `tiny`, and installs it where only the desk has it.
TINY = r"""
set -e
python3 -m venv /tmp/env; mkdir -p /tmp/tiny/tiny-1.0.dist-info; cd /tmp/tiny; echo 'VALUE = 7' >tiny.py
printf 'Metadata-Version: 2.1\nName: tiny\nVersion: 1.0\n' >tiny-1.0.dist-info/METADATA; touch tiny-1.0.dist-info/RECORD
printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n' >tiny-1.0.dist-info/WHEEL
mkdir ~/wheels; zip -qr ~/wheels/tiny-1.0-py3-none-any.whl .; /tmp/env/bin/pip install -q --no-index ~/wheels/*
echo 'export PIP_NO_INDEX=1 PIP_FIND_LINKS=$HOME/wheels' >~/.bashrc
"""
PACKAGES = """
import coterie, os
def look():
    import tiny
    return tiny.VALUE, os.access(tiny.__file__, os.W_OK), os.stat(tiny.__file__).st_ino
for options in ({"packages": ["tiny"]}, {"requirements": ["tiny==1.0"]}):
    with coterie.Executor(1, **options) as one, coterie.Executor(1, **options) as other:
        first, second = one.submit(look).result(), other.submit(look).result()
        print(*first[:2], first == second)
"""
ABSOLUTE_OUT = """
import coterie, os
with coterie.Executor(1, out="/tmp/out") as pool:
    pool.submit(os.system, "mkdir -p /tmp/out; echo 1 >/tmp/out/result").result()
    pool.submit(lambda: open("/tmp/study/result", "w").close()).result()
"""
SHARED_MEMORY = """
import coterie, time
from multiprocessing.shared_memory import SharedMemory
def call(seconds):
    SharedMemory(f"tracked{seconds}", create=True, size=1)
    time.sleep(seconds)
with coterie.Executor(1, call_timeout=5) as pool:
    print([pool.submit(call, seconds).exception() is None for seconds in (600, 0)])
"""


def add_gpus(host, *numbers):
    """The host also gets its own /dev/shm."""
    host.run("set -e; mkdir /run/dev; mount -t tmpfs -o mode=755 tmpfs /run/dev; cd /run/dev; mkdir -m 1777 shm; "
             "cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} .; "
             f"for n in ctl {' '.join(map(str, numbers))}; do mknod -m 666 nvidia$n c 1 5; done; mount --bind /run/dev /dev", "root")


def make_container(host):
    host.run("mount -t tmpfs -o ro tmpfs /sys/fs/cgroup && mount -t tmpfs -o mode=700 tmpfs /root && cp -r /home/ada/.ssh /root && "
             "usermod -p '*' root", "root")
    configure_sshd(host, wrapper=f"{NO_NAMESPACES} {DOCKER_RIGHTS}")


def on(name):
    return f"--on kubernetes.io/hostname={name}"


def variables(text):
    return dict(entry.split("=", 1) for entry in text.split("\0")[:-1])


def template(**pod):
    leaf = {"name": "leaf", "image": "localhost/host", **pod.pop("leaf", {})}
    return f"--template <(echo {shlex.quote(json.dumps({'spec': {'containers': [leaf], **pod}}))})"


def test_a_job_sees_what_ssh_sees(programs):
    with machines(programs, "lab1") as (desk, host):
        add_gpus(host, 0, 1)
        host.run(SITE, "root")
        host.run(LOGIN)
        desk.run("coterie up --detach --hosts lab1 --cores 2 --login-env", says=["lab1: its sandboxed jobs and pods will have no network"])
        said = desk.attempt(job("solve")).stderr
        assert "a library of the command" in said and "--like-ssh" in said and "--file" not in said and "was not found" not in said
        desk.run(CACHED)

        assert "Your jobs run as under ssh, without a sandbox.\n" in desk.run(AGAIN + " --like-ssh")
        expected = desk.run(f"ssh lab1 {shlex.quote('set -e' + PROBES)}")
        assert expected.startswith("09\n3 1\nstaged\n") and expected.endswith("(lab)\n0\n0027\n512\n16384\nfine\n")
        for flags in ("--no-strict --shell bash", "", "--cache-setup --setup true", "--here", "--file own"):
            assert desk.run(job(PROBES, flags)) == expected, flags
        assert desk.run(job("true", f"--strict --merge {shlex.quote(PROBES)}")) == expected
        desk.run(job("module list; true", "--no-strict"), says=["--shell bash"])
        assert host.run(f"grep -rlD skip hunter2-secret {DATA} .local | sort") == f"{DATA}/environment\n{DATA}/ssh-login.json\n"

        login, own = variables(desk.run("ssh lab1 env -0")), variables(desk.run(job("env -0", "--shell bash")))
        assert own["PATH"].rpartition(":")[0] == login["PATH"]
        differing = {name for name, _ in login.items() ^ own.items() if not name.startswith("COTERIE_")}
        assert differing == {"PATH", "PWD", "TMPDIR", "SSH_CLIENT", "SSH_CONNECTION"}
        assert desk.run(job("echo $TZ $OMP_NUM_THREADS $CUDA_VISIBLE_DEVICES", "--env TZ=UTC --cpus 2 --gpus 1")) == "UTC 2 1\n"
        assert desk.run(python(CALLS)) == "".join(f"['JST-9', '{own}', {other!r}, None] 0\n" for own, other in ((3, None), (2, "2"), (5, None)))

        desk.run(CACHED, says=["reused 0 of 3", "up --like-ssh"])
        assert "changed" not in desk.attempt(AGAIN).stderr
        said = desk.attempt(f"echo export TOKEN=hunter3 CUDA_VISIBLE_DEVICES=0 >>.bashrc; {AGAIN}").stderr
        assert "changed: CUDA_VISIBLE_DEVICES TOKEN (" in said and "--refresh" in said and "hunter" not in said
        assert desk.run(job("echo $TOKEN $CUDA_VISIBLE_DEVICES", "--gpus 1")) == "hunter3 0\n"
        desk.run(CACHED, says=["reused 3 of 3"])
        desk.run(f"{AGAIN} --unset like-ssh && {CACHED}", says=["reused 3 of 3"])
        assert desk.run(job("echo x${TOKEN-}")) == "x\n"
        host.run(f"test ! -e {DATA}/ssh-login.json")
        desk.run(f"echo 'PATH=$PATH:/srv' >>.bashrc; {AGAIN} --like-ssh && {CACHED}", says=["reused 0 of 3"])


def test_hosts_without_a_sandbox_need_no_further_option(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, container, ubuntu, ordinary):
        for host, numbers in ((container, (3, 5)), (ubuntu, (0, 1)), (ordinary, (0, 1))):
            add_gpus(host, *numbers)
        make_container(container)
        configure_sshd(ubuntu, wrapper=NO_NAMESPACES)
        configure_sshd(ordinary, wrapper=denying("pidfd_open", "ENOSYS"))
        desk.run("coterie up --detach --hosts lab2,lab3", code=1, says=["add --like-ssh", "its kernel, Linux"])
        configure_sshd(ordinary)

        up = "coterie up --detach --no-autostart --cores 2 --hosts "
        assert "as root on root@lab1" in desk.run(up + "root@lab1 --like-ssh", says=["takes no other pods"])
        assert desk.run(job("id -un", "--cpus 1 --memory 100MiB"), says=["no node can enforce"]) == "root\n"
        desk.run(up + "lab2", says=["lab2: it runs your jobs, but takes no other pods"])
        desk.run("coterie credential create --role runner --file runner.key")
        runners = "COTERIE_KEY_FILE=runner.key coterie scatter --index 6 --leaf 'echo $COTERIE_NODE $HOME'"
        desk.run(runners, code=1, says=["lab1, lab2 have no sandbox"])
        desk.run(up + "lab3")
        assert desk.run(runners) == "lab3 /tmp\n" * 6
        assert [problem["kind"] for problem in desk.json("coterie status")["problems"]["items"]] == ["scatterFailed"]

        desk.run(README.format(""))
        both = "touch /tmp/gpu$CUDA_VISIBLE_DEVICES; until [ -e /tmp/gpu0 -a -e /tmp/gpu1 ]; do sleep 0.1; done; echo $CUDA_VISIBLE_DEVICES"
        for name, user in (("lab1", "root"), ("lab2", "ada"), ("lab3", "ada")):
            desk.run(README.format(on(name)))
            assert desk.run(f"coterie scatter {on(name)} --gpus 1 --index 2 --leaf '{both}' | sort") == "0\n1\n"
            assert desk.run(job("echo $(id -un) $PWD", "--here " + on(name))) == f"{user} /home/ada\n"


def test_a_changed_login_reaches_neither_earlier_cache_keys_nor_only_some_hosts(programs):
    def switch(version):
        return f"echo 'PATH=$HOME/{version}:$PATH' >.bashrc; {AGAIN}"

    with machines(programs, "lab1", "lab2") as (desk, _, worker):
        desk.run("for version in v1 v2; do mkdir $version; echo echo $version >$version/tool; chmod +x $version/tool; done")
        desk.run("coterie up --detach --hosts lab1 --workers lab2 --cores 2 --like-ssh")
        desk.run(job("tool", "--cache --name missing"), code=1)
        desk.run(switch("v1"))
        assert desk.run("coterie gather retry missing") == "v1\n"

        desk.run("coterie scatter --retries 0 --index 2 --name half --leaf 'tool && [ $COTERIE_SHARD$(tool) != 1v1 ]'", code=7)
        desk.run(job("until [ -e ~/go ]; do sleep 0.1; done", "--detach --name gate"))
        desk.run(job("tool; true", "--detach --cache --after gate --name later"))
        worker.firewall("-A INPUT -p tcp --dport 22 -j REJECT --reject-with tcp-reset")
        desk.run(switch("v2"), says=["lab2: your login has changed"])
        assert desk.run("touch go; coterie gather result later") == "v1\n"
        assert desk.run("coterie gather retry half", says=["with the earlier login"]) == "v1\nv2\n"
        desk.run(job("until [ -e ~/go2 ]; do sleep 0.1; done", "--detach --name gate2"))
        desk.run(job("tool", "--detach --cache --after gate2 --name missed " + on("lab2")))
        assert desk.run("coterie scatter --cache --index 8 --parallel 4 --leaf 'tool; sleep 0.5'") == "v2\n" * 8
        until("lab2 is left out", lambda: [member["likeSsh"] for member in desk.json("coterie members")["members"]] == [True, False])
        worker.firewall("-F INPUT")
        desk.run(switch("v1"), says=["PATH has changed"])
        desk.run("touch go2; coterie gather result missed", code=1, says=["no node has the login"])
        assert desk.run("coterie gather retry missed") == "v1\n"

        desk.run(f"echo ulimit -Sf 1000 >>.bashrc; coterie down; {AGAIN}", says=["changed: ulimit ("])
        assert desk.run(job("seq 1000000; ulimit -f", "--strict") + " | tail -n 2") == "1000000\n1000\n"


def test_nobody_else_gains_from_the_setting(programs):
    with machines(programs, "lab1", "lab2") as (desk, host, other):
        host.run("install -d -o ada /home/nodes", "root")
        data = desk.json("echo export TOKEN=hunter2 >.bashrc; coterie up --detach --hosts lab1 --cores 4 --data /home/nodes --like-ssh"
                         " --shared-dir /home/nodes --shared-dir /home/ada")
        data = data["hosts"][0]["data"] + "/data"
        desk.run(job("echo $TOKEN >kept; pwd >~/place; sleep 600", "--detach --name own"))
        place = until("its shard runs", lambda: desk.attempt("cat place").stdout.strip())
        assert desk.run(f"coterie exec gather-own-leaf-0 -- cat {place}/kept") == "hunter2\n"
        # The checks have the line's text in a variable, so the pattern must not match itself.
        look = f"echo x${{TOKEN-}}; cat {place}/kept {data}/ssh-login.json /home/ada/.ssh/id* || true; grep -l 'hunter[2]' /proc/*/environ || true"
        marks = {"env": [{"name": "COTERIE_LOGIN_ENV", "value": "1"}]}
        for number, rights in enumerate(("--role operator", "--role runner", "--role runner --account ada")):
            desk.run(f"coterie credential create {rights} --name guest{number} --file {number}.key")
            guest = f"export COTERIE_KEY_FILE={number}.key; "
            for attempt in ("exec gather-own-leaf-0 -- true", "cp .bashrc gather-own-leaf-0:/home/ada/x", "gather retry own --leaf id",
                            f"apply -f - <<<{shlex.quote(HOME_POD)}"):
                desk.run(f"{guest}coterie {attempt}", code=125 if attempt.startswith("exec") else 5)
            assert desk.run(guest + job(look, template(leaf=marks) + " --here" * ("account" in rights))) == "x\n"
        assert desk.run(job(look, template(volumes=[{"name": "v", "emptyDir": {}}]))) == "x\n"
        desk.run("coterie token login --role admin", says=["equals a shell"])
        desk.run("coterie token login --role runner", says=["only the system's folders"])

        token = desk.run("coterie token join", says=["does not run the owner's jobs"]).strip()
        other.run(f"setsid coterie join --batch --name joined {token} &>/tmp/joined.log &")
        until("it has joined", lambda: desk.json("coterie status")["workers"])
        desk.run(job("true", on("joined")), code=1, says=["joined was not given --like-ssh"])
        assert desk.run(guest + job("echo $COTERIE_NODE", on("joined"))) == "joined\n"

        desk.run("coterie up --detach --workers lab2 --sandbox none", says=["your jobs do not run on joined", "lab2: with --sandbox none", "guest1"])
        desk.run("coterie token login --role runner", says=["including ~/.ssh", "--sandbox none on lab2"])


def test_only_the_jobs_own_files_and_processes_go(programs):
    with machines(programs, "lab1") as (desk, host):
        add_gpus(host)
        places = "/tmp /dev/shm /var/tmp $HOME"
        desk.run(TINY)
        desk.run("coterie up --detach --hosts lab1 --cores 2 --like-ssh --nice 7")
        host.run(f"for place in {places}; do echo kept >$place/before; done; setsid sleep 901 &>/dev/null &")
        assert desk.run(job("echo $(nice) $(ps -o ni= $PPID)")) == "7 0\n"
        desk.run(job("while grep -q 'nice 0' /proc/self/autogroup; do sleep 0.1; done"))

        desk.run("mkdir project; echo sent >project/file")
        shard = f'cat file; ls -A "$TMPDIR"; echo more >>file; touch "$TMPDIR/left"; for place in {places}; do echo kept >$place/shard; done'
        for flags, end in (("--strict", ""), ("--strict", "; rm -r $TMPDIR"), ("--no-strict --name " + "n" * 63, "; rm -r $TMPDIR")):
            assert desk.run(f"coterie scatter {flags} --parallel 2 --index 6 --workdir project --leaf {shlex.quote(shard + end)}") == "sent\n" * 6
        setup = "--cache-setup --setup 'pwd >place'"
        desk.run(f"for _ in 1 2; do coterie scatter {setup} --parallel 2 --index 4 --leaf 'pwd | cmp - place' || exit; done")
        assert desk.run("cd project; PATH=/tmp/env/bin:$PATH " + python(PACKAGES)) == "7 False True\n" * 2
        desk.run("mkdir /tmp/study; ssh lab1 mkdir /tmp/study")
        for _ in range(2):
            desk.run("cd /tmp/study; " + python(ABSOLUTE_OUT), says=["their host's own /tmp/out, where they stay", "own /tmp/study,"])
        assert desk.run("cd project; " + python(SHARED_MEMORY)) == "[False, True]\n"
        until("Python has removed its shared memory", lambda: "tracked" not in host.run("ls /dev/shm"))

        for name, end in (("cancelled", "coterie gather cancel cancelled"), ("deleted", "coterie down --delete-data")):
            desk.run(job("(env -i setsid sleep 600 &); fallocate -l 80M /dev/shm/large; sleep 601", f"--strict --detach --name {name}"))
            until("its shard runs", lambda: host.attempt("pgrep -fx 'sleep 601'").stdout)
            host.run(f"for place in {places}; do echo kept >$place/{name}; done; setsid sleep 901 &>/dev/null &")
            desk.run(end)
            until("its processes have ended", lambda: not host.attempt("pgrep -fx 'sleep 60.'").stdout)
        assert host.run("pgrep -cfx 'sleep 901'; ls /dev/shm/large; find /tmp /var/tmp -name 'coterie*'") == "3\n/dev/shm/large\n"
        assert host.run(f"for place in {places}; do cat $place/{{before,shard,cancelled,deleted}}; done") == "kept\n" * 16


def test_a_new_agent_adopts_a_plain_job_and_enforces_limits(new_cluster):
    with new_cluster(1, keep_pods=True) as cluster:
        like_ssh.turn_on(cluster)
        client = cluster.client()
        leaf = "echo >>~/starts; until [ -e ~/go ]; do sleep 0.1; done; touch $TMPDIR/x && id -u"
        client.run("scatter", "--detach", "--name", "long", "--index", "1", "--leaf", leaf)
        until("its shard runs", (cluster.directory / "starts").exists)
        cluster.kill(["n0"])
        cluster.start(["n0"])
        until("it is adopted", lambda: client.attempt("exec", "gather-long-leaf-0", "--", "sh", "-c", "touch ~/go").returncode == 0
              or (cluster.directory / "go").exists())
        assert (client.run("gather", "result", "long"), (cluster.directory / "starts").read_text()) == ("0\n", "\n")
        done = client.attempt("scatter", "--retries", "0", "--memory", "64MiB", "--index", "1", "--leaf", "head -c 500M /dev/zero | tail")
        assert done.returncode == 1 and "out of memory" in done.stderr


def test_what_a_shard_mounts_or_links_is_not_cleaned(new_cluster):
    with new_cluster(1, tmpfs="200m") as cluster:
        like_ssh.turn_on(cluster)
        for path in ("store/kept", "project/shipped/file"):
            (cluster.directory / path).parent.mkdir(parents=True)
            (cluster.directory / path).touch()
        lines = [f"mkdir -p {place}; mount --bind ~/store {place}" for place in ("new", "new/deep", "shipped", "$TMPDIR", "$TMPDIR/new", "$COTERIE_OUT")]
        for line in (*lines, "rmdir $TMPDIR; ln -s ~/store $TMPDIR"):
            cluster.client().run("scatter", "--strict", "--index", "1", "--workdir", "project", "--leaf", line)
            until("its pods have ended", lambda: not cluster.client().json("get", "pods")["items"])
            assert [path.name for path in (cluster.directory / "store").iterdir()] == ["kept"], line


@pytest.mark.parametrize("inputs", [("--no-strict", "--files", "data/a"), ("--files", "data/a"), ("--no-strict", "--files", "data/folder")])
def test_an_input_is_not_removed_from_a_directory_that_has_replaced_its_own(new_cluster, inputs):
    with new_cluster(1, tmpfs="200m") as cluster:
        like_ssh.turn_on(cluster)
        paths = [cluster.directory / top / name for top in ("data", "store") for name in ("a", "folder/b")]
        for path in paths:
            path.parent.mkdir(parents=True)
            path.write_text("kept")
        for line in ("rm -r data; ln -s ~/store data", "mount --bind ~/store data"):
            cluster.client().run("scatter", *inputs, "--setup", "mkdir data", "--leaf", f'ls -d "$1"; {line}')
            until("its pods have ended", lambda: not cluster.client().json("get", "pods")["items"])
            assert [path for path in paths if not path.exists()] == [], line


def test_a_job_with_a_long_name_runs_without_a_sandbox(new_cluster):
    with new_cluster(1, "--sandbox", "none") as cluster:
        assert cluster.client().run("scatter", "--name", "n" * 63, "--index", "1", "--leaf", "echo ran") == "ran\n"
