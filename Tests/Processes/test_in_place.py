"""`--in-place` leaves a folder as the local loop would, and loses no file when that folder or the client is disturbed."""

import gzip
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time

import pytest
from cluster import REPOSITORY, TIMEOUT, isolate_mounts, until, workspace

CLIENTS = ("command", "python")
NAMES = ("plain", "a b/with space", "a b/deep/it's \"q\"", "-dash", "new\nline", "$x;&", "é", "e\u0301", "other/plain")
MODES = (0o644, 0o600, 0o664, 0o755, 0o640)
DOUBLE = 'sed -i s/x/xx/ "$1"'


def tree(top):
    """The kind, mode and content of everything below a folder."""
    def content(path):
        return os.readlink(path) if path.is_symlink() else path.read_bytes() if path.is_file() else None

    return {str(path.relative_to(top)): (oct(path.lstat().st_mode), content(path)) for path in top.rglob("*")}


class Folder:
    def __init__(self, cluster):
        self.client, self.node, self.home = cluster.client(), cluster.nodes[0], cluster.directory
        self.client.environment |= {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_KEY_FILE": str(cluster.key)}
        self.count = 0

    def begin(self, files):
        self.count += 1
        self.client.directory = self.top = self.home / f"project{self.count}"
        for name, content in files.items():
            (self.top / name).parent.mkdir(parents=True, exist_ok=True)
            (self.top / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return self

    @property
    def texts(self):
        return {name: content.decode() for name, (_, content) in tree(self.top).items() if content is not None and ".coterie-rep" not in name}

    @property
    def kept(self):
        return {"/".join(path.parts[len(self.top.parts) + 2:]): path.read_text() for path in self.top.glob(".coterie-replaced/*/**/*") if path.is_file()}

    def scatter(self, pattern, leaf, *options, code=0):
        done = self.client.attempt("scatter", "--in-place", "--files", pattern, "--leaf", leaf, *options)
        assert done.returncode == code, done.stderr
        return done

    def python(self, code, *words):
        start = f"import coterie, sys; cluster = coterie.connect('http://127.0.0.1:{self.node.http_port}')\n"
        return subprocess.run([sys.executable, "-c", start + code, *words], env=self.client.environment, cwd=self.client.directory,
                              capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def submit(self, how, pattern, leaf):
        if how == "command":
            return self.scatter(pattern, leaf, "--detach").stdout.strip()
        done = self.python("print(cluster.submit(sys.argv[2], shard_files=[sys.argv[1]], in_place=True).id)", pattern, leaf)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def deliver(self, how, job, *out, fails=False):
        if how == "command":
            done = self.client.attempt("gather", "result", job, *(f"--out={path}" for path in out))
        else:
            done = self.python("cluster.job(sys.argv[1]).save_files(*sys.argv[2:])", job, *out)
        assert (done.returncode != 0) == fails, done.stderr
        return done.stderr

    def run(self, how, pattern, leaf, fails=False):
        return self.deliver(how, self.submit(how, pattern, leaf), fails=fails)


@pytest.fixture
def folder(new_cluster):
    isolate_mounts()
    with new_cluster(1, http=True) as cluster:
        yield Folder(cluster)


def made_by(program, *words):
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")
    return subprocess.run([program, *words], capture_output=True, check=True, timeout=TIMEOUT).stdout


def compare_with_loop(folder, suffix, content, leaf, how="command", mask=0o022):
    names = [name + suffix for name in NAMES]
    folder.begin({**dict.fromkeys(names, content), "a b/unrelated": "stays"})
    for number, name in enumerate(names):
        (folder.top / name).chmod(MODES[number % len(MODES)])
    local = shutil.copytree(folder.top, folder.top.with_name(folder.top.name + "-local"))
    before, old_mask = tree(local), os.umask(mask)
    try:
        for name in names:
            subprocess.run(["bash", "-c", leaf, "bash", "./" * name.startswith("-") + name], cwd=local, check=True, timeout=TIMEOUT)
        said = folder.scatter(f"**/*{suffix}", leaf).stderr if how == "command" else folder.run(how, f"**/*{suffix}", leaf)
    finally:
        os.umask(old_mask)
    assert (tree(folder.top), said) == (tree(local), "")
    assert tree(local) != before


def test_the_tree_equals_that_of_the_local_loop(folder):
    mixed = 'mkdir -p "$1.d/empty"; cp "$1" "$1.d/copy"; ln -s copy "$1.d/link"; echo new > "$1.new"; chmod u+x,o-r "$1"'
    for how, mask in zip(CLIENTS, (0o002, 0o077), strict=True):
        for leaf in ('gzip "$1"', DOUBLE, mixed):
            compare_with_loop(folder, ".txt", "x\n", leaf, how, mask)


@pytest.mark.long
@pytest.mark.parametrize("program", ["convert", "ffmpeg", "cc"])
def test_so_it_does_with_real_programs(folder, program):
    if program == "convert":
        compare_with_loop(folder, ".jpg", made_by(program, "rose:", "jpg:-"), 'convert "$1" -strip "${1%.*}.png"')
    elif program == "ffmpeg":
        sound = made_by(program, "-f", "lavfi", "-i", "sine=d=0.1", "-f", "wav", "-")
        compare_with_loop(folder, ".wav", sound, 'ffmpeg -nostdin -v error -i "$1" "${1%.*}.flac"')
    else:
        made_by(program, "--version")
        compare_with_loop(folder, ".c", "int one(void) { return 1; }\n", 'cc -c "$1" -o "${1%.c}.o"')


def test_only_unchanged_inputs_with_delivered_results_are_deleted(folder):
    for submitter, reader in zip(CLIENTS, reversed(CLIENTS), strict=True):
        folder.begin({f"in/{name}": name for name in ("moved", "edited", "removed", "failed", "blocked", "open")} | {"in/blocked.z/x": "x"})
        leaf = 'case $1 in */removed) rm "$1";; */failed) mv "$1" "$1.z"; exit 65;; *) mv "$1" "$1.z";; esac'
        job = folder.submit(submitter, str(folder.top / "i[n]/*[dn]"), leaf)
        (folder.top / "in/edited").write_text("EDITED")
        before, folder.client.directory = folder.texts, folder.home
        folder.deliver(reader, job, str(folder.top) + "-out", fails=True)
        assert folder.texts == before
        assert sorted(os.listdir(f"{folder.top}-out/in")) == ["blocked.z", "edited.z", "moved.z", "open.z"]
        with open(folder.top / "in/open", "a") as writer:
            said = folder.deliver(reader, job, fails=True)
            writer.write(" and more")
        assert "is in the way" in said and ".coterie-replaced" in said
        assert folder.kept == {"in/open": "open and more"}
        del before["in/moved"], before["in/open"]
        assert folder.texts == before | {"in/moved.z": "moved", "in/edited.z": "edited", "in/open.z": "open"}


def test_a_batch_syncs_each_file_and_folder_once_before_any_input_goes(folder):
    made_by("strace", "-V")
    names = [f"top/d{number % 2}/{number}" for number in range(40)]
    job = folder.begin({name: name for name in names}).submit("command", "top/*/*", 'mv "$1" "$1.z"')
    folder.client.run("gather", "wait", job)
    trace = folder.home / "trace"
    subprocess.run(["strace", "-fyo", trace, "-e", "trace=fsync,/^rename", *folder.client.program, "gather", "result", job],
                   env=folder.client.environment, check=True, timeout=TIMEOUT)
    calls = trace.read_text()
    first_deletion = re.search(rf'rename\w*\([^"]*"{re.escape(str(folder.top))}/top/d\d/\d+"', calls).start()
    synced = [re.findall(rf"fsync\(\d+<{re.escape(str(folder.top))}/?([^>]*)>", part) for part in (calls[:first_deletion], calls[first_deletion:])]
    assert (sorted(synced[0]), synced[1]) == (sorted([name + ".z" for name in names] + ["", "top", "top/d0", "top/d1"]), [])
    assert folder.texts == {name + ".z": name for name in names}


def test_a_shard_may_take_the_name_that_an_earlier_one_of_its_batch_has_freed(folder):
    leaf = 'case $1 in a) mv a a.z;; b) mv b a;; c) mkdir b; mv c b;; esac'
    job = folder.begin({name: name for name in "abc"}).submit("command", "?", leaf)
    folder.client.run("gather", "wait", job)
    assert folder.deliver("command", job) == ""
    assert (folder.texts, folder.kept) == ({"a.z": "a", "a": "b", "b/c": "c"}, {})


def test_unseen_content_is_kept_and_nothing_is_written_twice(folder):
    for how in CLIENTS:
        folder.begin({"a.in": "a", "b.in": "b", "a.in.out": "the user's"})
        assert ".coterie-replaced" in folder.run(how, "*.in", 'cp "$1" "$1.out"')
        before = (folder.top / "b.in.out").stat()
        (folder.top / "a.in").write_text("A")
        job = folder.submit(how, "*.in", 'cp "$1" "$1.out"')
        assert folder.deliver(how, job) == ""
        assert (folder.texts["a.in.out"], folder.kept) == ("A", {"a.in.out": "the user's"})
        assert (folder.top / "b.in.out").stat().st_ctime_ns == before.st_ctime_ns
        (folder.top / "a.in.out").write_text("corrected")
        for reader in CLIENTS:
            folder.deliver(reader, job)
        assert folder.texts["a.in.out"] == "corrected"


def test_clashes_and_edits_lose_nothing(folder):
    for how in CLIENTS:
        folder.begin({"a": "x", "b": "x"})
        job = folder.submit(how, "?", f'{DOUBLE}; printf same > same; printf "$1" > last')
        (folder.top / "a").write_text("y")
        for _ in range(2):
            said = folder.deliver(how, job, fails=True)
            assert folder.texts == {"a": "y", "a.~shard-0~": "xx", "b": "xx", "same": "same", "last": "a", "last.~shard-1~": "b"}
        assert "was edited after its upload" in said


def test_linked_folders_also_on_another_disk(folder):
    for how in CLIENTS:
        (disk := folder.home / how).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "none", disk], check=True, timeout=TIMEOUT)
        try:
            folder.begin({f"../{how}/a": "x", f"../{how}/a.z": "unseen", "real/b": "x"})
            (folder.top / "photos").symlink_to(disk)
            (folder.top / "alias").symlink_to("real")
            folder.run(how, "photos/?", 'mv "$1" "$1.z"')
            assert (os.listdir(disk), (disk / "a.z").read_text(), folder.kept) == (["a.z"], "x", {"photos/a.z": "unseen"})
        finally:
            subprocess.run(["umount", disk], check=True, timeout=TIMEOUT)
        assert "would go with them" in folder.run(how, "real/*", 'mkdir alias; mv "$1" alias', fails=True)
        assert os.listdir(folder.top / "real") == ["b"]


def test_setups_caches_shipped_files_folders_and_later_stages(folder):
    folder.begin({"in/one/a": "a", "in/two/sub/b": "b", "tool": "tool", "notes": "notes"})
    leaf = ('mkdir __pycache__ .cache; touch __pycache__/x .cache/x; rm tool; printf +1 >> notes; '
            'find "$1" -type f -exec cat {} + > "results/${1#in/}"; rm -r "$1"')
    options = ("--file=tool", "--file=notes", "--setup", "mkdir results unused; touch made", "--cache", "--parallel=1", "--detach")
    first, second = (folder.scatter("in/*/", leaf, *options).stdout.strip() for _ in range(2))
    assert folder.client.run("scatter", "--from", first, "--files", "**", "--leaf", 'cat "$1"') == "notes+1ab"
    third = folder.scatter("in/*/", leaf, *options).stdout.strip()
    assert "reused 2 of 2" in folder.deliver("command", third)
    expected = {"tool": "tool", "notes": "notes+1", "results/one": "a", "results/two": "b"}
    assert (folder.texts, sorted(os.listdir(folder.top)), os.listdir(folder.top / "in")) == (expected, ["in", "notes", "results", "tool"], [])
    stage = ("scatter", "--in-place", "--from", second, "--files", "results/*", "--leaf", 'mv "$1" "$1.z"')
    assert f"first: coterie gather attach {second}" in folder.client.attempt(*stage).stderr
    later = folder.client.run(*stage, "--detach").strip()
    for how in CLIENTS:
        assert "are not in place yet" in folder.deliver(how, later, fails=True)
    folder.client.run("gather", "attach", second)
    folder.deliver("command", later)
    assert sorted(os.listdir(folder.top / "results")) == ["one.z", "two.z"]
    folder.client.run("scatter", "--cache", "--files", "tool", "--leaf", "cat")
    assert "--in-place" in folder.scatter("tool", "cat", "--cache").stderr
    assert "below one folder" in folder.scatter("tool", "true", "--files", str(folder.top / "results/*"), code=2).stderr


def test_a_large_project_returns_only_what_has_changed(folder):
    """The leaf works in an overlay, or with `--copy-files` in a copy, which it soon watches instead of comparing it."""
    for options in ((), ("--copy-files",)):
        files = {f"lib/{number % 7}/{number}": "x" for number in range(1_200)} | {f"src/{number}": "x" for number in range(30)}
        folder.begin(files)
        leaf = f'n=${{1#src/}}; printf y >> lib/$((n % 7))/$n; {DOUBLE}; mv "$1" "$1.z"; rm lib/0/700'
        assert folder.scatter("src/*", leaf, "--workdir=.", "--parallel=1", *options).stderr == ""
        changed = {f"lib/{number % 7}/{number}": "xy" for number in range(30)} | {f"src/{number}.z": "xx" for number in range(30)}
        assert folder.texts == {name: text for name, text in files.items() if name.startswith("lib")} | changed


def test_out_has_the_folders_of_the_argument_and_spares_equal_files(folder):
    folder.begin({"a/b/x": "x", "c/y": "y"})
    job = folder.client.run("scatter", "--detach", "--files", "**/?", "--leaf", '[ "$1" = c/y ] || cp "$1" "$COTERIE_OUT/$1"').strip()
    folder.deliver("command", job, "../out")
    before = (folder.home / "out/a/b/x").stat()
    for how in CLIENTS:
        folder.deliver(how, job, "../out")
        assert (folder.home / "out/a/b/x").stat().st_ctime_ns == before.st_ctime_ns
    assert os.listdir(folder.home / "out") == ["a"]


@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGINT])
def test_the_same_command_continues(folder, ending):
    folder.begin(dict.fromkeys("abc", "x"))
    words = ("?*", f'[ "$1" = a ] || sleep 0.7; {DOUBLE}; cp "$1" "$1.copy"', "--parallel=1")
    process = folder.client.start("../first", "scatter", "--in-place", "--files", words[0], "--leaf", *words[1:])
    until("the first file is delivered", (folder.top / "a.copy").exists)
    process.send_signal(ending)
    process.wait(TIMEOUT)
    assert "was interrupted" in folder.scatter(*words, "--dry-run").stderr
    assert "which was interrupted" in folder.scatter(*words[:2], "--parallel=2", "--retries=1").stderr
    assert folder.texts == {name + suffix: "xx" for name in "abc" for suffix in ("", ".copy")}


