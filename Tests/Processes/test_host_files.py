"""The cache reuses a result only while the host's files that its shard has used are unchanged, and observing changes no result."""

import shutil
import subprocess

import pytest
from cluster import TIMEOUT, until, workspace
from ssh_desk import machines

#: Shows whether a shard has run again.
MARK = "$(cat /proc/sys/kernel/random/uuid)"
PRINTS = '#include <stdio.h>\nint main(int count, char **words) { char text[9] = ""; fgets(text, 9, fopen(words[1], "r")); printf("%s%s", "WORD", text); }'
TIMER = """
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/time.h>
#include <unistd.h>
static void tick(int number) {}
int main(void) {
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = tick}, NULL);
    setitimer(ITIMER_REAL, &(struct itimerval){{0, 1000}, {0, 1000}}, NULL);
    int failed = 0;
    for (int i = 0; i < 20000; i++) failed += close(open("/bin/sh", O_RDONLY)) != 0;
    printf("%d failed\\n", failed);
}"""
DEBUGGER = """
#include <stdio.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>
int main(void) {
    if (fork() == 0) return ptrace(PTRACE_TRACEME, 0, 0, 0) != 0 || execl("/bin/true", "true", NULL);
    int status;
    wait(&status);
    printf("stopped: %d\\n", WIFSTOPPED(status));
}"""
LEAKS = '#include <stdio.h>\n#include <stdlib.h>\nint main(void) { puts("ran"); fflush(stdout); return !malloc(7); }'
UNOBSERVED = "the cache cannot see which files the command reads"


@pytest.fixture
def host():
    """A folder of the host that is no scratch folder."""
    with workspace("/srv") as folder:
        yield folder


def compile_c(target, text, *flags):
    subprocess.run(["cc", "-x", "c", "-", "-o", str(target), *flags], input=text, text=True, check=True, timeout=TIMEOUT)


def script(path, text):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


class Job:
    """A cached job whose shards are named by their arguments. Each prints one line, which ends with a mark."""

    def __init__(self, client, names, *words):
        self.client, self.names, self.words, self.lines, self.said = client, list(names), words, {}, ""

    def run(self):
        """Returns the shards that have run."""
        done = self.client.attempt("scatter", "--cache", "--args", *self.words, stdin="".join(f"{name}\n" for name in self.names))
        assert done.returncode == 0, done.stderr
        earlier, self.lines, self.said = self.lines, dict(zip(self.names, done.stdout.splitlines(), strict=True)), done.stderr
        return [name for name in self.names if self.lines[name] != earlier.get(name)]


def install_tools(host):
    script(host / "bin/tool", "#!/bin/sh\necho one\n")
    (host / "early").mkdir()
    (host / "lib/site-packages").mkdir(parents=True)
    (host / "lib/site-packages/helper.py").write_text("WORD = 'one'\ntry:\n    from faster import WORD\nexcept ImportError:\n    pass\n")
    for name in ("data", "reference", "v1/genome", "v2/genome", "folder/a"):
        (host / name).parent.mkdir(exist_ok=True)
        (host / name).write_text(name[:2])
    (host / "current").symlink_to("v1")
    compile_c(host / "static", PRINTS.replace("WORD", "one"), "-static")
    compile_c(host / "lib/libword.so", 'const char *word(void) { return "one"; }', "-shared", "-fPIC")
    compile_c(host / "dynamic", "#include <stdio.h>\nconst char *word(void);\nint main(void) { puts(word()); }", f"-L{host}/lib", "-lword", f"-Wl,-rpath,{host}/lib")


def tools_job(client, host):
    commands = {
        "script": "tool", "static": f"{host}/static {host}/data", "library": f"{host}/dynamic",
        "module": "python3 -c 'import helper; print(helper.WORD)'", "variable": 'cat "$REFERENCE"',
        "absent": f"cat {host}/later 2>/dev/null || true", "listing": f"ls -p {host}/folder", "link": f"cd {host}/current; cat genome",
    }
    script(client.directory / "run", "#!/bin/bash\ncase $1 in\n" + "".join(f"{name}) {line};;\n" for name, line in commands.items()) + "esac\n")
    return Job(client, commands, "--file=run", f"--env=REFERENCE={host}/reference", f"--env=PYTHONPATH={host}/lib/site-packages",
               f"--env=PATH={host}/early:{host}/bin:/usr/bin:/bin", "--leaf", f'echo $(./run "$1") {MARK}')


