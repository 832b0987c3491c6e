"""Generates the directories that jobs ship, and writes them to disk."""

import os
import subprocess

from cases import Entry, Tree

FOLDERS = ["", "", "", "src/", "src/deep/", "build/", "données/", "a b/", "l" * 60 + "/" + "m" * 60 + "/"]
NAMES = ["main.py", "a.txt", "b c.txt", "run.sh", "notes.log", "keep.log", "table.dat", ".hidden", "-dash", "日本.txt", "it's", "[x].txt"]
PATTERNS = ["*.log", "!keep.log", "build/", "/a.txt", "*.dat", "src/**/*.txt", "deep", "*.txt", "!b c.txt", "*\n!*/\n!*.py", "build/**\n!build/*.sh"]
COMMIT = "git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test"


def moment(rng):
    return rng.randint(1_000_000_000, 1_700_000_000)


def files(rng, folders=FOLDERS):
    paths = sorted({rng.choice(folders) + rng.choice(NAMES) for _ in range(rng.randint(1, 9))})
    modes = [0o644, 0o644, 0o755, 0o600, 0o444, 0o750]
    return [Entry(path, f"{path} {rng.random()}\n".encode() * rng.choice([0, 1, 1, 50]), rng.choice(modes), moment(rng)) for path in paths]


def ignore_rules(rng):
    return "".join(pattern + "\n" for pattern in rng.sample(PATTERNS, rng.randint(1, 3))).encode()


def plain(rng):
    return Tree(files(rng, ["", "src/"]), is_workdir=True, is_plain=True)


def project(rng):
    tree = Tree(files(rng), is_workdir=rng.random() < 0.85)
    tops = sorted({entry.path.split("/")[0] for entry in tree.entries} - {"-dash"})
    if tops and (not tree.is_workdir or rng.random() < 0.3):
        tree.named = rng.sample(tops, min(len(tops), 2))
    if not tree.is_workdir:
        return tree
    if rng.random() < 0.3:
        tree.entries.append(Entry("link", target=rng.choice(tree.entries).path))
    for folder in rng.sample(["", "src/"], rng.randint(0, 2)):
        tree.entries.append(Entry(folder + ".gitignore", ignore_rules(rng), time=moment(rng)))
    if rng.random() < 0.6:
        add_repository(rng, tree)
    return tree


def add_repository(rng, tree):
    # --force tracks files although they are ignored.
    tree.git = ["git init -q", rng.choice(["git add .", "git add --force .", "true"])]
    if rng.random() < 0.3:
        tree.git.append(f"mkdir -p .git/info && echo '{rng.choice(PATTERNS[:5])}' >> .git/info/exclude")
    if rng.random() < 0.3:
        tree.git.append(f"echo '{rng.choice(PATTERNS[:5])}' > .git/ignored && git config core.excludesFile \"$PWD/.git/ignored\"")
    if rng.random() < 0.2:
        tree.git.append("touch deleted && git add --force deleted && rm deleted")
    if rng.random() < 0.25:
        tree.entries += files(rng, ["vendor/"])
        tree.git.insert(0, f"(cd vendor && git init -q && git add . && {COMMIT})")
        tree.git.insert(2, "git submodule -q add --force ./vendor vendor")


def makefile(rng):
    """A product that is older or newer than its source, and differs from what make would produce."""
    built = moment(rng)
    edited = built + rng.choice([-1, 1]) * rng.choice([0.25, 2, 86_400])
    entries = [
        Entry("Makefile", b"product: source\n\ttr a-z A-Z < source > product\n", time=built - 1),
        Entry("source", b"edited\n", time=edited),
        Entry("product", b"BUILT BEFORE\n", time=built),
    ]
    return Tree(entries, is_workdir=True, git=rng.choice([[], ["git init -q", "git add ."]]))


def write(tree, directory, environment):
    directory.mkdir()
    for entry in tree.entries:
        path = directory / entry.path
        path.parent.mkdir(parents=True, exist_ok=True)
        if entry.target:
            path.symlink_to(entry.target)
            continue
        path.write_bytes(entry.content)
        path.chmod(entry.mode)
        os.utime(path, (entry.time, entry.time))
    if tree.git:
        subprocess.run(["sh", "-ec", "\n".join(tree.git)], cwd=directory, env=environment, capture_output=True, check=True, timeout=60)
