"""Generates the page that lists each option's name in every client."""

import re

from .job_options import BY_NAME, DEFAULT_SHARDERS, OPTIONS, RETRY_OPTIONS
from .schema import Absent, Client, Option
from .text import NOTICE

TITLES = {Client.CLI: "command line", Client.MANIFEST: "manifest", Client.HTTP: "HTTP", Client.SWIFT: "Swift", Client.PYTHON: "Python"}
REASONS = list(dict.fromkeys(entry.reason for option in OPTIONS for client in Client if isinstance(entry := option.entry(client), Absent)))


def row(*cells: str) -> str:
    return "| " + " | ".join(cells) + " |"


def cell(option: Option, client: Client) -> str:
    if isinstance(entry := option.entry(client), Absent):
        return f"no ({REASONS.index(entry.reason) + 1})"
    return f"`{option.name_in(client)}`" + f" ({entry.note})" * bool(entry.note)


def sharder(default: tuple[str, int] | str, client: Client) -> str:
    return default if isinstance(default, str) else f"`{BY_NAME[default[0]].name_in(client)}` {default[1]}"


def page() -> str:
    options = [row(*(cell(option, client) for client in Client), re.sub("[{}]", "`", option.help)) for option in OPTIONS]
    defaults = [
        row(TITLES[client], sharder(default.with_input, client), sharder(default.without_input, client) or "reads standard input")
        for client, default in DEFAULT_SHARDERS.items()
    ]
    clients = [client for client in Client if client is not Client.MANIFEST]
    retries = [
        row(*(f"`{BY_NAME[retry.option].name_in(client)}`" for client in clients), "yes" * bool(retry.update))
        for retry in RETRY_OPTIONS
    ]
    lines = [
        "# Job options", "", f"<!-- {NOTICE} -->", "",
        "A scatter job has the same options, defaults and rules in every client, except where this page says otherwise.",
        "[Scatter execution](scatter-jobs.md) describes their effects. Python takes times in seconds, and Swift as a `Duration`.", "",
        row(*TITLES.values(), "meaning"), "|---" * 6 + "|", *options, "",
        *(f"{number}. {reason[0].upper()}{reason[1:]}." for number, reason in enumerate(REASONS, 1)), "",
        "## Without a sharder", "", row("client", "with input", "without input"), "|---" * 3 + "|", *defaults, "",
        "A stream leaf gets one line in each shard instead, except in a manifest and in Swift.", "",
        "## In a retry", "",
        "Every client's [retry](scatter-jobs.md#retrying-and-cancelling) can replace the leaf, the merge and the files, and change these options.", "",
        row(*(TITLES[client] for client in clients), "also in an [update](scatter-jobs.md#updating-a-running-job)"), "|---" * 5 + "|", *retries,
    ]
    return "\n".join(lines) + "\n"


FILES = {"docs/reference/job-options.md": page}
