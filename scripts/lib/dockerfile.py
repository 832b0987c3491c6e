"""The steps of a Dockerfile, carried out on fresh systems: for machines on which no Docker engine runs.

Each step is a layer, and each stage sees what a stage of `docker build` sees: its base image, and the files that COPY brings.
The official images that the Dockerfile starts from are Debian 12, one of them with the Swift toolchain.
"""

import contextlib
import fnmatch
import glob
import json
import os
import re
import shlex
import shutil
import string
import subprocess
import time

from fresh_system import Failure, System, clone, debian, new_layer, note, remove, swift_binds, swift_system

IMAGES = [(r"swift:[\w.]+-bookworm", swift_system, swift_binds), (r"debian:(bookworm|12)(-slim)?", debian, lambda: [])]


class Stage:
    def __init__(self, image):
        for pattern, layers, binds in IMAGES:
            if re.fullmatch(pattern, image):
                self.layers, self.binds = list(layers()), binds()
                break
        else:
            raise Failure(f"Dockerfile: the image {image} is none that a fresh Debian 12 can stand for")
        self.directory, self.environment, self.settings = "/", {}, {}

    def system(self, binds=()):
        system = System(self.layers, [*self.binds, *binds])
        system.environment.update(self.environment)
        return system


def instructions(text):
    """(line, word, rest) of each instruction, with the lines that it goes on over joined."""
    joined, begun = "", 0
    for number, line in enumerate(text.splitlines(), 1):
        if line.lstrip().startswith("#") or not joined and not line.strip():
            continue
        begun = begun if joined else number
        joined += line.rstrip()
        if joined.endswith("\\"):
            joined = joined[:-1]
            continue
        word, _, rest = joined.strip().partition(" ")
        yield begun, word.upper(), rest.strip()
        joined = ""


def context(work, root):
    """The directory that `docker build` would send: the repository without what .dockerignore names."""
    directory = os.path.join(work, "context")
    remove(directory)
    clone(directory)
    rules = []
    if os.path.exists(os.path.join(root, ".dockerignore")):
        with open(os.path.join(root, ".dockerignore")) as file:
            rules = [line.strip() for line in file if line.strip() and not line.startswith("#")]

    def ignored(name):
        found = False
        for rule in rules:
            pattern = rule.lstrip("!").strip("/")
            parts = name.split("/")
            prefixes = ["/".join(parts[:i]) for i in range(1, len(parts) + 1)]
            plain = pattern[3:] if pattern.startswith("**/") else None
            if any(fnmatch.fnmatchcase(p, pattern) for p in prefixes) or plain and any(fnmatch.fnmatchcase(p, plain) for p in parts):
                found = not rule.startswith("!")
        return found
    for path, directories, files in os.walk(directory, topdown=False):
        for name in files:
            if ignored(os.path.relpath(os.path.join(path, name), directory)):
                os.remove(os.path.join(path, name))
        if not os.listdir(path):
            os.rmdir(path)
    return directory


def copy(stage, sources, target, place):
    """COPY: a layer with the files. A directory's content is copied, not the directory."""
    into = target.endswith("/") or len(sources) > 1
    target = os.path.normpath(os.path.join(stage.directory, target))
    layer = new_layer()
    for source in sources:
        found = glob.glob(place + "/" + source.lstrip("/"))
        if not found:
            raise Failure(f"Dockerfile: COPY {source}: there is no such file")
        for path in found:
            if os.path.isdir(path):
                shutil.copytree(path, layer + target, symlinks=True, dirs_exist_ok=True)
            else:
                end = os.path.join(target, os.path.basename(path)) if into or target == "/" else target
                os.makedirs(os.path.dirname(layer + end), exist_ok=True)
                shutil.copy2(path, layer + end)
    return layer