def interrupt(folder, words, until_there):
    process = folder.client.start("../interrupted", "scatter", "--in-place", "--files", words[0], "--leaf", *words[1:], "--parallel=1")
    until("a file is delivered", (folder.top / until_there).exists)
    process.send_signal(signal.SIGINT)
    process.wait(TIMEOUT)


@pytest.fixture
def gate():
    """A folder of the host. A leaf of `gated` waits as long as it has a file with the name of the leaf's input."""
    with workspace("/srv") as path:
        yield path


def gated(gate, leaf):
    return f'while [ -e "{gate}/$1" ]; do sleep 0.05; done; {leaf}'


@pytest.mark.parametrize("cache", [(), ("--cache",)], ids=["plain", "cached"])
@pytest.mark.parametrize("edited", ["nothing", "a", "tool"])
def test_a_continued_command_keeps_no_outdated_result(folder, gate, edited, cache):
    """It is interrupted twice. A result is shipped with the folder, and would be extended if its shard were given it."""
    folder.begin(dict.fromkeys("abc", "x") | {"tool": "1"})
    leaf = gated(gate, 'cat tool "$1" >> "$1.out"; date +%N > "$1.time"')
    words = ("?", leaf, "--workdir=.", *cache)
    for done, waiting in ("ab", "bc"):
        (gate / waiting).touch()
        interrupt(folder, words, done + ".time")
        (gate / waiting).unlink()
    before = folder.texts
    if edited != "nothing":
        (folder.top / edited).write_text("new")
    folder.scatter(*words)
    after = folder.texts
    assert [after[name + ".out"] for name in "abc"] == [after["tool"] + after[name] for name in "abc"]
    repeated = "".join(name for name in "ab" if after[name + ".time"] != before[name + ".time"])
    assert (repeated, folder.kept) == ({"nothing": "", "a": "ab" if cache else "a", "tool": "ab"}[edited], {})


