"""Which files a job ships, and how."""

import os
import subprocess
import tarfile
from pathlib import Path

import pytest
from clusters import TIMEOUT, write

import coterie
from coterie._files import _git
from coterie._files._archive import Link, pack, project_tree


@pytest.fixture(autouse=True)
def home(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    home = tmp_path_factory.mktemp("home")
    write(home, {".gitconfig": "[user]\nname = test\nemail = test@localhost\n[protocol]\nallow = always\n"})
    monkeypatch.setenv("HOME", str(home))
    for name in [name for name in os.environ if name.startswith(("GIT_", "XDG_CONFIG_HOME"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    return home


def shell(directory: Path, script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True, timeout=TIMEOUT)


def shipped(root: Path, *files: Path) -> set[str]:
    return {name for name in project_tree(root, files) if not (root / name).is_dir()}


@pytest.mark.parametrize("has_git", [True, False])
def test_a_workdir_has_the_files_that_git_would_add(has_git: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if not has_git:
        monkeypatch.setattr("shutil.which", lambda _: None)
    names = ["a.log", "keep.log", "build/x", "src/build", "src/top", "top", "src/deep/b.log", "src/é.tmp", "src/c.log", "c.tmp"]
    write(tmp_path, dict.fromkeys(names, "") | {".gitignore": "*.log\n!keep.log\nbuild/\n/top\n", "src/.gitignore": "*.tmp\n!c.log\n"})
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True, timeout=TIMEOUT)
    for root in (tmp_path, tmp_path / "src"):
        listed = subprocess.check_output(["git", "ls-files", "-zo", "--exclude-per-directory=.gitignore"], cwd=root, timeout=TIMEOUT)
        assert {name for name in project_tree(root, []) if (root / name).is_file()} == set(listed.decode().split("\0")[:-1])


def test_keys_and_outward_links_stay_behind(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    write(tmp_path, {"shop.txt": "coterie-credential-v1:abc", "secret": "0f" * 32 + "\n", "a.sha256": "0f" * 32, "env/pyvenv.cfg": ""})
    (tmp_path / "out").symlink_to(tmp_path.parent)
    (tmp_path / "in").symlink_to(tmp_path / "a.sha256")
    assert project_tree(tmp_path, []) == {"a.sha256": tmp_path / "a.sha256", "in": Link("a.sha256")}
    assert len(caplog.records) == 3
    assert "secret" in project_tree(tmp_path, [tmp_path / "secret"])


def test_tokens_stay_behind(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    write(tmp_path, {"token": "coterie-join-v1.AQ\n", "welcome": "coterie-login-v1.AQ\n", "notes": "coterie-join is a command"})
    assert list(project_tree(tmp_path, [])) == ["notes"]
    assert len(caplog.records) == 2


def test_git_decides_in_a_repository(tmp_path: Path, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wanted = ["tracked.json", "all/d/b.py", "out/keep/f", "nested/own.dat", ":odd*", "new\nline"]
    unwanted = ["other.json", "all/d/c.txt", "out/x", ".env", "secrets.yml", "nested/.env", "deleted", "cluster.key", "__pycache__/a.pyc"]
    rules = {".gitignore": "*.json\n*.dat\nout/**\n!out/keep/\n!out/keep/**\nbuild/\n", "all/.gitignore": "*\n!*/\n!*.py\n"}
    main = tmp_path / "main"
    write(main, dict.fromkeys(wanted + unwanted + ["build/made"], "x") | rules)
    write(home, {".config/git/ignore": ".env\n"})
    shell(tmp_path, "git init library; cd library; touch table.dat; git add .; git commit -m a")
    shell(main, "git init; git add -f tracked.json deleted cluster.key; git commit -m a; rm deleted; echo secrets.yml >>.git/info/exclude")
    shell(main, "git worktree add ../tree; touch ../tree/secrets.yml; git init nested; git submodule add ../library vendor")
    shell(main, "mkdir -p empty/inner empty/build")
    monkeypatch.setenv("GIT_DIR", str(tmp_path / "library/.git"))
    assert shipped(main) == {*wanted, ".gitignore", ".gitmodules", "vendor/table.dat"}
    assert [name for name in project_tree(main, []) if name.startswith(("empty", "build"))] == ["empty", "empty/inner"]
    assert shipped(tmp_path / "tree") == {"tracked.json", "deleted"}
    assert shipped(main / "all") == {"d/b.py"}
    assert shipped(main / "build") == {"made"}
    assert shipped(main, main / "other.json") - shipped(main) == {"other.json"}
    assert {name.removeprefix("main/") for name in shipped(tmp_path) if name.startswith("main/")} == shipped(main)


def test_git_runs_no_monitor_and_has_a_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell(tmp_path, "git init; mkdir empty; touch a; git add a; git config core.fsmonitor 'touch ran; false'")
    assert shipped(tmp_path) == {"a"} and not (tmp_path / "ran").exists()
    shell(tmp_path, "rm .git/index; mkfifo .git/index")
    monkeypatch.setattr(_git, "_DEADLINE_SECONDS", 0.2)
    with pytest.raises(coterie.CoterieError, match="git did not list"):
        shipped(tmp_path)


def test_a_damaged_repository_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    write(tmp_path, {".git": "gitdir: gone", ".gitignore": "b", "a": "", "b": ""})
    assert shipped(tmp_path) == {".gitignore", "a"}
    assert "git cannot list" in caplog.text


def test_times_and_modes_are_packed(tmp_path: Path) -> None:
    write(tmp_path, {"folder/run": "", "whole": ""})
    for name, mode, time in (
        ("folder/run", 0o750, 1_700_000_000_000_000_001),
        ("folder", 0o710, 1_500_000_000),
        ("whole", 0o444, 7 * 10**9),
    ):
        (tmp_path / name).chmod(mode)
        os.utime(tmp_path / name, ns=(0, time))
    with pack(project_tree(tmp_path, [])) as file, pack(project_tree(tmp_path, [])) as again, tarfile.open(fileobj=file) as archive:
        found = [(entry.name, entry.mode, entry.pax_headers.get("mtime", entry.mtime)) for entry in archive]
        assert found == [("folder", 0o710, "1.500000000"), ("folder/run", 0o750, "1700000000.000000001"), ("whole", 0o444, 7)]
        file.seek(0)
        assert file.read() == again.read()


@pytest.mark.parametrize("named", ["../b/data", "../b/data/f", "../c/data", "../c/f", "f/inner"])
def test_no_file_replaces_another(named: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, dict.fromkeys(["a/data/f", "a/f", "b/data/f", "c/data", "c/f/inner"], ""))
    monkeypatch.chdir(tmp_path / "c")
    with pytest.raises(ValueError, match="named (data|f|data/f): rename one"):
        pack(project_tree(tmp_path / "a", [named]))


def test_a_named_path_may_lead_through_a_shipped_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, {"v2/model.bin": "", ".gitignore": "*.bin"})
    (tmp_path / "latest").symlink_to("v2")
    monkeypatch.chdir(tmp_path)
    assert set(project_tree(".", ["latest/model.bin", "v2"])) == {".gitignore", "latest", "v2", "v2/model.bin"}


IGNORE_RULES = [
    "*\n!*/\n!*.py",
    "out/**\n!out/*.py",
    "out/*\n!out/deep/",
    "*.log\n!src",
    "deep/ ",
    "**/deep/*.log",
    "src/**/",
    "/*\n!/src/",
    "#a/\n\n/\n!",
]


@pytest.mark.parametrize("first", IGNORE_RULES)
def test_ignore_rules_outside_a_repository_agree_with_git(tmp_path: Path, first: str) -> None:
    project = tmp_path / "project"
    folders = ["", "src/", "src/deep/", "src/src/", "out/", "out/deep/"]
    write(project, {folder + name: "" for folder in folders for name in ("a.py", "b.log")} | {"deep": ""})
    subprocess.run(["git", "init", "-q", tmp_path / "other"], check=True, timeout=TIMEOUT)
    listing = ["git", f"--git-dir={tmp_path}/other/.git", "--work-tree=.", "ls-files", "-o", "--exclude-per-directory=.gitignore"]
    for second in IGNORE_RULES:
        write(project, {".gitignore": f"{first}\n{second}\n"})
        assert shipped(project) == set(subprocess.check_output(listing, cwd=project, text=True, timeout=TIMEOUT).split()), second


def test_a_project_below_an_ignored_directory_is_shipped_whole(tmp_path: Path) -> None:
    write(tmp_path, {".git": "gitdir: gone", ".gitignore": "build/\n*.log\n", "build/project/a.log": ""})
    assert shipped(tmp_path / "build/project") == {"a.log"}
