"""Generates what `gather retry` and `gather update` can change: the stored record, and its form in the command line, HTTP and Swift."""

from dataclasses import replace

from . import kinds
from .job_options import BY_NAME, RETRY_OPTIONS, UPDATE_OPTIONS
from .schema import Client, Option, Retry
from .swift import bounds, comment, field_of, flag, flag_property, source
from .text import applied, form, indented, quoted, retry_help

CLI, _, HTTP, SWIFT, _ = Client


def option_of(retry: Retry) -> Option:
    option = BY_NAME[retry.option]
    if not option.field or not option.field.tag:
        raise SystemExit(f"{option.name}: a retry can change only an option that is stored")
    return option


def member(retry: Retry) -> str:
    """Its property in `RetryChanges`."""
    return option_of(retry).path.rpartition(".")[2]


def value_type(retry: Retry) -> str:
    return str(field_of(option_of(retry)).type).removesuffix("?")


def declaration(name: str, type: str, retry: Retry) -> str:
    return f"public var {name}: {type}" + (" = [:]" if retry.adds else "?")


def stored(retry: Retry, value: str) -> str:
    """Converts an expression of the kind's type. Too much memory is refused, where a new job gets the most that it can have."""
    kind = option_of(retry).kind
    if kind.normalized == "$" or kind is kinds.MEMORY:
        return value
    return f"({value}).map {{ {applied(kind.normalized, '$0')} }}" if kind.type.endswith("?") else applied(kind.normalized, value)


def range_check(retry: Retry) -> str:
    option = option_of(retry)
    limits = bounds(replace(option, range=retry.range or option.range), CLI)
    exception = f", value != {value_type(retry)}.absent" * retry.is_removable
    refusal = quoted(retry.refusal or f"{option.name} is out of range")
    return f"if let value = {member(retry)}{exception}, !({limits}).contains(value) {{ return {refusal} }}"


def assignment(retry: Retry) -> str:
    option = option_of(retry)
    if retry.adds:
        return f"spec.{option.path}.merge({member(retry)}) {{ $1 }}"
    is_optional = retry.is_removable and field_of(option).type.endswith("?")
    value = f"value == {value_type(retry)}.absent ? nil : value" if is_optional else "value"
    return f"if let value = {member(retry)} {{ spec.{option.path} = {value} }}"


def record() -> str:
    by_tag = sorted(RETRY_OPTIONS, key=lambda retry: retry.tag)
    if len({retry.tag for retry in by_tag}) < len(by_tag):
        raise SystemExit("two retry options have the same tag")
    return source("The stored form of what a retry changes.", ["Model", "Wire"], f"""
/// Nil leaves a setting as it is, and zero removes a limit.
public struct RetryChanges: TaggedRecord, Sendable {{
{indented((declaration(member(retry), value_type(retry), retry) for retry in RETRY_OPTIONS), 1)}

    public init() {{}}
    public static var absent: RetryChanges {{ RetryChanges() }}

    public mutating func fields(_ field: inout FieldCoder) {{
{indented((f"field({retry.tag}, &{member(retry)})" for retry in by_tag), 2)}
    }}

    var rangeViolation: String? {{
{indented((range_check(retry) for retry in RETRY_OPTIONS if option_of(retry).range), 2)}
        return nil
    }}

    func apply(to spec: inout ScatterGatherSpec) {{
{indented(map(assignment, RETRY_OPTIONS), 2)}
    }}

    /// The changes that a running job can take.
    var ofUpdate: RetryChanges {{
        var changes = RetryChanges()
{indented((f"changes.{member(retry)} = {member(retry)}" for retry in UPDATE_OPTIONS), 2)}
        return changes
    }}
}}
""")


def retry_flag(retry: Retry) -> str:
    option, text = option_of(retry), retry_help(retry, CLI)
    if form(option, CLI).type == "Bool":
        return f"@Flag(inversion: .prefixedNo, help: {quoted(text)})\nvar {flag_property(option)}: Bool?"
    kind, limits = option.kind_in(CLI), option.range_in(CLI)
    if retry.is_removable:
        kind = replace(kind, attributes=kind.attributes_with_zero or kind.attributes)
        limits = limits and (0, limits[1])
    return flag(replace(option, cli=replace(option.as_in(CLI), kind=kind, range=limits, help=text)))