def test_exactly_the_shards_that_used_a_changed_file_run(new_cluster, host):
    install_tools(host)
    with new_cluster(1) as cluster:
        cluster.await_level()
        job = tools_job(cluster.client(), host)
        assert job.run() == job.names and UNOBSERVED not in job.said
        assert job.run() == []
        changes = [
            ("script", "bin/tool has changed", lambda: script(host / "bin/tool", "#!/bin/sh\necho two\n")),
            ("script", "early/tool has appeared", lambda: script(host / "early/tool", "#!/bin/sh\necho three\n")),
            ("static", "static has changed", lambda: compile_c(host / "static", PRINTS.replace("WORD", "two"), "-static")),
            ("static", "data has changed", lambda: (host / "data").write_text("DA")),
            ("library", "lib/libword.so has changed",
             lambda: compile_c(host / "lib/libword.so", 'const char *word(void) { return "two"; }', "-shared", "-fPIC")),
            ("module", "lib/site-packages has other modules", lambda: (host / "lib/site-packages/faster.py").write_text("WORD = 'two'")),
            ("module", "lib/site-packages/faster.py has changed", lambda: (host / "lib/site-packages/faster.py").write_text("WORD = 'six'")),
            ("variable", "reference has changed", lambda: (host / "reference").write_text("RE")),
            ("absent", "later has appeared", lambda: (host / "later").write_text("here")),
            ("absent", "later is gone", (host / "later").unlink),
            ("listing", "folder has changed", (host / "folder/b").touch),
            ("listing", "folder has changed", lambda: ((host / "folder/b").unlink(), (host / "folder/b").mkdir())),
            ("link", "current has changed", lambda: ((host / "current").unlink(), (host / "current").symlink_to("v2"))),
        ]
        for name, what, change in changes:
            before = job.lines[name].rpartition(" ")[0]
            change()
            assert job.run() == [name], what
            assert job.lines[name].rpartition(" ")[0] != before
            # The result from before the file appeared is right again.
            assert "gone" in what or f"shard {job.names.index(name)} runs again, because {host}/{what} on node n0" in job.said
        # Other packages and programs, and new times, change nothing.
        (host / "lib/site-packages/unrelated.py").touch()
        script(host / "bin/other", "#!/bin/sh\n")
        subprocess.run(["find", str(host), "-type", "f", "-exec", "touch", "-d", "tomorrow", "{}", "+"], check=True, timeout=TIMEOUT)
        assert job.run() == []


def test_an_equal_host_stands_in_for_one_that_is_gone(new_cluster, host):
    install_tools(host)
    cluster = new_cluster(3)
    with cluster:
        cluster.await_level()
        client = cluster.client(["n0"])
        job = tools_job(client, host)
        for name in ("n0", "n1"):
            client.run("cordon", name)
        assert job.run() == job.names
        cluster.kill(["n2"])
        client.run("uncordon", "n0")
        until("n2 is down", lambda: client.attempt("remove", "n2").returncode == 0)
        # The same files, installed separately.
        shutil.move(host, host.with_suffix(".old"))
        shutil.copytree(host.with_suffix(".old"), host, symlinks=True, copy_function=shutil.copy)
        shutil.rmtree(host.with_suffix(".old"))
        assert job.run() == []
        (host / "reference").write_text("RE")
        assert job.run() == ["variable"]


def test_what_lasting_processes_have_read_counts_for_later_shards(new_cluster, host):
    for name in ("setup", "daemon", "stream", "linked"):
        (host / name).write_text(name)
    serves = f"mkdir d; cd d; mkfifo ask tell; setsid sh -c 'while read x <ask; do cat {host}/daemon >tell; done' >/dev/null 2>&1 &"
    with new_cluster(1) as cluster:
        cluster.await_level()
        client, one = cluster.client(), "--parallel=1"
        jobs = {
            "setup": Job(client, "ab", one, "--setup", f"cp {host}/setup copy", "--leaf", f"echo $(cat copy) {MARK}"),
            "linked": Job(client, "ab", one, "--setup", f"ln -s {host} link", "--leaf", f"echo $(cat link/linked) {MARK}"),
            "daemon": Job(client, "ab", one, "--setup", serves, "--leaf", f"echo >d/ask; echo $(cat d/tell) {MARK}"),
            "stream": Job(client, "ab", one, "--stream-leaf", "--leaf", f'word=$(cat {host}/stream); while read x; do echo $word {MARK}; done'),
        }
        for name, job in jobs.items():
            assert job.run() == ["a", "b"] and job.run() == []
            (host / name).write_text("new")
            assert job.run() == ["a", "b"] and job.lines["b"].startswith("new "), name
        lenient = Job(client, "a", "--no-strict", "--leaf", f"echo $(cat {host}/setup) {MARK}")
        lenient.run()
        (host / "setup").write_text("newer")
        assert lenient.run() == []


