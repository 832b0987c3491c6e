#!/usr/bin/env python3
"""Writes the second half of docs/reference/cli.md: what `coterie COMMAND --help` prints, for every command that is shown.

    scripts/lib/cli_page.py [COTERIE]        the built program; default .build/release/coterie
"""
import json
import os
import pathlib
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
PAGE = ROOT / "docs/reference/cli.md"
MARK = "## Every command\n"


def main():
    program = sys.argv[1] if len(sys.argv) > 1 else str(ROOT / ".build/release/coterie")

    def ask(*words):
        environment = {**os.environ, "COLUMNS": "100"}
        return subprocess.run([program, *words], env=environment, capture_output=True, text=True, check=True).stdout

    def write(command, path, out):
        for child in command.get("subcommands", []):
            if not child.get("shouldDisplay", True) or child["commandName"] == "help":
                continue
            words = [*path, child["commandName"]]
            # Once on the page is enough for the options of every command.
            text = ask(*words, "--help").split("\nOPTIONS OF EVERY COMMAND:\n")[0].strip("\n")
            out.append(f"### coterie {' '.join(words)}\n\n```text\n{text}\n```\n")
            write(child, words, out)

    pages = []
    write(json.loads(ask("--experimental-dump-help"))["command"], [], pages)
    head = PAGE.read_text().split(MARK)[0]
    PAGE.write_text(head + MARK + "\nWhat `coterie COMMAND --help` prints, without the options of every command.\n\n" + "\n".join(pages))


main()
