"""Runs a job's commands one after another. It shares no code with Coterie, and asks git which files a project has.

A strict job's lines run under plain bash, and end where shell_steps.py says that they fail.
"""

import hashlib
import io
import itertools
import os
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from cases import Outcome
from shell_steps import FAILURES


@dataclass
class Reference:
    outcome: Outcome
    #: The output of each shard that succeeded.
    results: list[bytes] = field(default_factory=list)
    #: The exit code of each shard that failed for good; the negative number of a signal.
    failures: list[int] = field(default_factory=list)
    #: Regular expressions for the remedies that the messages about these failures must name.
    remedies: set[str] = field(default_factory=set)
    #: For each shard that succeeded, all that the manual says its cached result depends on: digests of the job's part, and of its own.
    keys: list[tuple[bytes, bytes]] = field(default_factory=list)
    #: Files that leaves have written in their working directory.
    discarded: set[str] = field(default_factory=set)
    #: Whether `results` are those of Coterie's shards. Otherwise all input was one shard.
    has_exact_cuts: bool = True
    #: The lines at the start of each result that the output has only once.
    header_lines: int = 0


def paths_below(directory):
    return sorted(str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_symlink() or path.is_file())


def files_below(directory):
    return {path: (directory / path).read_bytes() for path in paths_below(directory)}


def stamps(directory):
    return {path: (directory / path).lstat().st_mtime_ns for path in paths_below(directory)}


def listed_by_git(directory, environment):
    git = ["git"]
    if not (directory / ".git").exists():
        git += [f"--git-dir={directory.parent}/empty.git", "--work-tree=."]
        subprocess.run([*git, "init", "-q"], cwd=directory, env=environment, check=True, timeout=60)
    listing = subprocess.check_output([*git, "ls-files", "-zco", "--exclude-standard"], cwd=directory, env=environment, timeout=60)
    for path in map(os.fsdecode, listing.split(b"\0")[:-1]):
        if (directory / path / ".git").exists():
            yield from (str(Path(path, inner)) for inner in listed_by_git(directory / path, environment))
        elif os.path.lexists(directory / path):
            yield path


def shipped_paths(tree, project, environment):
    paths = set(listed_by_git(project, environment) if tree.is_workdir else [])
    return sorted(paths | contents(tree.named, project))


def ships_dangling_link(tree, project, environment):
    """Coterie rightly warns of a link whose target is ignored."""
    links = [entry for entry in tree.entries if entry.target]
    shipped = shipped_paths(tree, project, environment) if links else []
    return any(link.path in shipped and link.target not in shipped for link in links)


def contents(names, project):
    """These files, and the files in these folders."""
    paths = set()
    for named in names:
        paths |= {f"{named}/{path}" for path in paths_below(project / named)} if (project / named).is_dir() else {str(Path(named))}
    return paths