def test_a_continued_command_notices_a_changed_tool_of_the_host(folder, gate):
    folder.begin({name: name for name in "ab"})
    leaf = gated(gate, f'cat {gate}/tool "$1" | tee "$1.out"')
    (gate / "tool").write_text("1")
    (gate / "b").touch()
    interrupt(folder, ("?", leaf, "--cache"), "a.out")
    (gate / "tool").write_text("22")
    (gate / "b").unlink()
    assert folder.scatter("?", leaf, "--cache").stdout == "22a22b"
    assert folder.texts == {"a": "a", "b": "b", "a.out": "22a", "b.out": "22b"}


def test_a_continued_command_names_an_edit_that_comes_too_late(folder, gate):
    folder.begin({"a": "x", "b": "x", "tool": "1"})
    leaf = gated(gate, 'cat tool >> "$1"; touch "$1.done"')
    (gate / "b").touch()
    interrupt(folder, ("?", leaf, "--file=tool", "--cache"), "a.done")
    (folder.top / "tool").write_text("22")
    (gate / "b").unlink()
    assert 'tool" has changed since' in folder.scatter("?", leaf, "--file=tool", "--cache").stderr
    assert (folder.texts["a"], folder.texts["b"]) == ("x1", "x22")


def test_a_continued_merge_does_not_pass_for_one_of_edited_inputs(folder, gate):
    folder.begin({"a": "x", "b": "x"})
    leaf = gated(gate, 'cp "$1" "$1.out"')
    (gate / "b").touch()
    process = folder.client.start("../killed", "scatter", "--in-place", "--files", "?", "--leaf", leaf, "--merge=cat", "--parallel=1")
    until("a file is delivered", (folder.top / "a.out").exists)
    process.kill()
    process.wait(TIMEOUT)
    (folder.top / "a").write_text("new")
    (gate / "b").unlink()
    assert 'a" has changed since' in folder.scatter("?", leaf, "--merge=cat", code=1).stderr
    folder.scatter("?", leaf, "--merge=cat")
    assert folder.texts["a.out"] == "new"