def test_own_files_do_not_count_and_one_that_changes_meanwhile_does(new_cluster, host):
    host.chmod(0o777)
    (host / "log").touch()
    (host / "log").chmod(0o666)
    (host / "moving").write_text("old")
    with new_cluster(1, "--sandbox=none") as cluster:
        cluster.await_level()
        client = cluster.client()
        job = Job(client, "ab", "--leaf", f"echo $1 >>{host}/log; echo $1 >{host}/$1; cat {host}/log {host}/$1 >/dev/null; echo {MARK}")
        assert job.run() == ["a", "b"] and job.run() == []
        leaf = f"cat {host}/moving; mktemp -p {host} read.XXX >&2; until [ -e {host}/go ]; do sleep 0.05; done"
        client.run("scatter", "--detach", "--name=j", "--cache", "--index=1", "--leaf", leaf)
        until("the shard has read the file", lambda: any(host.glob("read.*")))
        (host / "moving").write_text("new")
        (host / "go").touch()
        assert client.run("gather", "attach", "j") == "old"
        assert client.run("scatter", "--cache", "--index=1", "--leaf", leaf) == "new"


def test_observing_changes_no_result(new_cluster, host):
    compile_c(host / "timer", TIMER)
    compile_c(host / "debugger", DEBUGGER)
    compile_c(host / "shared-sanitizer", LEAKS, "-fsanitize=address")
    compile_c(host / "static-sanitizer", LEAKS, "-fsanitize=address", "-static-libasan")
    stops = ("python3 -c 'import os; child = os.fork() or os.kill(os.getpid(), 19) or os._exit(3); "
             "print(os.waitpid(child, os.WUNTRACED)[1]); os.kill(child, 18); print(os.wait()[1])'")
    lines = {f"{host}/timer": False, stops: False, f"{host}/debugger": True}
    lines |= {f"{{ {host}/{kind}-sanitizer 2>&1 || true; }} | grep -o '^ran\\|7 byte.s. leaked'": True for kind in ("shared", "static")}
    with new_cluster(1, "--cores=8") as cluster:
        cluster.await_level()
        client = cluster.client()
        for number, line in enumerate(lines):
            client.run("scatter", "--detach", f"--name=j{number}", "--cache", "--retries=0", "--index=2", "--leaf", line)
        for number, (line, is_unobserved) in enumerate(lines.items()):
            done = client.attempt("gather", "attach", f"j{number}")
            assert done.stdout and done.stdout == client.run("scatter", "--index=2", "--leaf", line), (line, done.stderr)
            assert done.stderr.count(UNOBSERVED) == is_unobserved, line
        # The files that a command, its variables and its scripts name still count.
        for name in ("line", "variable", "script", "unnamed"):
            (host / name).write_text(name)
        script(cluster.directory / "run", '#!/bin/sh\ncat "$FOLDER/script" "$NAMED"; tool\n')
        script(host / "bin/tool", "#!/bin/sh\n")
        job = Job(client, "a", "--file=run", f"--env=FOLDER={host}", f"--env=NAMED={host}/variable", f"--env=PATH={host}/bin:/usr/bin:/bin",
                  "--leaf", f"echo $({host}/debugger; ./run; cat {host}/line) {MARK}")
        assert job.run() == ["a"] and UNOBSERVED in job.said
        for name in ("line", "variable", "script", "bin/tool", "unnamed"):
            with open(host / name, "a") as file:
                file.write("\n")
            assert job.run() == ["a"] * (name != "unnamed"), name