def copy(paths, source, target):
    target.mkdir(exist_ok=True)
    for path in paths:
        (target / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(source / path, target / path, follow_symlinks=False)


def words(job):
    """The arguments of a job with `args`. A strict one skips blank lines."""
    if job.input.format == "nul":
        return [record.removesuffix(b"\0") for record in job.input.records]
    lines = [record.removesuffix(b"\n").removesuffix(b"\r") for record in job.input.records]
    return [line for line in lines if line.strip() or not job.is_strict]


def combinations(axes):
    return [dict(zip(axes, map(str, values), strict=True)) for values in itertools.product(*axes.values())]


def shards(job, project):
    """The standard input, arguments and variables of each shard. Where the cuts are open, all input is one shard."""
    source = job.input
    if job.sharder == "index":
        return [(b"", [], {})] * job.value
    if job.sharder == "grid":
        return [(b"", [], variables) for variables in combinations(job.value)]
    if job.sharder == "rows":
        return [(b"", [], row | variables) for row in job.value for variables in combinations(job.grid)]
    if job.sharder == "files":
        paths = [project / path if job.has_absolute_paths else path.rstrip("/") for path in job.value]
        return [(b"", [path], variables) for path in paths for variables in combinations(job.grid)]
    if job.sharder == "args":
        return [(b"", [word], {}) for word in words(job)]
    if job.wants_raw_input:
        return [(source.data, [], {})]
    size = job.value if job.sharder == "lines" else len(source.records) or 1
    parts = [b"".join(source.header + source.records[start:start + size]) for start in range(0, len(source.records), size)]
    if not parts and (source.header or job.sharder == "shards"):
        parts = [b"".join(source.header)]
    # A byte order mark is no part of a header, but plain lines keep every byte.
    if source.encoding == "utf-8-sig" and not source.header:
        parts[0] = b"\xef\xbb\xbf" + parts[0]
    return [(part, [], {}) for part in parts]


def join(results, header_lines):
    first, *others = [result for result in results if result] or [b""]
    return first + b"".join(b"".join(result.split(b"\n", header_lines)[header_lines:]) for result in others)


def described(paths, directory):
    """The name, mode and content of each file."""
    files = [(path, directory / path) for path in sorted(paths)]
    return [(path, os.readlink(file) if file.is_symlink() else (file.stat().st_mode, file.read_bytes())) for path, file in files]


def own_files(job, arguments, variables, project):
    """Those that only this shard gets."""
    names = arguments if job.sharder == "files" else job.paths_of(variables) if job.sharder == "rows" else []
    return contents([Path(project, name).relative_to(project) for name in names], project)


def digest(*values):
    return hashlib.sha256(repr(values).encode()).digest()


def cache_keys(job, parts, project, shipped):
    options = [job.options.get(name) for name in ("setup", "shell", "tagged", "okExit", "env", "cpus", "gpus", "on", "template", "checkpoint")]
    context = digest(job.has_second_credential, job.is_strict, job.leaf, options, described(shipped, project))
    for number, (stdin, arguments, variables) in enumerate(parts):
        files = described(own_files(job, arguments, variables, project), project)
        place = (number, len(parts)) if job.sharder == "index" else None
        yield context, digest(stdin, [] if job.has_absolute_paths else arguments, files, variables, place)


def stream(job, inputs, execute):
    """A stream leaf gets all shards in one run. Returns the answer to each."""
    if "tagged" in job.options:
        lines = [[b"id%d-%d " % (shard, number) + line for number, line in enumerate(io.BytesIO(part))] for shard, part in enumerate(inputs)]
        answers = dict(line.split(b" ", 1) for line in io.BytesIO(execute(b"".join(itertools.chain(*lines)))) if b" " in line)
        return [b"".join(answers[line.split(b" ")[0]] for line in part) for part in lines]
    if "frames" not in job.options:
        answers = io.BytesIO(execute(b"".join(inputs)))
        return [b"".join(answers.readline() for _ in range(part.count(b"\n"))) for part in inputs]
    answers = io.BytesIO(execute(b"".join(len(part).to_bytes(4, "big") + part for part in inputs)))
    return [answers.read(int.from_bytes(answers.read(4), "big")) for _ in inputs]


def exit_code(job, reference):
    if reference.outcome.state == "succeeded":
        return 0
    if "propagate" in job.options:
        return reference.failures[0] if reference.failures[0] > 0 else 128 - reference.failures[0]
    return 7 if reference.results else 1


def ending_at_failures(line, report):
    """The line with an exit in place of each known failure. Before it exits, it writes the failure's index into the file `report`."""
    for index, failure in enumerate(FAILURES):
        line = line.replace(failure.text, f"echo {index} > {report}; exit")
    return line


def run(job, project, scratch, environment):
    options, numbers = job.options, itertools.count()
    containers = options.get("template", {}).get("spec", {}).get("containers", [])
    shell = options.get("shell", "bash" if job.is_strict else "sh")
    environment = environment | {one["name"]: one["value"] for leaf in containers for one in leaf["env"]} | options.get("env", {})
    shipped = paths_below(project) if "here" in options else shipped_paths(job.tree, project, environment)
    prepared = scratch / "prepared"
    copy(shipped, project, prepared)
    if "setup" in options:
        setup = f"{options['setup']}\nenv -0 > {scratch}/variables"
        subprocess.run([shell, "-c", setup], cwd=prepared, env=environment, check=True, timeout=60)
    entries = (scratch / "variables").read_bytes().split(b"\0")[:-1] if job.is_strict and "setup" in options else []
    exported = {name: value for name, _, value in (os.fsdecode(entry).partition("=") for entry in entries) if name != "PWD"}
    reference, files = Reference(Outcome("failed"), has_exact_cuts=job.has_exact_cuts, header_lines=job.result_header), {}

    def execute(command, stdin, arguments, variables, origin, paths):
        """Returns the output, or the exit code of a failure."""
        work, out, report = (scratch / f"{name}{next(numbers)}" for name in ("work", "out", "report"))
        out.mkdir()
        copy(paths, origin, work)
        if command == job.leaf and not job.has_absolute_paths:
            copy(own_files(job, arguments, variables, project), project, work)
        for folder in (Path(os.fsdecode(word)).parent for word in arguments if job.is_strict):
            if not folder.is_absolute() and ".." not in folder.parts and os.path.isdir(work / folder):
                (out / folder).mkdir(parents=True, exist_ok=True)
        before = stamps(work)
        own = exported if command == job.leaf else {}
        if job.is_strict:
            command = ending_at_failures(command, report)
            for name in ("HOME", "TMPDIR"):
                (place := scratch / f"{name}{next(numbers)}").mkdir()
                own = own | {name: str(place)}
        done = subprocess.run(
            [shell, "-c", command, options.get("shell", "sh"), *arguments], input=stdin, capture_output=True, cwd=work, timeout=120,
            env=environment | own | variables | {"COTERIE_OUT": str(out)},
        )
        if report.exists():
            reference.remedies.add((failure := FAILURES[int(report.read_text())]).remedy)
            return failure.code
        if done.returncode not in [0, *options.get("okExit", [])]:
            return done.returncode
        files.update(files_below(out))
        written = {path for path, stamp in stamps(work).items() if before.get(path) != stamp}
        if "inPlace" in options and command == job.leaf:
            files.update({path: file for path, file in files_below(work).items() if path in written})
        else:
            reference.discarded |= written
        return done.stdout

    def run_shard(number, stdin, arguments, variables):
        for attempt in range(1, options.get("retries", 3) + 2):
            counts = {"COTERIE_SHARD": str(number), "COTERIE_SHARDS": str(len(parts)), "COTERIE_ATTEMPT": str(attempt)}
            if isinstance(result := execute(job.leaf, stdin, arguments, variables | counts, prepared, paths_below(prepared)), bytes):
                break
        return result

    parts = shards(job, project)
    if "streamLeaf" in options:
        results = stream(job, [part[0] for part in parts], lambda stdin: execute(job.leaf, stdin, [], {}, prepared, paths_below(prepared)))
    else:
        results = (run_shard(number, *part) for number, part in enumerate(parts))
    result_files = {}
    for number, (result, key) in enumerate(zip(results, cache_keys(job, parts, project, shipped), strict=True)):
        if isinstance(result, bytes):
            result_files[f"{number:06}"] = result
            reference.results.append(result)
            reference.keys.append(key)
        else:
            reference.failures.append(result)
            if "failFast" in options:
                break
    has_succeeded = len(reference.results) >= options.get("minSuccess", 1) * len(parts)
    output = join(reference.results, job.result_header)
    if "merge" in options:
        (results := scratch / "results").mkdir()
        for name, result in result_files.items() if options.get("mergeFiles") else []:
            (results / name).write_bytes(result)
        output = execute(options["merge"], output, [], {"COTERIE_RESULTS": str(results)}, project, shipped) if has_succeeded else b""
    reference.outcome = Outcome("succeeded" if has_succeeded else "failed", output, files)
    reference.outcome.exit_code = exit_code(job, reference)
    return reference
