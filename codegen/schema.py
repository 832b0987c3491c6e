"""What a row of the table of job options consists of."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from .kinds import Kind

#: An upper bound that stands for no limit.
UNLIMITED = 2**63 - 1
Range = tuple[int, int]


class Client(Enum):
    """The values are the fields of `Option`."""

    CLI = "cli"
    MANIFEST = "manifest"
    HTTP = "http"
    SWIFT = "swift"
    PYTHON = "python"


@dataclass(frozen=True)
class As:
    """The client has a flag, field, property or keyword for the option. Whatever is set here differs from the option's row."""

    name: str = ""
    kind: Kind | None = None
    range: Range | None = None
    help: str = ""
    #: A difference in meaning or default, for the reference page.
    note: str = ""


@dataclass(frozen=True)
class Via:
    """The client offers the option in another form, for which it has code of its own."""

    form: str
    note: str = ""


@dataclass(frozen=True)
class Absent:
    """The option makes no sense in this client."""

    reason: str


@dataclass(frozen=True)
class Field:
    """A property of `ScatterGatherSpec`."""

    #: Its tag in the stored record, which is never reused. None if only the submitter needs it.
    tag: int | None
    #: The default is the option's name.
    name: str = ""
    #: The default is that of the option's kind.
    type: str = ""
    #: A Swift expression. The default is nil, false or empty. A field that has a value by default is written into every new record,
    #: which older releases cannot read, so new fields have none.
    default: str = ""
    help: str = ""
    #: Whether nodes refuse a job whose value is outside the option's range.
    is_checked: bool = True


@dataclass(frozen=True)
class Option:
    #: In lower camel case. Each client derives its own spelling.
    name: str
    kind: Kind
    #: `{name}` stands for the client's name of an option.
    help: str
    #: Where the option is copied to. Without one, code in `Model/JobOptions.swift` or in each client uses it.
    field: Field | None = None
    #: Durations are in milliseconds, and cores in thousandths.
    range: Range | None = None
    #: The flags' struct. The root container has the groups in `ROOT_GROUPS`, and `coterie expand` passes their values to it.
    group: str = "GatherFlags"
    #: Names the value in the command line's help.
    value_name: str = ""
    #: Further spellings of the flag, in the order of the help.
    aliases: tuple[str, ...] = ()
    #: `coterie expand` prints the flag also if it has its default.
    is_always_expanded: bool = False
    #: A manifest with `service` may have it.
    in_service: bool = False
    cli: As | Via | Absent = As()
    manifest: As | Via | Absent = As()
    http: As | Via | Absent = As()
    swift: As | Via | Absent = As()
    python: As | Via | Absent = As()

    def entry(self, client: Client) -> As | Via | Absent:
        entry: As | Via | Absent = getattr(self, client.value)
        return entry

    def as_in(self, client: Client) -> As:
        return entry if isinstance(entry := self.entry(client), As) else As()

    def name_in(self, client: Client) -> str:
        if isinstance(entry := self.entry(client), Via):
            return entry.form
        spellings: dict[Client, Callable[[str], str]] = {Client.CLI: lambda name: "--" + words(name, "-"), Client.PYTHON: words}
        return self.as_in(client).name or spellings.get(client, str)(self.name)

    def kind_in(self, client: Client) -> Kind:
        return self.as_in(client).kind or self.kind

    def range_in(self, client: Client) -> Range | None:
        return self.as_in(client).range or self.range

    def help_in(self, client: Client) -> str:
        return self.as_in(client).help or self.help

    @property
    def member(self) -> str:
        """Its property in `JobOptions`, which only says whether a local option is given."""
        return "has" + self.name[0].upper() + self.name[1:] if self.kind.is_local else self.name

    @property
    def path(self) -> str:
        """Its property in `ScatterGatherSpec`."""
        return self.field and self.field.name or self.name


@dataclass(frozen=True)
class Retry:
    """An option that a retry can change, in every client but manifests. It has the name that it has for a new job."""

    option: str
    #: Its tag in the stored `RetryChanges`, which is never reused.
    tag: int
    #: The default is that of the option.
    help: str = ""
    #: How a value is written on the command line.
    cli_form: str = ""
    #: Zero or an empty text removes the setting. In HTTP, null removes a limit.
    is_removable: bool = False
    #: The pairs are added to those of the job, instead of replacing them.
    adds: bool = False
    #: What nodes accept, and their answer to other values. Nodes of all releases must agree on both. The default is the option's range.
    range: Range | None = None
    refusal: str = ""
    http_range: Range | None = None
    #: The help for `gather update`, if that can change the option in a running job too.
    update: str = ""

    def is_limit(self, option: Option) -> bool:
        """Whether the value is a number, for which zero means none."""
        return self.is_removable and option.range is not None


@dataclass(frozen=True)
class Heading:
    """A section of `coterie scatter --help`."""

    title: str
    #: Names of options, or flags that are not in the table.
    options: tuple[str, ...]
    introduction: str = ""


@dataclass(frozen=True)
class Rule:
    """A combination of options that is refused. With `warns` it is only a warning, and so it is in the clients in `tolerates` without `strict`."""

    #: The option at fault, which is the subject of the message. Empty if the message is a sentence.
    option: str
    #: A Swift condition on `JobOptions`.
    when: str
    #: `{name}` stands for the client's name of an option, and Swift's interpolation works too.
    message: str
    hint: str = ""
    warns: bool = False
    tolerates: tuple[Client, ...] = ()
    #: Python's jobs get the rules of HTTP.
    clients: tuple[Client, ...] = (Client.CLI, Client.MANIFEST, Client.HTTP, Client.SWIFT)


@dataclass(frozen=True)
class DefaultSharder:
    """What a client does if no sharder is given: an option and its value, or a sentence if it has code for that."""

    with_input: tuple[str, int] | str
    without_input: tuple[str, int] | str = ""


def words(name: str, separator: str = "_") -> str:
    return re.sub("[A-Z]", lambda letter: separator + letter[0].lower(), name)