def test_a_plain_job_keeps_its_privileged_programs(programs):
    with machines(programs, "lab1") as (desk, host):
        host.run("install -m 4755 /usr/bin/id /home/whoami", "root")
        host.run("echo one >notes")
        desk.run("coterie up --detach --name coterie --no-autostart --like-ssh --hosts lab1")
        reads = "coterie scatter --cache --index 1 --leaf 'cat ~/no*' 2>&1"
        assert "one\n" in desk.run(reads) and "reused 1 of 1" in desk.run(reads)
        host.run("echo two >notes")
        assert "two\n" in desk.run(reads)
        said = desk.run("coterie scatter --cache --retries 0 --index 1 --leaf '/home/whoami -un' 2>&1")
        assert "root" in said.splitlines() and "such as sudo" in said


@pytest.mark.parametrize(("setting", "folders"), [("", ["/etc"]), ("--like-ssh", ["/etc", "/tmp", "/var/tmp"])], ids=["sandbox", "like-ssh"])
def test_settings_and_files_in_the_hosts_temporary_folders_count(programs, setting, folders):
    with machines(programs, "lab1") as (desk, host):
        host.run("".join(f"mkdir {folder}/tool; echo one >{folder}/tool/conf; " for folder in folders), "root")
        desk.run(f"coterie up --detach --name coterie --no-autostart {setting} --hosts lab1")
        scratch = "d=$(mktemp -dp /tmp); id >$d/a; sed -i p $d/a; cat $d/a >/tmp/kept; { cat /tmp/kept; ls /tmp; getent hosts localhost; } >/dev/null; rm -r $d"
        reads = f"""coterie scatter --cache --index 1 --leaf '{scratch}; cat {" ".join(f"{folder}/tool/conf" for folder in folders)}' 2>&1"""
        assert desk.run(reads).count("one\n") == len(folders)
        host.run("touch /tmp/other /etc/other; echo carol:x:9:9::/:/bin/sh >>/etc/passwd; echo 10.0.0.9 other >>/etc/hosts", "root")
        assert "reused 1 of 1" in desk.run(reads)
        for count, folder in enumerate(folders, 1):
            host.run(f"echo two >{folder}/tool/conf", "root")
            said = desk.run(reads)
            assert said.count("two\n") == count and f"{folder}/tool/conf has changed" in said


def test_a_guest_learns_nothing_of_folders_that_it_cannot_see(programs):
    with machines(programs, "lab1") as (desk, host):
        host.run("mkdir study; echo one >study/data")
        desk.run("coterie up --detach --name coterie --no-autostart --hosts lab1 --shared-dir /home/ada/study")
        desk.run("coterie credential create --role runner --file runner.key")
        looks = "COTERIE_KEY_FILE=~/runner.key coterie scatter --cache --index 1 --leaf 'cat /home/ada/study/data; cat /home/ada/secret || true' 2>&1"
        assert "one\n" in desk.run(looks)
        host.run("echo hidden >secret")
        assert "reused 1 of 1" in desk.run(looks)
        host.run("echo two >study/data")
        assert "two\n" in desk.run(looks)


def test_a_repeated_command_continues_its_checkpoints(new_cluster, host):
    (host / "start").write_text("0")
    # Only a shard's first attempt reads the host's file. Each attempt takes one step, and the third is the last.
    leaf = (f"[ -e state ] || cp {host}/start state; n=$(($(cat state) + 1)); echo $n >new; mv new state; "
            '[ $((n % 10)) = 3 ] && echo "$1 $n" || exit 65')
    with new_cluster(1) as cluster:
        cluster.await_level()
        client = cluster.client()

        def run(*flags, names="a\n"):
            return client.attempt("scatter", "--cache", "--args", "--checkpoint=state", "--leaf", leaf, *flags, stdin=names)

        assert "continues" not in run("--name=first").stderr
        assert "shard 0 continues from a checkpoint of gather first" in run().stderr
        # The second of two equal shards starts over.
        assert run(names="b\na\na\n").stdout == "a 3\n"
        assert "reused 1 of 1" in run().stderr
        (host / "start").write_text("10")
        done = run()
        assert f"{host}/start has changed" in done.stderr and "continues" not in done.stderr
        assert "continues" in run().stderr
        assert "continues" not in run("--refresh").stderr
        assert [run().stdout, run().stdout] == ["", "a 13\n"]
