"""The types of job options, each with its form in every client. In the code, `$` stands for the value and `#` for its range."""

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Form:
    """How one client declares a value, and converts it."""

    #: A type or a schema.
    type: str
    conversion: str = "$"


@dataclass(frozen=True)
class Kind:
    #: The type in `JobOptions`.
    type: str
    #: These convert to that type. `flag` gets the parsed flag, `manifest` a `Cursor?`, `http` a `JSONValue?`, `swift` a property.
    flag: Form | None = None
    manifest: Form | None = None
    http: Form | None = None
    swift: Form | None = None
    #: Converts a value that is not None to JSON.
    python: Form | None = None
    #: Further arguments of the flag's property wrapper, before and after its help.
    parsing: str = ""
    #: The value of a flag that may be given without one.
    bare: str = ""
    attributes: str = ""
    #: Replaces `attributes` where zero removes a limit, if the range does not say what is accepted.
    attributes_with_zero: str = ""
    value_name: str = ""
    #: Converts to the field of the specification.
    normalized: str = "$"
    #: The list of values, each of which `coterie expand` prints behind the flag.
    expanded: str = '["\\($)"]'
    #: Only the client can use the value, for example a path. Its conversions give whether it is there.
    is_local: bool = False

    @property
    def empty(self) -> str:
        return empty_value(self.type)


def empty_value(type: str) -> str:
    if type.endswith("?"):
        return "nil"
    if type.startswith(("[", "Set<")):
        return "[:]" if ":" in type else "[]"
    return "false" if type == "Bool" else "0"


