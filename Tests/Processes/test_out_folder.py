"""Results that are delivered among a job's inputs, by the command line and by Python, each also for the other's jobs."""

import itertools
import os
import shutil
import subprocess
import sys

import pytest
from cluster import REPOSITORY, TIMEOUT

UPPER = 'mkdir -p "$COTERIE_OUT/notes"; tr a-z A-Z <"$1" >"$COTERIE_OUT/$1"'
BESIDE = 'mkdir -p "$COTERIE_OUT/notes"; cat "$1" >"$COTERIE_OUT/$1.copy"'
CLIENTS = ("command", "python")


class Project:
    """The folder `project`, with the files `notes/a` and `notes/b`."""

    def __init__(self, cluster):
        self.client, self.node = cluster.client(), cluster.nodes[0]
        self.client.environment |= {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_KEY_FILE": str(cluster.key)}
        self.client.directory = self.top = cluster.directory / "project"
        self.notes = self.top / "notes"
        self.notes.mkdir(parents=True)
        for name in "ab":
            (self.notes / name).write_text(f"first {name}")

    def python(self, code, *words):
        start = f"import coterie, pathlib, sys; cluster = coterie.connect('http://127.0.0.1:{self.node.http_port}')\n"
        return subprocess.run([sys.executable, "-c", start + code, *words], env=self.client.environment, cwd=self.client.directory,
                              capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def submit(self, how, leaf, pattern="notes/?", shipped=()):
        if how == "command":
            files = [f"--file={name}" for name in shipped]
            return self.client.run("scatter", "--detach", "--strict", "--files", pattern, *files, "--leaf", leaf).strip()
        code = "print(cluster.submit(sys.argv[1], shard_files=[sys.argv[2]], files=sys.argv[3:], strict=True).id)"
        done = self.python(code, leaf, pattern, *shipped)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def deliver(self, how, job, code=0, out="."):
        if how == "command":
            done = self.client.attempt("gather", "result", job, "--out", out)
        else:
            done = self.python("cluster.job(sys.argv[1]).save_files(sys.argv[2])", job, out)
        assert done.returncode == code, done.stderr
        return done.stderr

    @property
    def contents(self):
        return {path.name: path.read_text() for path in self.notes.iterdir()}


@pytest.fixture
def project(new_cluster):
    with new_cluster(1, "--sandbox=none", http=True) as cluster:
        yield Project(cluster)


@pytest.mark.parametrize(("submitter", "reader"), list(itertools.product(CLIENTS, CLIENTS)))
def test_an_edited_input_stays(project, submitter, reader):
    a, b = project.notes / "a", project.notes / "b"
    a.chmod(0o600)
    job = project.submit(submitter, UPPER, str(project.top / "note[s]/?"))
    # Neither the size nor the modification time shows this edit, and a change of the mode is none.
    before = a.stat()
    a.write_text("later a")
    os.utime(a, ns=(before.st_atime_ns, before.st_mtime_ns))
    b.chmod(0o640)
    os.chown(b, -1, 4242)
    for _ in range(2):
        assert "was edited after its upload" in project.deliver(reader, job, code=1)
        assert project.contents == {"a": "later a", "a.~shard-0~": "FIRST A", "b": "FIRST B"}
    assert [(project.notes / name).stat().st_mode & 0o777 for name in ("a", "a.~shard-0~", "b")] == [0o600, 0o600, 0o640]
    assert b.stat().st_gid == 4242
    assert not project.client.json("gather", "show", job)["collected"]
    (project.notes / "a.~shard-0~").write_text("merged by hand")
    b.write_text("an edited result")
    project.deliver(reader, job, code=1)
    assert project.contents == {
        "a": "later a", "a.~shard-0~": "merged by hand", "a.~shard-0-2~": "FIRST A", "b": "an edited result", "b.~shard-1~": "FIRST B"}


@pytest.mark.parametrize("how", CLIENTS)
def test_unedited_inputs_are_replaced_and_old_results_too(project, how):
    jobs = [project.submit(how, leaf) for leaf in (UPPER, UPPER.replace("tr a-z A-Z", "wc -c"))]
    for job in jobs:
        assert project.deliver(how, job, out="../results") == ""
    assert (project.top / "../results/notes/a").read_text() == "7\n"
    for reader in (how, *CLIENTS):
        assert project.deliver(reader, jobs[0]) == ""
        assert project.contents == {"a": "FIRST A", "b": "FIRST B"}


@pytest.mark.parametrize("how", CLIENTS)
@pytest.mark.parametrize("event", ["the record is lost", "the folder is moved"])
def test_an_input_that_is_not_recognised(project, how, event):
    job = project.submit(how, UPPER)
    if event == "the record is lost":
        shutil.rmtree(project.top.parent / ".local", ignore_errors=True)
    else:
        project.client.directory = project.top.rename(project.top.with_name("moved"))
        project.notes = project.client.directory / "notes"
    project.client.run("gather", "result", job)
    (project.notes / "a").write_text("later")
    assert "may be its input" in project.deliver(how, job, code=1)
    assert project.contents == {"a": "later", "a.~shard-0~": "FIRST A", "b": "FIRST B"}


@pytest.mark.parametrize("how", CLIENTS)
def test_inputs_are_no_leftovers(project, how):
    (project.top / "script").write_text("true")
    assert project.deliver(how, project.submit(how, BESIDE, shipped=["script"])) == ""
    (project.notes / "b").unlink()
    said = project.deliver(how, project.submit(how, BESIDE, shipped=["script"]))
    assert "1 file that this job did not write" in said and "notes/b.copy" in said and "remove" not in said


def test_other_kinds_of_input(project):
    first = project.submit("command", 'cat "$1"')
    (project.top / "sheet").write_text("path\nnotes/a\n")
    leaf = 'mkdir -p "$COTERIE_OUT/notes"; echo result >"$COTERIE_OUT/notes/a"'
    kinds = (["--input=notes/a", "--shards=1"], ["--index=1", "--workdir=notes"], ["--files=note*/"], ["--index=1", "--file-from", first],
             ["--rows=sheet", "--file-column=path"])
    jobs = [project.client.run("scatter", "--detach", *kind, "--leaf", leaf).strip() for kind in kinds]
    (project.notes / "a").write_text("later")
    for job in jobs:
        assert "was edited after its upload" in project.deliver("command", job, code=1)
    done = project.client.attempt("gather", "result", jobs[0], "--shard=0", "--out=.")
    assert done.returncode == 1 and project.contents["a"] == "later"


def test_an_edit_during_a_job_without_a_state_folder(project):
    project.client.environment["XDG_STATE_HOME"] = "/dev/null/state"
    (project.notes / "a").chmod(0o666)
    done = project.client.attempt("scatter", "--files=notes/a", "--out=.", "--leaf", f"{UPPER}; printf later >{project.notes}/a")
    assert done.returncode == 1 and "was edited after its upload" in done.stderr
    assert project.contents == {"a": "later", "a.~shard-0~": "FIRST A", "b": "first b"}
