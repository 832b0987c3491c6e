"""The parts of scripts/fresh."""
import argparse
import contextlib
import doctest
import glob
import itertools
import os
import pathlib
import re
import shlex
import shutil
import signal
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import acceptance
import dockerfile
import pages
import releases
from fresh_system import (ROOT, Failure, System, certificate_binds, check_machine, clone, debian, new_layer, note, remove,
                          remove_what_others_left, swift_binds, swift_system, with_packages)
from tally import Tally

CLONE = "/root/coterie"
# The longest that one command may take: on a page, and in a clone, where it may build and test everything.
ON_A_PAGE, IN_A_CLONE = 300, 4800
# Its build is not sensitive to load, so the package and the pages are checked meanwhile.
ALL_TESTS = "scripts/test --all"
#: The pages whose commands for a clone build and test it.
TESTING_PAGES = ["README.md", "CONTRIBUTING.md"]
BEGUN = time.monotonic()
ENDING_LINES = 45


def clock(seconds):
    return f"{int(seconds) // 60:3}:{int(seconds) % 60:02}"


class LineLog:
    """Passes on what a terminal shows, line by line: without colours, and without what was drawn over."""

    def __init__(self):
        self.line, self.last = "", time.monotonic()

    def __call__(self, text):
        *lines, self.line = (self.line + text).split("\n")
        for line in lines:
            self.write(line)
        # A line that is only drawn again, as progress is, shows once a minute that something goes on.
        if self.line and time.monotonic() > self.last + 60:
            self.write(self.line)

    def write(self, line):
        self.last = time.monotonic()
        note(pages.screen(line)[0])

    def stamp(self, text):
        """A line with the time since the beginning."""
        self.write(f"[{clock(time.monotonic() - BEGUN)}] {text}")


class Results:
    """What was found on the pages: of each command whether it did what its page says."""

    def __init__(self):
        self.good, self.bad, self.blocks_not_run = 0, [], []
        self.tests, self.checks = Tally(), Tally()
        self.phases = []
        #: The end of what each failed command printed. That of scripts/test names the failed tests.
        self.endings: list[list[str]] = []

    @contextlib.contextmanager
    def phase(self, name):
        begun = time.monotonic()
        try:
            yield
        finally:
            self.phases.append((begun - BEGUN, time.monotonic() - begun, name))

    def add(self, other):
        self.good += other.good
        self.bad += other.bad
        self.blocks_not_run += other.blocks_not_run
        self.checks += other.checks
        self.phases += other.phases
        self.endings += other.endings

    def run(self, terminal, block, seconds, log=None, around=lambda command: contextlib.nullcontext()):
        for command in block.commands:
            if log:
                log.stamp(f"$ {command.text}")
            try:
                with around(command):
                    wrong = pages.run_command(terminal, command, seconds)
            except TimeoutError as error:
                self.bad.append(f"{block.page}:{command.line}")
                raise Failure(f"{block.page}:{command.line}: no end within {seconds} s: {command.text}\n{error}") from None
            if log:
                log.stamp("done" if not wrong else "not what the page says")
            if not wrong:
                self.good += 1
                continue
            self.bad.append(f"{block.page}:{command.line}")
            self.endings.append([f"== The end of {block.page}:{command.line}: $ {command.text}", *wrong[-ENDING_LINES:]])
            note(f"   {block.page}:{command.line}: $ {command.text}\n     the page says:")
            for line in command.expected:
                note(f"       {line}")
            note(f"     {wrong[0]}")
            for line in wrong[1:]:
                note(f"       {line}")

    def tell(self):
        if self.blocks_not_run:
            note("== Blocks of commands that are not run here")
            for block in self.blocks_not_run:
                note(f"   {block.page}:{block.line}: {block.reason or block.place}")
        note(f"== {self.good} commands did what their pages say, {len(self.bad)} did not"
             + "".join(f"\n   {place}" for place in self.bad))

    def finish(self, is_complete: bool) -> int:
        """Prints the summary, which is the last line of a run, and returns the exit code."""
        self.tell()
        note("== Phases, which may overlap\n    start    time")
        for begun, seconds, name in sorted(self.phases) + [(0, time.monotonic() - BEGUN, "everything")]:
            note(f"   {clock(begun)}  {clock(seconds)}  {name}")
        # Again, because the log of CI may show only the last lines.
        for line in itertools.chain(*self.endings[-3:]):
            note(line[:300])
        commands = Tally(self.good, len(self.bad))
        note(f"== Tests: {self.tests}" + f"\n== Acceptance checks: {self.checks}" * (self.checks != Tally()))
        total = self.tests + self.checks + commands + Tally(failed=0 if is_complete else 1)
        note(str(total))
        return 1 if total.failed else 0