@pytest.mark.parametrize(("step", "expected"), [("echo $n >>out", {"a": "x", "out": "1\n2\n"}), ("echo $n >>a", {"a": "x1\n2\n"}),
                                                ("[ $n = 1 ] || echo $first >out", {"a": "x", "out": "2\n"})])
def test_a_checkpoint_loses_no_earlier_change(folder, step, expected):
    """The first attempt fails after one step. Only a shard that had changed nothing continues."""
    leaf = (f'first=$(($(cat state 2>/dev/null || echo 0) + 1)); for n in $(seq $first 2); do {step}; '
            'echo $n >state.tmp; mv state.tmp state; [ $COTERIE_ATTEMPT != 1 ] || { touch state.tmp; exit 1; }; done')
    folder.begin({"a": "x"}).scatter("a", leaf, "--checkpoint=state")
    assert folder.texts == expected


def test_root_leaves_a_changed_file_to_its_owner(folder):
    for how in CLIENTS:
        os.chown(folder.begin({"a": "x"}).top / "a", 1234, 1235)
        folder.run(how, "a", DOUBLE)
        status = (folder.top / "a").stat()
        assert (folder.texts, status.st_uid, status.st_gid) == ({"a": "xx"}, 1234, 1235)


def listing(top):
    return {entry.path: entry.inode() for folder in top.glob("d?") for entry in os.scandir(folder)}