def flag_copy(retry: Retry) -> str:
    option = option_of(retry)
    name, conversion = flag_property(option), form(option, CLI).conversion
    is_list = form(option, CLI).type.startswith("[")
    # An empty value stands for an empty list.
    value = f"{name}.filter {{ !$0.isEmpty }}" if is_list and not retry.adds else name
    converted = stored(retry, applied(conversion, value).replace("@", option.name_in(CLI)))
    is_given = f"!{name}.isEmpty" if is_list else f"{name} != nil"
    return f"if {is_given} {{ changes.{member(retry)} = {converted} }}"


def flag_group(name: str, options: list[Retry]) -> str:
    return f"""
struct {name}: ParsableArguments {{
{indented(map(retry_flag, options), 1)}

    func changes() throws(CoterieError) -> RetryChanges {{
        var changes = RetryChanges()
{indented(map(flag_copy, options), 2)}
        return changes
    }}
}}
"""


def flags() -> str:
    groups = flag_group("RetryFlags", RETRY_OPTIONS) + flag_group("UpdateFlags", UPDATE_OPTIONS)
    return source("What a retry or an update changes, as flags.", ["ArgumentParser", "CommandKit", "Model", "ScatterJobs"], groups)


def http() -> str:
    def schema(retry: Retry) -> str:
        option = option_of(retry)
        limited = replace(option, http=replace(option.as_in(HTTP), range=retry.http_range or option.range_in(HTTP)))
        kind = form(option, HTTP).type.replace("#", bounds(limited, HTTP))
        kind = f".nullable({kind})" if retry.is_limit(option) else kind
        return f"APIField(name: {quoted(option.name_in(HTTP))}, schema: {kind}, isRequired: false, text: {quoted(retry_help(retry, HTTP))}),"

    def copy(retry: Retry) -> str:
        option = option_of(retry)
        given = f"body[{quoted(option.name_in(HTTP))}]"
        zero = f" ?? {value_type(retry)}.absent" * retry.is_limit(option)
        return f"if {given} != nil {{ {member(retry)} = {stored(retry, applied(form(option, HTTP).conversion, given))}{zero} }}"

    return source("What a retry or an update changes, as fields of a request.", ["Model", "ScatterJobs", "Wire"], f"""
extension RetryChanges {{
    static let fields: [APIField] = [
{indented(map(schema, RETRY_OPTIONS), 2)}
    ]

    static let updateFields: [APIField] = [
{indented(map(schema, UPDATE_OPTIONS), 2)}
    ]

    /// - Parameter body: checked against ``fields`` or ``updateFields``.
    init(body: JSONValue) {{
        self.init()
{indented(map(copy, RETRY_OPTIONS), 2)}
    }}
}}
""")


def library() -> str:
    properties, copies = [], []
    for retry in RETRY_OPTIONS:
        option = option_of(retry)
        name, swift = option.name_in(SWIFT), form(option, SWIFT)
        if value_type(retry) == "UInt64":
            type, value = "UInt64", name
        elif swift.type.endswith("?") or swift.conversion == option.kind.normalized == "$":
            type, value = swift.type.removesuffix("?"), stored(retry, applied(swift.conversion, name))
        else:
            type, value = swift.type, f"{name}.map {{ value in {stored(retry, applied(swift.conversion, 'value'))} }}"
        properties += [*comment(retry_help(retry, SWIFT)), declaration(name, type, retry)]
        copies.append(f"changes.{member(retry)} = {value}")
    return source("What a retry changes, as properties.", ["Model", "ScatterJobs"], f"""
/// What a retry changes. Nil leaves a setting as it is, and zero removes a limit.
public struct RetryOptions: Hashable, Sendable {{
{indented(properties, 1)}
    /// Whether shards continue from their checkpoints. If nil they do, unless the retry changes what they run, which is then refused.
    public var keepsCheckpoints: Bool?

    public init() {{}}

    var changes: RetryChanges {{
        var changes = RetryChanges()
{indented(copies, 2)}
        return changes
    }}
}}
""")


FILES = {
    "Sources/Services/ScatterJobs/Generated/StoredRetry.swift": record,
    "Sources/Programs/JobCommands/Generated/RetryFlags.swift": flags,
    "Sources/Programs/coterie-console/Operations/Generated/RetryFields.swift": http,
    "Sources/Operations/CoterieClient/Generated/RetryOptions.swift": library,
}
