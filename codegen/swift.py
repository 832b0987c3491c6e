"""Generates the Swift files."""

import re
import textwrap
from collections.abc import Iterator
from dataclasses import replace

from . import kinds
from .job_options import (
    ALL,
    BY_NAME,
    CONSTANTS,
    DEFAULT_SHARDERS,
    HEADINGS,
    OPTIONS,
    OTHER_FIELDS,
    ROOT_GROUPS,
    RULES,
    SWIFT_DEFAULTS,
    SWIFT_INITIALIZER,
)
from .kinds import empty_value
from .schema import UNLIMITED, Absent, Client, Field, Option, Rule
from .text import NOTICE, applied, declared, form, help_text, indented, quoted

CLI, MANIFEST, HTTP, SWIFT, _ = Client
CASES = {CLI: ".commandLine", MANIFEST: ".manifest", HTTP: ".http", SWIFT: ".swift"}
COPIED = [option for option in OPTIONS if option.field]


def source(purpose: str, imports: list[str], body: str) -> str:
    head = [f"// {NOTICE}", f"// {purpose}", "// swift-format-ignore-file", *(f"import {module}" for module in imports)]
    return "\n".join(head) + "\n\n" + body.strip("\n") + "\n"


def comment(text: str) -> list[str]:
    return ["/// " + line for line in textwrap.wrap(text, 112)]


def bounds(option: Option, client: Client) -> str:
    """The option's range as a Swift expression."""
    low, high = option.range_in(client) or (0, UNLIMITED)
    if option.kind is kinds.DURATION:
        return f"TimeSpan.milliseconds({low:_}) ... TimeSpan.milliseconds({high:_})"
    # JSON has no larger integers.
    high = min(high, 2**53) if client is HTTP else high
    return f"{low:_} ... .max" if high == UNLIMITED else f"{low:_}...{high:_}"


def field_of(option: Option) -> Field:
    """With the defaults filled in."""
    field = option.field or Field(None)
    type = field.type or (option.kind.type.removesuffix("?") if field.default else option.kind.type)
    return replace(field, name=option.path, type=type, default=field.default or empty_value(type), help=field.help or option.help)


def all_fields() -> list[Field]:
    """In the order of their tags. The name comes first, and what is not stored last."""
    others = [replace(field, default=field.default or empty_value(field.type)) for field in OTHER_FIELDS]
    fields = sorted([*map(field_of, COPIED), *others], key=lambda field: 0 if field.name == "name" else field.tag or UNLIMITED)
    tags = [field.tag for field in fields if field.tag]
    if len(set(tags)) < len(tags):
        raise SystemExit("two fields have the same tag")
    return fields


def specification() -> str:
    fields = [field for field in all_fields() if "." not in field.name]
    properties = [line for field in fields for line in (*comment(re.sub("[{}]", "`", field.help)), f"public var {field.name}: {field.type}")]
    parameters = [f"{field.name}: {field.type}" + ("" if field.name in ("name", "leaf", "sharder") else f" = {field.default}") for field in fields]
    return source("The description of a scatter job.", [], f"""
/// A root pod splits the input into shards, distributes them to leaf pods, and merges the results. ``JobOptions`` makes one.
public struct ScatterGatherSpec: Hashable, Sendable {{
{indented((f"public static let {name}: Int = {value:_}" for name, value in CONSTANTS.items()), 1)}

{indented(properties, 1)}

    public init(
{indented((parameter + "," for parameter in parameters), 2).removesuffix(",")}
    ) {{
{indented((f"self.{field.name} = {field.name}" for field in fields), 2)}
    }}
}}
""")


def codec() -> str:
    fields = all_fields()
    containers = {field.name.partition(".")[0] for field in fields if field.tag}
    checks = []
    for option in COPIED:
        field = field_of(option)
        if field.tag and field.is_checked and option.range:
            value = f"let value = {field.name}" if field.type.endswith("?") else f"case let value = {field.name}, value != {field.default}"
            checks.append(f'if {value}, !({bounds(option, CLI)}).contains(value) {{ return "{option.name} is out of range" }}')
    return source("The stored form of a job's specification.", ["Model", "Wire"], f"""
extension ScatterGatherSpec {{
    public mutating func fields(_ field: inout FieldCoder) {{
{indented((f"field({field.tag}, &{field.name})" for field in fields if field.tag), 2)}
    }}

    /// The specification as the cluster keeps it.
    public var stored: ScatterGatherSpec {{
        var spec: ScatterGatherSpec = self
{indented((f"spec.{field.name} = {field.default}" for field in fields if field.name.partition(".")[0] not in containers), 2)}
        return spec
    }}

    var rangeViolation: String? {{
{indented(checks, 2)}
        return nil
    }}
}}
""")


