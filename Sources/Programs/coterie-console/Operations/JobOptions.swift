// The options of a scatter job and of its input, as requests have them.
import Model
import ScatterCore
import Wire

enum JobOptions {
    static let schema = Schema.object(commands + sharders + limits + data)

    private static let commands: [Field] =
        [Field.required("leaf", .string)] + ["name", "merge", "setup", "image"].map { Field.optional($0, .string) }
        + ["mergeFiles", "unordered", "streamLeaf", "frames"].map { Field.optional($0, .boolean) }
    private static let sharders: [Field] = [
        .optional("lines", .range(1, 1 << 53)), .optional("bytes", .range(1, 1 << 53)),
        .optional("shards", .range(1, ScatterGatherSpec.shardLimit)),
        .optional("index", .range(1, ScatterGatherSpec.shardLimit)), .optional("args", .boolean),
        .optional("grid", .list(.string, limit: 64)),
    ]
    private static let limits: [Field] = [
        .optional("parallel", .range(1, ScatterGatherSpec.parallelLimit)),
        .optional("retries", .range(0, ScatterGatherSpec.retryLimit)),
        .optional("copies", .range(1, ScatterGatherSpec.copyLimit)), .optional("cpuMilli", .range(10, 1_024_000)),
        .optional("memoryBytes", .range(1, 1 << 50)), .optional("minSuccess", .number(0...1)),
        .optional("okExit", .list(.range(0, 255), limit: 256)), .optional("shardTimeout", .string),
        .optional("deadline", .string), .optional("keep", .string), .optional("hedge", .string),
    ]
    private static let data: [Field] = [
        .optional("env", .strings), .optional("nodeSelector", .strings), .optional("files", .strings),
        .optional("input", .string), .optional("open", .boolean),
        .optional("outputHeader", .range(0, ScatterGatherSpec.outputHeaderLimit)),
    ]

    /// - Parameter options: checked by ``schema``.
    static func spec(_ options: JSONValue, name: String) throws(CoterieError) -> ScatterGatherSpec {
        func duration(_ field: String) throws(CoterieError) -> TimeSpan? {
            guard let text = options.string(field) else { return nil }
            guard let span = TimeSpan(text: text), span > .zero else {
                throw CoterieError(.badInput, "\(field) must be a duration", hint: "such as 1500ms or 2h")
            }
            return span
        }
        guard let hedge = ScatterGatherSpec.Hedge(text: options.string("hedge") ?? "off") else {
            throw CoterieError(.badInput, "hedge must be auto, off or a duration")
        }
        let grid = options.list("grid").compactMap(\.stringValue)
        var spec = ScatterGatherSpec(
            name: name, leaf: options.string("leaf") ?? "", sharder: try sharder(options, grid))
        (spec.merge, spec.setup) = (options.string("merge"), options.string("setup"))
        (spec.mergeFiles, spec.unordered) = (options.isSet("mergeFiles"), options.isSet("unordered"))
        (spec.streamLeaf, spec.streamFrames) = (options.isSet("streamLeaf"), options.isSet("frames"))
        (spec.parallel, spec.sharesSlots) = (options.count("parallel") ?? spec.parallel, options["parallel"] == nil)
        (spec.retries, spec.copies) = (options.count("retries") ?? spec.retries, options.count("copies") ?? 0)
        (spec.shardTimeout, spec.deadline) = (try duration("shardTimeout"), try duration("deadline"))
        (spec.keep, spec.hedge, spec.grid) = (try duration("keep") ?? spec.keep, hedge, grid)
        spec.minSuccess = options["minSuccess"]?.doubleValue ?? spec.minSuccess
        spec.okExit = Set(options.list("okExit").compactMap(\.intValue).map { Int32($0) }).sorted()
        spec.resources = ResourceAmounts(
            memoryBytes: options.number("memoryBytes") ?? 0, cpuMilli: options.number("cpuMilli") ?? 0)
        (spec.environment, spec.nodeSelector) = (options.strings("env"), options.strings("nodeSelector"))
        spec.outputHeader = options.count("outputHeader")
        spec.image = options.string("image") ?? spec.image
        spec.files = options.strings("files").mapValues { Array($0.utf8) }
        spec.input = options.string("input").map { Array($0.utf8) }
        if let why = mistake(in: spec, isOpen: options.isSet("open")) { throw CoterieError(.badInput, why) }
        return spec
    }

