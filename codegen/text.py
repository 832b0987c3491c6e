"""What the generators share."""

import json
import re
import textwrap
from collections.abc import Iterable

from . import kinds
from .job_options import BY_NAME, OPTIONS
from .kinds import Form
from .schema import As, Client, Option, Retry

NOTICE = "Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit."


def declared(client: Client) -> list[Option]:
    """The options for which this client has a flag, field, property or keyword."""
    return [option for option in OPTIONS if isinstance(option.entry(client), As)]


def form(option: Option, client: Client) -> Form:
    found: Form | None = getattr(option.kind_in(client), "flag" if client is Client.CLI else client.value)
    if found is None:
        raise SystemExit(f"{option.name}: its kind has no form for {client.value}; add one, or declare the option Via or Absent")
    return found


def applied(code: str, value: str) -> str:
    """Replaces `$`, but not Swift's `$0`."""
    return re.sub(r"\$(?!\d)", lambda _: value, code)


def help_text(option: Option, client: Client) -> str:
    return re.sub(r"\{(\w+)\}", lambda name: BY_NAME[name[1]].name_in(client), option.help_in(client))


def retry_help(retry: Retry, client: Client) -> str:
    """The text says what removes the setting in this client."""
    option = BY_NAME[retry.option]
    if retry.is_limit(option):
        # The Swift client's texts for a new job say this already.
        text = (retry.help or help_text(option, client)).removesuffix(".").removesuffix("; 0 for no limit")
        return f"{text}; {'null' if client is Client.HTTP else '0'} for {'none' if option.kind is kinds.AMOUNT else 'no limit'}."
    text = retry.help or help_text(option, client)
    if client is not Client.CLI or not retry.help:
        return text
    is_list = form(option, client).type.startswith("[")
    notes = ["'' for none"] * (retry.is_removable or is_list and not retry.adds) + ["may be repeated"] * is_list
    return "; ".join([text.removesuffix(".") + f": {retry.cli_form}" * bool(retry.cli_form), *notes]) + "."


def quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def indented(lines: Iterable[str], depth: int) -> str:
    return textwrap.indent("\n".join(lines), "    " * depth)