def bound(stages, mounts, work):
    """`RUN --mount=type=bind`: files of another stage, for one step. Other kinds of mounts only save time."""
    binds = []
    for mount in mounts:
        options = dict(option.partition("=")[::2] for option in mount.split(","))
        if options["type"] == "bind":
            place = os.path.join(work, f"mount{len(binds)}")
            remove(place)
            with stages[options["from"]].system() as other:
                shutil.copytree(other.path(options["source"]), place, symlinks=True)
            binds.append(("ro", place, options["target"]))
    return binds


@contextlib.contextmanager
def build(work, root, packages=None):
    """Carries out every step, then the image's own command, and yields the image's layers. `packages` is a directory that
    scripts/package has filled: it replaces that step, which would take a second release build."""
    note("== The steps of the Dockerfile, each stage on a fresh Debian 12")
    sent, stages, made, stage, arguments = context(work, root), {}, [], None, {}
    try:
        with open(os.path.join(root, "Dockerfile")) as file:
            steps = list(instructions(file.read()))
        for line, word, rest in steps:
            begun = time.monotonic()
            if word == "FROM":
                image, _, name = string.Template(rest).substitute(arguments).partition(" AS ")
                stage = stages[name.strip() or str(len(stages))] = Stage(image.strip())
            elif word == "ARG" and stage is None:
                name, _, value = rest.partition("=")
                arguments[name] = value
            elif (word, rest) == ("RUN", "scripts/package --upgrade-libraries") and packages:
                made.append(copy(stage, ["."], ".build/package", packages))
                stage.layers.append(made[-1])
                rest += " (taken from the earlier build)"
            elif word == "RUN":
                mounts = re.findall(r"--mount=(\S+)", rest)
                rest = re.sub(r"^(--mount=\S+\s+)+", "", rest)
                with stage.system(bound(stages, mounts, work)) as system:
                    system.run(["mkdir", "-p", stage.directory])
                    words = json.loads(rest) if rest.startswith("[") else ["sh", "-c", rest]
                    done = system.run(words, stage.directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
                    if done.returncode != 0:
                        raise Failure(f"Dockerfile:{line}: exit code {done.returncode}: {rest}\n{done.stdout[-4000:]}")
                    layer = system.keep_changes()
                made.append(layer)
                stage.layers.append(layer)
            elif word == "COPY":
                words = shlex.split(rest)
                options = [w for w in words if w.startswith("--")]
                *sources, target = [w for w in words if not w.startswith("--")]
                source = next((o.partition("=")[2] for o in options if o.startswith("--from=")), None)
                if source is None:
                    layer = copy(stage, sources, target, sent)
                else:
                    with stages[source].system() as other:
                        layer = copy(stage, sources, target, other.path(""))
                made.append(layer)
                stage.layers.append(layer)
            elif word == "WORKDIR":
                stage.directory = os.path.join(stage.directory, rest)
            elif word in ("ENV", "ARG"):
                for pair in shlex.split(rest):
                    name, equals, value = pair.partition("=")
                    if equals:
                        stage.environment[name] = value
            elif word in ("ENTRYPOINT", "CMD", "VOLUME", "EXPOSE", "STOPSIGNAL", "LABEL", "HEALTHCHECK", "USER"):
                stage.settings[word] = rest
            else:
                raise Failure(f"Dockerfile:{line}: {word} is not understood here (scripts/lib/dockerfile.py)")
            note(f"   {time.monotonic() - begun:4.0f} s  {word} {' '.join(rest.split())[:100]}")
        size = sum(os.lstat(os.path.join(path, name)).st_size for layer in stage.layers for path, _, names in os.walk(layer)
                   for name in names)
        with stage.system() as system:
            done = system.run([*json.loads(stage.settings["ENTRYPOINT"]), "version"], capture_output=True, text=True)
            if done.returncode != 0:
                raise Failure(f"the image's program does not run: {done.stderr or done.stdout}")
        note(f"   an image of {size / 1e6:.0f} MB, whose program says: {done.stdout.splitlines()[0]}")
        yield stage.layers
    finally:
        for layer in made:
            remove(layer)