def literal(text: str) -> str:
    return '"' + re.sub(r"\{(\w+)\}", lambda name: f"\\(names([.{BY_NAME[name[1]].name}]))", text.replace('"', '\\"')) + '"'


def rule_code(rule: Rule) -> str:
    def among(clients: tuple[Client, ...]) -> str:
        return f"[{', '.join(CASES[client] for client in clients)}].contains(client)"

    condition = rule.when if rule.clients == ALL else f"{among(rule.clients)}, {rule.when}"
    is_warning = "true" if rule.warns else "false"
    if rule.tolerates:
        is_warning = "strict == false" if rule.tolerates == ALL else f"strict == false && {among(rule.tolerates)}"
    subject = f".{BY_NAME[rule.option].name}" if rule.option else "nil"
    return f"if {condition} {{\n    report({subject}, {literal(rule.message)}, {literal(rule.hint) if rule.hint else 'nil'}, isWarning: {is_warning})\n}}"


def range_rules() -> Iterator[Rule]:
    """The other clients have the ranges in their parsers and schemas."""
    for option in OPTIONS:
        if (limits := option.range_in(SWIFT)) and limits != (0, UNLIMITED):
            when, message = f"!({bounds(option, SWIFT)}).contains(value)", f"must be from {limits[0]} to {limits[1]}"
            if option.kind is kinds.DURATION:
                when, message = "value <= .zero", "must be positive"
            elif limits[1] == UNLIMITED:
                when, message = f"value < {limits[0]}", f"must be at least {limits[0]}"
            yield Rule(option.name, f"let value = {option.name}, {when}", message, clients=(SWIFT,))


def job_options() -> str:
    def names(option: Option) -> str:
        return ", ".join("nil" if isinstance(option.entry(client), Absent) else quoted(option.name_in(client)) for client in CASES)

    def copy(option: Option) -> str:
        if option.kind.type.endswith("?"):
            return f"if let {option.name} {{ spec.{option.path} = {applied(option.kind.normalized, option.name)} }}"
        return f"spec.{option.path} = {applied(option.kind.normalized, option.member)}"

    defaults = []
    for client, case in CASES.items():
        default = DEFAULT_SHARDERS[client]
        sharders = ["nil" if isinstance(one, str) else f".{one[0]}({one[1]})" for one in (default.with_input, default.without_input)]
        defaults.append(f"case {case}: " + ("nil" if sharders == ["nil", "nil"] else f"hasInput || open || fromJob != nil ? {sharders[0]} : {sharders[1]}"))
    return source("The options of a scatter job as its user gave them, and their rules.", [], f"""
public enum JobOption: Sendable {{
{indented((f"case {option.name}" for option in OPTIONS), 1)}

    /// In the order of ``JobClient``; nil if that client does not have the option.
    var names: [String?] {{
        switch self {{
{indented((f"case .{option.name}: [{names(option)}]" for option in OPTIONS), 2)}
        }}
    }}
}}

/// Each client fills this in. Of an option whose value only the client can use, such as a local path, it says whether it is given.
public struct JobOptions: Sendable {{
    public let client: JobClient
{indented((f"public var {option.member}: {option.kind.type} = {option.kind.empty}" for option in OPTIONS), 1)}

    public init(of client: JobClient) {{ self.client = client }}

    var defaultSharder: ScatterGatherSpec.Sharder? {{
        switch client {{
{indented(defaults, 2)}
        }}
    }}

    func copy(into spec: inout ScatterGatherSpec) {{
{indented(map(copy, COPIED), 2)}
    }}

    /// What is refused, and what gets a warning.
    public var findings: [Finding] {{
        var findings: [Finding] = []
        func report(_ option: JobOption?, _ message: String, _ hint: String?, isWarning: Bool) {{
            findings.append(Finding(option: option.map {{ names([$0]) }}, message: message, hint: hint, isWarning: isWarning))
        }}
{indented(map(rule_code, [*range_rules(), *RULES]), 2)}
        return findings
    }}
}}
""")


def flag_property(option: Option) -> str:
    """`Coterie.singleOptions` derives the flag's name from this."""
    return re.sub("-(.)", lambda letter: letter[1].upper(), option.name_in(CLI)[2:])