def check_files(top, originals, edits, is_finished):
    files = {name: content for name, (_, content) in tree(top).items() if content is not None}
    for name, text in originals.items():
        is_edited, versions = name in dict(edits), (text.encode(), b"x" + text.encode())
        content = files.get(name, b"").partition(b"edit ")[0]
        if name + ".gz" in files:
            assert gzip.decompress(files[name + ".gz"]) == text.encode(), name
        if name.endswith(".sed"):
            assert content in (versions[1:] if is_finished and not is_edited else versions), name
        else:
            assert name + ".gz" in files or not is_finished and content == versions[0], name
            assert content in (b"", versions[0]) and (not is_finished or is_edited or name not in files), name
    everything = b"".join(files.values())
    assert [edit for edit in edits if edit[1].encode() not in everything] == []
    assert not is_finished or [name for name in tree(top) if ".coterie-" in name.replace(".coterie-replaced", "")] == []


def disturb(folder, kills, seed):
    """Kills the client while it changes the folder, and appends to inputs meanwhile. Each round ends with an undisturbed run."""
    rng, padding = random.Random(seed), "-" * 20_000
    while kills > 0:
        names = [f"d{number % 4}/{number}.{'sed' if number % 2 else 'zip'}" for number in range(60)]
        originals = {name: f"x {name} {padding}\n" for name in names}
        folder.begin(originals)
        words = ("scatter", "--in-place", "--files", "d?/*", "--leaf", f'case $1 in *.sed) {DOUBLE};; *) gzip "$1";; esac')
        edits = []

        while True:
            before, process = listing(folder.top), folder.client.start("../killed", *words)
            while process.poll() is None and listing(folder.top) == before:
                time.sleep(0.0002)
            deadline = time.monotonic() + rng.random() * 0.004
            if rng.random() < 0.5:
                edits.append((rng.choice(names), f"edit {len(edits)}.\n"))
                with open(folder.top / edits[-1][0], "a") as file:
                    file.write(edits[-1][1])
            time.sleep(max(0, deadline - time.monotonic()))
            if kills > 0:
                process.kill()
            code = process.wait(TIMEOUT)
            job = max(folder.home.glob(".local/state/coterie/uploads/*+place"), key=os.path.getmtime)
            has_ended = code != -signal.SIGKILL or b"\0ended\n" in job.read_bytes()
            check_files(folder.top, originals, edits, has_ended)
            if has_ended:
                assert code in (0, 1, -signal.SIGKILL), (folder.home / "killed.log").read_text()
                break
            kills -= 1


def test_some_kills_and_edits_lose_no_file(folder):
    disturb(folder, 10, seed=1)


@pytest.mark.long
def test_200_kills_and_edits_lose_no_file(folder):
    disturb(folder, 200, seed=2)