def all_pages(root=ROOT):
    return [*TESTING_PAGES, "cluster-configs/README.md"] + sorted(glob.glob("docs/**/*.md", root_dir=root, recursive=True))


def start_pages() -> list[str]:
    return [name for name in all_pages() if name in TESTING_PAGES or name.startswith("docs/start/")]


def read(names, root=ROOT):
    """The blocks of the pages; refuses pages that are not written as pages.py wants them."""
    found, faults = {}, []
    sources = "\n".join(path.read_text() for kind in ("swift", "c") for path in pathlib.Path(root, "Sources").rglob("*." + kind))
    for name in names:
        found[name], wrong = pages.read_page(os.path.join(root, name), name)
        faults += wrong
        text = pathlib.Path(root, name).read_text()
        faults += [f"{name}:{line}: no program prints: {message}" for line, message in pages.unknown_messages(text, sources)]
    if faults:
        raise Failure("\n".join(faults))
    return found


# --- Parts


def describe(error):
    return f"fresh: {error}" if isinstance(error, Failure) else "".join(traceback.format_exception(error))


@contextlib.contextmanager
def in_background(results, task):
    """Runs `task(results)` meanwhile, and waits for it at the end. Its failure counts as one check, and ends nothing else."""
    own = Results()

    def run_task():
        try:
            task(own)
        except Exception as error:
            note(describe(error))
            own.checks.failed += 1

    # A daemon, so that Ctrl-C does not wait for it.
    thread = threading.Thread(target=run_task, daemon=True)
    thread.start()
    try:
        yield
    except Exception:
        thread.join()
        raise
    else:
        thread.join()
    finally:
        results.add(own)


def enabled_services(system: System) -> set[str]:
    """What starts at boot, apart from the units of systemd itself."""
    links = [link for pattern in ("systemd/system/*.wants/*", "rc[2-5].d/S*") for link in glob.glob(system.path("/etc/" + pattern))]
    return {name for name in map(os.path.basename, links) if not name.startswith(("getty@", "remote-fs.", "systemd-"))}


def run_clone(work, results, names, beside_tests=None):
    """The commands for a clone, on a fresh Debian with the Swift toolchain: they install, build, start a cluster and test.

    `beside_tests(results)` begins with scripts/test --all, and has ended before the next command, which may need the same ports."""
    @contextlib.contextmanager
    def around(command):
        with contextlib.ExitStack() as stack:
            if command.text.startswith(ALL_TESTS) and pending:
                stack.enter_context(in_background(results, pending.pop()))
            with results.phase(command.text.partition("#")[0].strip()):
                yield

    pending = [beside_tests] if beside_tests else []
    place = os.path.join(work, "clone")
    if not os.path.exists(place):
        clone(place)
    note("== What stands on the pages for a clone, on a fresh Debian 12 with the Swift toolchain")
    with System(swift_system(), [*swift_binds(), ("rw", place, CLONE)]) as system:
        log, enabled = LineLog(), enabled_services(system)
        system.environment.update(COTERIE_TEST_STRICT="1")
        if "README.md" not in names:
            system.check("scripts/install-packages build", CLONE)
        terminal = pages.Terminal(system, CLONE, echo=log)
        for block in itertools.chain(*read(names).values()):
            if block.place == "clone":
                results.run(terminal, block, IN_A_CLONE, log, around)
                results.tests += Tally.take(pathlib.Path(place))
                # After any other failure the run continues, so that it reports all of them.
                if results.bad and not os.path.exists(place + "/.build/release/coterie-unpack"):
                    raise Failure("the release build failed")
        terminal.close()
        if changed := enabled ^ enabled_services(system):
            raise Failure(f"the scripts have changed what starts at boot: {', '.join(sorted(changed))}")
    if pending or "README.md" in names and not results.tests.passed:
        raise Failure(f"not all tests have run: `console clone` blocks must run scripts/test and {ALL_TESTS}, and they must build")


def make_package(work, place=None):
    """Coterie's Debian package, made in a fresh system; from the build in `place` if there is one."""
    built = place is not None
    if not built:
        place = os.path.join(work, "clone")
        if not os.path.exists(place):
            clone(place)
    note("== scripts/package, on a fresh Debian 12 with the Swift toolchain")
    with System(swift_system(), [*swift_binds(), ("rw", place, CLONE)]) as system:
        # These packages are only tested, and the default level takes minutes beside a build.
        system.environment.update(XZ_OPT="-0", DPKG_DEB_COMPRESSOR_LEVEL="1")
        system.check("scripts/package" + (" --no-build" if built else ""), CLONE)
    return glob.glob(place + "/.build/package/*.deb") + glob.glob(place + "/.build/package/*.tar.xz")