def flag(option: Option) -> str:
    kind, type, text = option.kind_in(CLI), form(option, CLI).type, quoted(help_text(option, CLI))
    spellings = [f'.customLong("{alias[2:]}")' if alias.startswith("--") else f'.customShort("{alias[1]}")' for alias in option.aliases]
    if kind is kinds.DEFAULT_ON:
        return f"@Flag(inversion: .prefixedNo, exclusivity: .chooseLast, help: {text})\nvar {flag_property(option)}: {type}"
    arguments = [
        spellings and f"name: [{', '.join(spellings)}]",
        kind.bare and f"defaultAsFlag: {quoted(kind.bare)}",
        kind.parsing and f"parsing: {kind.parsing}",
        f"help: {text}" if type == "Bool" else f'help: ArgumentHelp({text}, valueName: "{option.value_name or kind.value_name}")',
        kind.attributes.replace("#", bounds(option, CLI)),
    ]
    wrapper = f"@{'Flag' if type == 'Bool' else 'Option'}({', '.join(str(argument) for argument in arguments if argument)})"
    return f"{wrapper}\nvar {flag_property(option)}: {type}" + ("" if type.endswith("?") else f" = {empty_value(type)}")


def headings() -> str:
    listed = [name for heading in HEADINGS for name in heading.options]
    if misplaced := [option.name for option in declared(CLI) if listed.count(option.name) != 1]:
        raise SystemExit(f"{', '.join(misplaced)}: name each option under exactly one of the HEADINGS")
    sections = []
    for heading in HEADINGS:
        names = ", ".join(quoted(name if name.startswith("--") else BY_NAME[name].name_in(CLI)) for name in heading.options)
        sections.append(f"HelpSection(title: {quoted(heading.title)}, introduction: {quoted(heading.introduction)}, flags: [{names}]),")
    return f"""extension ScatterCommand {{
    package static let helpSections: [HelpSection] = [
{indented(sections, 2)}
    ]
}}"""


def flags() -> str:
    structs = []
    for group in dict.fromkeys(option.group for option in declared(CLI)):
        options = [option for option in declared(CLI) if option.group == group]
        copies = [f"options.{o.member} = {applied(form(o, CLI).conversion, flag_property(o)).replace('@', o.name_in(CLI))}" for o in options]
        structs.append(f"""struct {group}: JobFlags {{
{indented(map(flag, options), 1)}

    func add(to options: inout JobOptions) throws(CoterieError) {{
{indented(copies, 2)}
    }}
}}""")
    return source("The options of a scatter job as flags.", ["ArgumentParser", "CommandKit", "Model", "Transport"], "\n\n".join([*structs, headings()]))


def expanded_flag(option: Option) -> str:
    name, field = quoted(option.name_in(CLI)), field_of(option)
    if option.kind is kinds.DEFAULT_ON:
        is_given, negated = f"spec.hasExplicit{field.name.title()}", quoted("--no-" + option.name_in(CLI)[2:])
        return f"if !spec.{field.name} {{ flags.append({negated}) }} else if {is_given} {{ flags.append({name}) }}"
    if form(option, CLI).type == "Bool":
        return f"if spec.{field.name}{' == true' * field.type.endswith('?')} {{ flags.append({name}) }}"
    if field.type.endswith("?"):
        return f"if let value = spec.{field.name} {{ add({name}, {applied(option.kind.expanded, 'value')}) }}"
    call = f"add({name}, {applied(option.kind.expanded, f'spec.{field.name}')})"
    return call if option.is_always_expanded else f"if spec.{field.name} != {field.default} {{ {call} }}"


def manifest() -> str:
    def schema(option: Option) -> str:
        kind = form(option, MANIFEST).type.replace("#", bounds(option, MANIFEST))
        required = "required: true, " * (option.name == "leaf")
        return f"Field({quoted(option.name_in(MANIFEST))}, {kind}, {required}{quoted(help_text(option, MANIFEST))}),"

    options = declared(MANIFEST)
    copies = [f"options.{o.member} = {applied(form(o, MANIFEST).conversion, f'spec[{quoted(o.name_in(MANIFEST))}]')}" for o in options]
    passed = [
        "flags += sharderFlags(spec)" if option.name == "lines" else expanded_flag(option)
        for option in declared(CLI)
        if option.group in ROOT_GROUPS and (option.field or option.name == "lines")
    ]
    return source("The options of a scatter job as fields of a manifest, and as flags of its root.", ["Model"], f"""
extension CoterieSchema {{
    static let jobFields: [Field] = [
{indented(map(schema, options), 2)}
    ]
}}

extension PatternDecoder {{
    /// What a ScatterGather with `service` cannot have.
    static let jobFields: [String] = [
{indented((quoted(option.name_in(MANIFEST)) + "," for option in options if not option.in_service), 2)}
    ]

    func jobOptions(_ spec: Cursor) -> JobOptions {{
        var options = JobOptions(of: .manifest)
{indented(copies, 2)}
        return options
    }}
}}

extension Expansion {{
    /// The options that `coterie scatter` and the root have in common, apart from the leaf.
    static func optionFlags(_ spec: ScatterGatherSpec) -> [String] {{
        var flags: [String] = []
        func add(_ name: String, _ values: [String]) {{ flags += values.flatMap {{ [name, $0] }} }}
{indented(passed, 2)}
        return flags
    }}
}}
""")


