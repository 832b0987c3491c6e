"""Starts pytest for scripts/test-python: once for the tests in Tests, and once for those of the Python client.

The two cannot share a process. The client ships the modules that it finds loaded, and has its own settings and working directory.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from cluster import REPOSITORY, run_script, stop

#: Each folder of tests, and the directory in which pytest runs them.
FOLDERS = {"Tests/Processes": ".", "Tests/Scripts": ".", "clients/python/tests": "clients/python"}
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider"]
NO_TESTS_RAN = 5


def run_in_turn(commands: dict[str, list[str]], report: Path | None) -> int:
    """Joins their JUnit reports. A selection such as -k needs to match in only one of them."""
    codes, suites = [], ElementTree.Element("testsuites")
    for directory, command in commands.items():
        with tempfile.NamedTemporaryFile() as part:
            # In a session of its own, pytest gets Ctrl-C only once. A second one would end its cleanup.
            with subprocess.Popen(["env", "--default-signal=INT", *command, f"--junit-xml={part.name}"], cwd=REPOSITORY / directory,
                                  start_new_session=True) as process:
                try:
                    codes.append(process.wait())
                finally:
                    stop(process, signal.SIGINT)
            suites.extend(ElementTree.fromstring(Path(part.name).read_text() or "<none/>"))
    if report:
        ElementTree.ElementTree(suites).write(report, encoding="utf-8", xml_declaration=True)
    return max((abs(code) for code in codes if code != NO_TESTS_RAN), default=NO_TESTS_RAN)


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test-python", add_help=False, allow_abbrev=False)
    parser.add_argument("--junit-xml", "--junitxml", type=Path)
    options, words = parser.parse_known_args()
    directories = {word: directory for word in words for folder, directory in FOLDERS.items() if Path(word).is_relative_to(folder)}
    if words and not words[0].startswith("-") and words[0] not in directories:
        parser.error(f"{words[0]} is in none of {', '.join(FOLDERS)}; name it relative to the repository")
    commands: dict[str, list[str]] = {}
    for path, directory in (directories or FOLDERS).items():
        commands.setdefault(directory, [*PYTEST, *(word for word in words if word not in directories)]).append(f"{REPOSITORY}/{path}")
    if len(commands) > 1:
        return run_in_turn(commands, options.junit_xml)
    ((directory, command),) = commands.items()
    report = [f"--junit-xml={options.junit_xml.absolute()}"] if options.junit_xml else []
    os.chdir(REPOSITORY / directory)
    os.execv(command[0], command + report)


if __name__ == "__main__":
    sys.exit(run_script(main))