def first_result(files):
    """What somebody does who got the package: install it, start a cluster, spread a first job. Tells how long that takes."""
    package = next(path for path in files if path.endswith(".deb"))
    with System(debian(), [("ro", os.path.dirname(package), "/mnt/package")]) as system:
        begun = time.monotonic()
        system.check(f"apt-get update -qq && apt-get install -y -qq /mnt/package/{shlex.quote(os.path.basename(package))} >/dev/null 2>&1")
        installed = time.monotonic()
        done = system.run("coterie up --detach > /dev/null && coterie scatter --index 3 --leaf 'echo $COTERIE_SHARD' && coterie down",
                          capture_output=True, text=True)
        if done.returncode != 0 or not done.stdout.startswith("0\n1\n2\n"):
            raise Failure(f"the installed package does not work: {done.stdout}{done.stderr}")
        note(f"   {os.path.getsize(package) / 1e6:.1f} MB, installed after {installed - begun:.0f} s with what it depends on, "
             f"first result {time.monotonic() - installed:.1f} s later")


def installed_system(files, binaries):
    """Layers of a fresh Debian on which Coterie is installed: its package, or programs that were built here."""
    if binaries:
        layers = with_packages(debian(), "libraries", "libuv1 libssl3 libyaml-0-2 libmicrohttpd12 libslirp0 libstdc++6 nftables")
        top = new_layer()
        os.makedirs(top + "/usr/local/bin")
        for name in ("coterie", "coterie-console", "coterie-init", "coterie-unpack"):
            shutil.copy2(os.path.join(binaries, name), top + "/usr/local/bin")
        if os.path.exists(static := os.path.join(binaries, "coterie-static")):
            shutil.copy2(static, top + "/usr/local/bin")
        return layers, [top]
    package = next(path for path in files if path.endswith(".deb"))
    with System(debian(), [("ro", os.path.dirname(package), "/mnt/package")]) as system:
        system.check("apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "
                     f"/mnt/package/{shlex.quote(os.path.basename(package))} nftables >/dev/null")
        return debian(), [system.keep_changes()]


@contextlib.contextmanager
def removed_at_the_end(directories):
    try:
        yield directories
    finally:
        for directory in directories:
            remove(directory)


@contextlib.contextmanager
def running_pages(work: str, results: Results, names: list[str], files: list[str], binaries: str | None,
                  release: str | None = None) -> Iterator[None]:
    """Runs the pages in the background, and waits for them at the end. Each starts from a clean state: a directory with the files of
    the repository, and Coterie installed or about to be. Pages that share this machine's network take turns, beside the others.
    `release` is a directory with other sources, whose pages and files are taken."""
    found = read(names, release or ROOT)
    source = release or os.path.join(work, "source")
    if not release:
        clone(source)
    for path in files:
        shutil.copy2(path, source)
    layers, own = installed_system(files, binaries)
    lanes = {is_isolated: ThreadPoolExecutor(1) for is_isolated in (False, True)}

    def check(blocks: list[pages.Block], of_page: Results) -> float:
        begun = time.monotonic()
        run_page(of_page, blocks, layers, own, source, work, swift_binds() if binaries else certificate_binds())
        return time.monotonic() - begun

    try:
        runs = []
        for name, blocks in found.items():
            results.blocks_not_run += [block for block in blocks if block.place is None]
            # Programs that were built here have no package that a page could install.
            wanted = [block for block in blocks if block.place not in (None, "clone", "plain" if binaries else None)]
            if wanted:
                lane, of_page = lanes[all(block.place == "installed" for block in wanted)], Results()
                runs.append((name, of_page, lane.submit(check, wanted, of_page)))
        yield
        note("== The pages, each on a fresh Debian 12 with Coterie installed")
        for name, of_page, done in runs:
            try:
                seconds = done.result()
            finally:
                results.add(of_page)
            note(f"   {name}: {of_page.good + len(of_page.bad)} commands, {len(of_page.bad)} wrong, {seconds:.0f} s")
    finally:
        for waits in (False, True):
            for lane in lanes.values():
                lane.shutdown(waits, cancel_futures=True)
        for layer in own:
            remove(layer)


def copy_previous_release(work: str, drops_strict: bool) -> str:
    copy = pathlib.Path(work, "release")
    shutil.copytree(releases.export(), copy, symlinks=True, ignore=shutil.ignore_patterns(".build"))
    for page in copy.rglob("*.md") if drops_strict else ():
        page.write_text(re.sub(r" --strict,?(?= )", "", page.read_text()))
    return str(copy)