TEXT = Kind(
    "String?", Form("String?"), Form(".string", "$?.string"), Form(".string", "$?.stringValue"), Form("String?"), Form("str"),
    value_name="text", expanded="[$]",
)
#: Text that may begin with a dash.
LITERAL = replace(TEXT, parsing=".unconditional")
COMMAND = replace(LITERAL, value_name="command")
NAME = replace(TEXT, manifest=Form(".identifier(.free)", "$?.string"), value_name="name")
SWITCH = Kind(
    "Bool", Form("Bool"), Form(".boolean", "$?.boolean ?? false"), Form(".boolean", "$ == true"), Form("Bool"), Form("bool", "$ or None")
)
#: A switch whose default depends on other options.
OVERRIDE = Kind("Bool?", Form("Bool", "$ ? true : nil"), swift=Form("Bool?"), python=Form("bool"))
#: A switch that is on by default, and has a flag with `--no-`. The specification records whether it was given.
DEFAULT_ON = Kind(
    "Bool?", Form("Bool?"), Form(".boolean", "$?.boolean"), Form(".boolean", "$ == true ? true : $ == false ? false : nil"),
    Form("Bool?"), Form("bool", "bool($)"),
)
COUNT = Kind(
    "Int?", Form("Int?"), Form(".integer(#)", "$?.integer.map { Int($0) }"), Form(".integer(#)", "$?.intValue.map { Int($0) }"),
    Form("Int?"), Form("int"), attributes="transform: parseNumber(in: #)", value_name="number",
)
SIZE = Kind(
    "UInt64?", Form("UInt64?"), Form(".size", "$?.size"), Form(".integer(#)", "$?.intValue.map { UInt64(clamping: $0) }"),
    Form("UInt64", "$ > 0 ? $ : nil"), Form("int"), attributes="transform: parseBytes(in: #)", value_name="size",
)
MEMORY = replace(SIZE, normalized="min($, 1 << 50)")
CORES = replace(
    SIZE, manifest=Form(".cpu", "$?.scalar.flatMap(ScalarValue.cpuMilli)"), swift=Form("UInt32", "$ > 0 ? UInt64($) : nil"),
    python=Form("float", "round($ * 1000)"), attributes="transform: parseCores(in: #)", value_name="number",
)
DURATION = Kind(
    "TimeSpan?", Form("TimeSpan?"), Form(".duration(#)", "$?.duration"), Form(".duration", "$?.stringValue.flatMap { TimeSpan(text: $0) }"),
    Form("Duration?", "$.map { TimeSpan($0) }"), Form("float", "duration($)"), attributes="transform: parsePositiveDuration",
    attributes_with_zero="transform: parseTimeLimit", value_name="duration",
)
SHARE = Kind(
    "Double?", Form("Double?"), Form(".fraction(#)", "$?.scalar.flatMap(ScalarValue.double)"), Form(".number(#)", "$?.doubleValue"),
    Form("Double?"), Form("float"), attributes="transform: parseShare", value_name="share",
)
HEDGE = Kind(
    "ScatterGatherSpec.Hedge?", Form("ScatterGatherSpec.Hedge?"),
    Form(".hedge", "$?.scalar.flatMap { ScatterGatherSpec.Hedge(text: $0.text) }"),
    Form(".hedge", "$?.stringValue.flatMap { ScatterGatherSpec.Hedge(text: $0) }"), Form("Hedge?", "$?.stored"),
    Form('float | Literal["auto", "off"]', "$ if isinstance($, str) else duration($)"), attributes="transform: parseHedge", value_name="when",
)
EXIT_CODES = Kind(
    "[Int32]", Form("ExitCodeList?", "$?.codes ?? []"),
    Form(".list(.integer(0...255))", "$?.items.compactMap(\\.integer).map { Int32(clamping: $0) } ?? []"),
    Form(".list(.integer(0...255), limit: 256)", "$?.arrayValue?.compactMap(\\.intValue).map { Int32(clamping: $0) } ?? []"),
    Form("Set<UInt8>", "$.map { Int32($0) }"), Form("Sequence[int]", "list(itertools.islice($, 257))"), attributes="transform: ExitCodeList.init",
    value_name="codes", normalized="Set($).sorted()", expanded='[$.map { String($0) }.joined(separator: ",")]',
)
TEXTS = Kind(
    "[String]", Form("[String]"), Form(".list(.string, nonEmpty: true)", "$?.strings ?? []"),
    Form(".list(.string, limit: Limit.listItems.maximum)", "$?.arrayValue?.compactMap(\\.stringValue) ?? []"), Form("[String]"), Form("Sequence[str]", 'list(LIST_ITEMS.within($, "@"))'),
    expanded="$",
)
#: The ids of jobs. Python also takes the jobs themselves, and one in place of a list.
JOB = replace(TEXT, python=Form("Job | str"), value_name="job")
JOBS = replace(TEXTS, python=Form("Job | str | Sequence[Job | str]"), value_name="job")
#: `@` stands for the flag's name.
PAIRS = Kind(
    "[String: String]", Form("[String]", 'try parsePairs($, for: "@")'), Form(".map(.string)", "$?.map ?? [:]"),
    Form(".strings", "$?.stringMap ?? [:]"), Form("[String: String]"), Form("Mapping[str, str]", "dict($)"),
    expanded='$.sorted { $0.key < $1.key }.map { "\\($0.key)=\\($0.value)" }',
)
VARIABLES = replace(PAIRS, flag=Form("[String]", 'try parseVariables($, for: "@")'))
#: A number for which zero means none.
AMOUNT = replace(COUNT, normalized="UInt64($)")
#: An absolute path. The command line and Python take a switch for the current directory.
HERE = replace(
    TEXT, flag=Form("String?", "$.map(absolutePath)"), swift=Form("String?", "$.map(absolutePath)"),
    python=Form("bool | StrPath", "directory($)"), parsing=".next", bare=".", value_name="directory",
)

# Local kinds. Python passes these to `Cluster._submit` as they are.
FILE = Kind(
    "Bool", Form("String?", "$ != nil"), Form(".string", "$ != nil"), Form(".string", "$ != nil"), Form("String?", "$ != nil"),
    Form("StrPath"), attributes="completion: .file()", value_name="file", is_local=True,
)
DIRECTORY = replace(FILE, attributes="completion: .directory", value_name="directory")
SHEET = replace(FILE, http=Form(".boolean", "$ == true"))
INPUT = replace(FILE, python=Form("Input"))
TEMPLATE = replace(
    FILE, manifest=Form(".object(KubernetesSchema.template)", "$ != nil"), http=Form(".manifest", "$ != nil"),
    python=Form("StrPath | Mapping[str, object]"),
)
FILES = replace(
    FILE, flag=Form("[String]", "!$.isEmpty"), manifest=Form(".map(.string)", "$ != nil"),
    http=Form(".strings", "$?.objectValue?.isEmpty == false"), swift=Form("[String]", "!$.isEmpty"), python=Form("Iterable[StrPath]"),
)
PATTERNS = replace(FILES, http=Form(".boolean", "$ == true"), parsing=".upToNextOption", attributes="", value_name="pattern")
WORDS = Kind("Bool", python=Form("Iterable[object]"), is_local=True)
