// Turns the options of any client into the specification of a job. The options and their rules are generated from
// `codegen/job_options.py`; this file has the helper properties that those rules use, and the values that depend on
// several options.

/// The interface through which a job is submitted. The Python client uses HTTP.
public enum JobClient: Int, Sendable { case commandLine, manifest, http, swift }

extension JobOptions {
    /// A rule that the options break.
    public struct Finding: Hashable, Sendable {
        /// The option at fault, spelled as in this client. The error text begins with this name.
        public var option: String?
        public var message: String
        public var hint: String?
        /// Whether the job can run although the rule is broken.
        public var isWarning: Bool

        var error: CoterieError { CoterieError(.badInput, option.map { "\($0) \(message)" } ?? message, hint: hint) }
    }

    /// Throws the first broken rule that is an error, and returns the warnings.
    @discardableResult
    public func check() throws(CoterieError) -> [String] {
        let findings: [Finding] = findings
        if let refusal = findings.first(where: { !$0.isWarning }) { throw refusal.error }
        return findings.map(\.error.description)
    }

    /// Builds the job's specification, without checking the rules.
    /// - Parameter id: the job's name if the options have none.
    public func spec(id: String) throws(CoterieError) -> ScatterGatherSpec {
        try checkLimits()
        var spec = ScatterGatherSpec(name: name ?? id, leaf: "", sharder: try sharder() ?? .lines(1))
        copy(into: &spec)
        spec.hasExplicitKeep = keep != nil
        (spec.strict, spec.hasExplicitStrict) = (strict ?? true, strict != nil)
        (spec.sharesSlots, spec.shardsAreFiles) = (parallel == nil, hasFileShards || hasRows)
        if let why = spec.cacheViolation { throw CoterieError(.badInput, why) }
        return spec
    }

    /// Refuses what is too large to be stored, before the client collects files or input.
    private func checkLimits() throws(CoterieError) {
        try Limit.variables.check(env.count)
        for (name, value) in env.sorted(by: { $0.key < $1.key }) {
            try Limit.keyBytes.check(name.utf8.count, in: "a variable's name")
            try Limit.jobVariableBytes.check(value.utf8.count, in: name)
        }
        try Limit.labels.check(on.count, in: names([.on]))
        for (option, jobs) in [(JobOption.each, each), (.after, after), (.fileFrom, fileFrom)] {
            try Limit.sources.check(jobs.count, in: names([option]))
        }
    }

    /// The way of splitting the input. Nil if the options choose none and the client has no fixed default.
    public func sharder() throws(CoterieError) -> ScatterGatherSpec.Sharder? {
        if let lines { return .lines(lines) }
        if let shards { return .shards(shards) }
        if let bytes { return .bytes(bytes) }
        if let index { return .index(index) }
        if args || hasFileShards || hasRows { return .arguments }
        if !grid.isEmpty { return .index(try Grid(grid).count) }
        return defaultSharder ?? (streamLeaf ? .lines(1) : nil)
    }

    // MARK: - Terms of the rules

    static let allSharders: [JobOption] = [.lines, .shards, .bytes, .index, .args, .shardFiles, .rows, .grid]

    /// The names of all sharding options that this client offers.
    public var sharderNames: [String] { JobOptions.allSharders.compactMap { $0.names[client.rawValue] } }

    /// The sharding options that are set. A grid does not count if it is combined with files or rows.
    public var sharders: [JobOption] {
        let given: [Bool] = [
            lines != nil, shards != nil, bytes != nil, index != nil, args, hasShardFiles, hasRows,
            !grid.isEmpty && !hasFileShards && !hasRows,
        ]
        return zip(JobOptions.allSharders, given).filter(\.1).map(\.0) + (fromFiles.isEmpty ? [] : [.fromFiles])
            + (each.isEmpty ? [] : [.each])
    }

    var recordKinds: [JobOption] {
        let given: [Bool] = [csv, recordStart != nil, recordLines != nil, nulTerminated]
        return zip([.csv, .recordStart, .recordLines, .nulTerminated], given).filter(\.1).map(\.0)
    }

    var hasFileShards: Bool { hasShardFiles || !fromFiles.isEmpty || !each.isEmpty }
    var takesRecords: Bool { index == nil && grid.isEmpty && !hasFileShards && !hasRows }
    var headerLines: Int { header ?? (csv ? 1 : 0) }
    var hasRecordFormat: Bool { !recordKinds.isEmpty || headerLines > 0 }

    var invalidVariables: String {
        env.filter { $0.isEmpty || $0.utf8.contains(UInt8(ascii: "=")) || ($0 + $1).utf8.contains(0) }
            .map(\.key.debugDescription).sorted().joined(separator: ", ")
    }

    /// The names of the variables that both `env` and the grid set, separated by commas.
    var gridVariables: String {
        grid.map { String($0.prefix { $0 != "=" }) }.filter { env[$0] != nil }.joined(separator: ", ")
    }

    static func isBlank(_ command: String?) -> Bool { command != "" && command?.allSatisfy(\.isWhitespace) == true }

    func names(_ options: [JobOption]) -> String {
        options.compactMap { $0.names[client.rawValue] }.joined(separator: ", ")
    }
}