    private static func sharder(_ options: JSONValue, _ grid: [String]) throws(CoterieError)
        -> ScatterGatherSpec.Sharder
    {
        var given: [ScatterGatherSpec.Sharder] = []
        if let count = options.count("lines") { given.append(.lines(count)) }
        if let count = options.count("shards") { given.append(.shards(count)) }
        if let count = options.number("bytes") { given.append(.bytes(count)) }
        if let count = options.count("index") { given.append(.index(count)) }
        if options.isSet("args") { given.append(.arguments) }
        if !grid.isEmpty { given.append(.index(try Grid(grid).count)) }
        guard given.count <= 1 else {
            throw CoterieError(
                .badInput, "only one sharder may be given", hint: "lines, shards, bytes, index, args or grid")
        }
        return given.first ?? (options["input"] != nil || options.isSet("open") ? .lines(1) : .index(1))
    }

    private static func mistake(in spec: ScatterGatherSpec, isOpen: Bool) -> String? {
        if isOpen, spec.input != nil || !spec.files.isEmpty { return "an open job gets its input and files later" }
        if !Sharder.readsInput(spec.sharder), spec.input != nil { return "index and grid take no input" }
        if Sharder.readsInput(spec.sharder), spec.input == nil, !isOpen { return "this sharder needs input, or open" }
        if spec.streamFrames, !spec.streamLeaf { return "frames needs streamLeaf" }
        if spec.streamLeaf, !spec.grid.isEmpty { return "streamLeaf does not go with grid" }
        if spec.mergeFiles, spec.merge == nil { return "mergeFiles needs merge" }
        if ImageReference(spec.image) == nil { return "image is not the name of an image" }
        if let path = spec.files.keys.first(where: { !$0.isPlainRelativePath }) {
            return "files: \(path.debugDescription) is not a plain relative path"
        }
        let invalid = spec.environment.first { $0.isEmpty || $0.utf8.contains(61) || ($0 + $1).utf8.contains(0) }
        return invalid.map { "env: \($0.key.debugDescription) is no name, or has a zero byte" }
    }

    static let formatParameters: [Field] = [
        .optional("records", .string), .optional("header", .range(0, 10_000)), .optional("decompress", .flag),
    ]

    /// A warning for each option that is given with several values.
    static func repeated(in options: JSONValue) -> [String] {
        var (first, names): ([String: JSONValue], Set<String>) = ([:], [])
        for member in options.objectValue ?? [] {
            if let value = first[member.key] {
                if value != member.value { names.insert(member.key) }
            } else {
                first[member.key] = member.value
            }
        }
        return names.sorted().map { "\($0) is given more than once, and only its first value counts" }
    }

    static func format(_ parameters: JSONValue, for spec: ScatterGatherSpec) throws(CoterieError) -> RecordFormat {
        let text = parameters.string("records") ?? "lines"
        let argument = text.drop { $0 != ":" }.dropFirst()
        let records: RecordFormat.Records
        if text == "lines" {
            records = .lines
        } else if text == "nul" {
            records = .nulTerminated
        } else if text == "csv" {
            records = .csv(delimiter: nil)
        } else if text.hasPrefix("lines:"), let count = Int(argument), (1...1_000_000).contains(count) {
            records = .lineGroups(count)
        } else if text.hasPrefix("start:"), !argument.isEmpty {
            records = .startingWith(Array(argument.utf8))
        } else {
            throw CoterieError(.badInput, "records must be lines, nul, csv, lines:N or start:PREFIX")
        }
        var format = RecordFormat(records, headerLines: parameters.count("header") ?? (text == "csv" ? 1 : 0))
        format.isHeaderAssumed = text == "csv" && parameters.count("header") == nil
        if format.headerLines > 0, spec.sharder == .arguments || spec.streamLeaf && !spec.streamFrames {
            throw CoterieError(.badInput, "a header cannot precede an argument or a line of a stream leaf")
        }
        return format
    }
}
