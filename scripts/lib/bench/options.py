"""The options that benchmarks share: which parts run, and beside which release."""

import argparse
from collections.abc import Mapping
from pathlib import Path

import releases
from bench.report import Part
from cluster import REPOSITORY, new_parser, program_directory


def parser_with_parts(description: str | None, parts: Mapping[str, Part]) -> argparse.ArgumentParser:
    """The option `parts` is a list of names. The help has the first line of each part's docstring."""
    def known(name: str) -> str:
        if name not in parts:
            raise argparse.ArgumentTypeError(f"unknown part {name}; choose from {', '.join(parts)}")
        return name

    summaries = [f"  {name:18}{(part.__doc__ or '').partition(chr(10))[0]}" for name, part in parts.items()]
    parser = new_parser(description, epilog="\n".join(["parts:", *summaries]))
    parser.add_argument("parts", nargs="*", type=known, default=list(parts), metavar="PART", help="default: all")
    return parser


def parse_with_previous(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Adds --previous, and parses. It may build a release, so call it before leaving the machine's network."""
    parser.add_argument("--previous", nargs="?", type=program_directory, const=True, metavar="DIR",
                        help=f"also measure the previous release, whose programs are in DIR (default: build {releases.PREVIOUS} once)")
    options = parser.parse_args()
    if options.previous is True:
        options.previous = releases.programs()
    return options


def python_client(programs: Path, options: argparse.Namespace) -> Path:
    """The import path of the Python client that belongs to these programs."""
    return (releases.export() if programs == options.previous else REPOSITORY) / "clients/python/src"