def http() -> str:
    def schema(option: Option) -> str:
        kind, is_required = form(option, HTTP).type.replace("#", bounds(option, HTTP)), str(option.name == "leaf").lower()
        return f"APIField(name: {quoted(option.name_in(HTTP))}, schema: {kind}, isRequired: {is_required}, text: {quoted(help_text(option, HTTP))}),"

    copies = [f"self.{o.member} = {applied(form(o, HTTP).conversion, f'body[{quoted(o.name_in(HTTP))}]')}" for o in declared(HTTP)]
    return source("The options of a scatter job as fields of a request.", ["Model", "Wire"], f"""
extension JobOptions {{
    static let fields: [APIField] = [
{indented(map(schema, declared(HTTP)), 2)}
    ]

    /// The ranges of the parameters `header` and `records=lines:N`.
    static let headerRange: ClosedRange<Int64> = {bounds(BY_NAME["header"], HTTP)}
    static let recordLinesRange: ClosedRange<Int> = {bounds(BY_NAME["recordLines"], HTTP)}

    /// - Parameter body: checked against ``fields``.
    init(body: JSONValue) {{
        self.init(of: .http)
{indented(copies, 2)}
    }}
}}
""")


def library_type(option: Option) -> str:
    type = form(option, SWIFT).type
    return type.removesuffix("?") if option.name in SWIFT_DEFAULTS else type


def library() -> str:
    def declaration(option: Option) -> str:
        default = field_of(option).default if option.name in SWIFT_DEFAULTS else empty_value(library_type(option))
        return f"{option.name_in(SWIFT)}: {library_type(option)} = {default}"

    def storage(option: Option) -> str:
        return f"given{option.name.title()}" if option.kind is kinds.DEFAULT_ON else option.name_in(SWIFT)

    def properties(option: Option) -> list[str]:
        if option.kind is not kinds.DEFAULT_ON:
            return ["public var " + declaration(option)]
        accessors = f"get {{ {storage(option)} ?? true }} set {{ {storage(option)} = newValue }}"
        return [f"public var {option.name_in(SWIFT)}: Bool {{ {accessors} }}", f"private var {storage(option)}: Bool? = nil"]

    options, parameters = declared(SWIFT), [BY_NAME[name] for name in SWIFT_INITIALIZER]
    copies = [f"options.{option.member} = {applied(form(option, SWIFT).conversion, storage(option))}" for option in options]
    return source("The options of a scatter job as properties.", ["Model", "Transport"], f"""
/// The options of `coterie scatter`, with the same defaults. The others are part of ``ScatterInput`` and ``Gather``.
public struct ScatterOptions: Hashable, Sendable {{
{indented((line for option in options for line in (*comment(help_text(option, SWIFT)), *properties(option))), 1)}

    public init(
{indented((declaration(option) + "," for option in parameters), 2).removesuffix(",")}
    ) {{
{indented((f"self.{option.name_in(SWIFT)} = {option.name_in(SWIFT)}" for option in parameters), 2)}
    }}

    var jobOptions: JobOptions {{
        var options = JobOptions(of: .swift)
{indented(copies, 2)}
        return options
    }}
}}
""")


def test_driver() -> str:
    copies = [f"try arguments.read({quoted(option.name_in(SWIFT))}, into: &self.{option.name_in(SWIFT)})" for option in declared(SWIFT)]
    return source("Sets each property that the arguments name.", ["CoterieClient"], f"""
extension ScatterOptions {{
    init(_ arguments: Arguments) throws {{
        self.init()
{indented(copies, 2)}
    }}
}}
""")


FILES = {
    "Sources/Ground/Model/Generated/ScatterGatherSpec.swift": specification,
    "Sources/Ground/Model/Generated/JobOptions.swift": job_options,
    "Sources/Services/ScatterJobs/Generated/StoredSpec.swift": codec,
    "Sources/Pods/Manifests/Generated/JobFields.swift": manifest,
    "Sources/Operations/CoterieClient/Generated/ScatterOptions.swift": library,
    "Sources/Programs/JobCommands/Generated/JobFlags.swift": flags,
    "Sources/Programs/coterie-console/Operations/Generated/JobFields.swift": http,
    "Tests/Differential/Driver/Generated/Options.swift": test_driver,
}