def run_page(results, blocks, layers, own, source, work, binds):
    """Blocks that follow each other in one place share a system; the next place begins with the files that they left."""
    directory = os.path.join(work, "page-" + blocks[0].page.replace("/", "-"))
    shutil.copytree(source, directory, symlinks=True)
    layers = layers + ([] if blocks[0].place == "plain" else own)
    with removed_at_the_end([directory]), removed_at_the_end([]) as kept:
        for place, group in itertools.groupby(blocks, lambda block: block.place):
            with System(layers + kept, [("rw", directory, CLONE), *binds], network=place != "installed") as system:
                terminal = pages.Terminal(system, CLONE)
                for block in group:
                    results.run(terminal, block, ON_A_PAGE)
                terminal.close()
                kept.append(system.keep_changes())


def check_package(work, results, place, names, installations):
    """Makes the package, from the build in `place` if there is one, and runs these pages. With `installations`, the acceptance checks
    run beside them."""
    with results.phase("scripts/package, and a first job"):
        files = make_package(work, place)
        first_result(files)
    with contextlib.ExitStack() as stack:
        if names:
            stack.enter_context(results.phase("pages"))
            stack.enter_context(running_pages(work, results, names, files, None))
        if installations:
            with results.phase("acceptance checks"):
                acceptance.run(pathlib.Path(work), pathlib.Path(work, "clone/.build"), results.checks)


def check_swiftpm(work: str, results: Results) -> None:
    """What somebody does who has read nothing: `swift build`, the command that its error names, and `swift test`."""
    remedy, place = "scripts/install-packages build", os.path.join(work, "swiftpm")
    clone(place)
    binds = [*swift_binds(), ("rw", place, CLONE)]
    with System(swift_system(), binds) as system, results.phase("swift build"):
        done = system.run("swift build 2>&1", CLONE, capture_output=True, text=True)
        if done.returncode == 0 or remedy not in done.stdout:
            raise Failure(f"without the libraries, swift build must fail and name `{remedy}`:\n{done.stdout[-3000:]}")
        system.check(f"{remedy} && swift build && swift run coterie version", CLONE)
        libraries = system.keep_changes()
    with removed_at_the_end([libraries]), System(swift_system() + [libraries], binds, network=False) as system, results.phase("swift test"):
        system.check("swift test", CLONE)
    results.checks.passed += 1


# --- Command line


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/fresh", add_help=False)
    parser.add_argument("part", choices=["readme", "pages", "package", "installations", "dockerfile", "swiftpm", "ci", "all", "shell"])
    parser.add_argument("names", nargs="*")
    parser.add_argument("--binaries")
    parser.add_argument("--previous", action="store_true")
    parser.add_argument("--without-strict", action="store_true")
    options = parser.parse_args()
    if options.previous and (options.part != "pages" or not options.binaries):
        parser.error("--previous needs pages and --binaries")
    if options.without_strict and not options.previous:
        parser.error("--without-strict needs --previous")
    return options


def run(options: argparse.Namespace, results: Results) -> None:
    if doctest.testmod(pages).failed:
        raise Failure("scripts/lib/pages.py does not do what it says")
    check_machine()
    remove_what_others_left()
    # An order to stop ends this as Ctrl-C does, with all its systems.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work = new_layer()
    with removed_at_the_end([work]):
        if options.part == "shell":
            with System(swift_system(), [*swift_binds(), ("rw", ROOT, CLONE)]) as system:
                sys.exit(system.run(["bash", "-i"], CLONE, stdin=None).returncode)
        names = options.names or (start_pages() if options.part == "ci" else all_pages())
        if options.part in ("ci", "all"):
            read(all_pages())
            place, installations = os.path.join(work, "clone"), options.part == "all"
            run_clone(work, results, names, lambda own: check_package(work, own, place, names, installations))
        elif options.part == "readme":
            run_clone(work, results, ["README.md"])
        elif options.part == "package":
            check_package(work, results, None, [], True)
        elif options.part == "installations":
            if not glob.glob(ROOT + "/.build/package/*.deb"):
                raise Failure("there is no package in .build/package (run scripts/package)")
            acceptance.run(pathlib.Path(work), pathlib.Path(ROOT, ".build"), results.checks)
        elif options.previous:
            release = copy_previous_release(work, options.without_strict)
            with running_pages(work, results, options.names or all_pages(release), [], options.binaries, release):
                pass
        elif options.part == "pages" and options.binaries:
            with running_pages(work, results, names, [], options.binaries):
                pass
        elif options.part == "pages":
            check_package(work, results, None, names, False)
            run_clone(work, results, [name for name in names if name not in TESTING_PAGES])
        if options.part in ("swiftpm", "all"):
            check_swiftpm(work, results)
        if options.part in ("dockerfile", "all"):
            with dockerfile.build(work, ROOT):
                results.checks.passed += 1


def main() -> int:
    options, results = parse_options(), Results()
    try:
        run(options, results)
    except Exception as error:
        print(describe(error), file=sys.stderr, flush=True)
        return results.finish(is_complete=False)
    return results.finish(is_complete=True)


if __name__ == "__main__":
    sys.exit(main())
