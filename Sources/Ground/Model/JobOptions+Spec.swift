// Turns the options of any client into the specification of a job. The options and their rules are generated from
// `codegen/job_options.py`; this file has the terms that the rules use, and what is derived from several options.

/// The Python client submits its jobs through HTTP.
public enum JobClient: Int, Sendable { case commandLine, manifest, http, swift }

extension JobOptions {
    /// A rule that the options break.
    public struct Finding: Hashable, Sendable {
        /// The client's name of the option at fault, which is the subject of the message.
        public var option: String?
        public var message: String
        public var hint: String?
        /// The job can run nevertheless.
        public var isWarning: Bool

        var error: CoterieError { CoterieError(.badInput, option.map { "\($0) \(message)" } ?? message, hint: hint) }
    }

    /// Throws the first refusal, and returns the warnings.
    @discardableResult
    public func check() throws(CoterieError) -> [String] {
        let findings: [Finding] = findings
        if let refusal = findings.first(where: { !$0.isWarning }) { throw refusal.error }
        return findings.map(\.error.description)
    }

    /// Does not check the rules.
    /// - Parameter id: used if the options have no name.
    public func spec(id: String) throws(CoterieError) -> ScatterGatherSpec {
        var spec = ScatterGatherSpec(name: name ?? id, leaf: "", sharder: try sharder() ?? .lines(1))
        copy(into: &spec)
        (spec.sharesSlots, spec.shardsAreFiles) = (parallel == nil, hasFileShards || hasRows)
        if let why = spec.cacheViolation { throw CoterieError(.badInput, why) }
        return spec
    }

    /// Nil if none is given, and the client has no fixed default.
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

    /// The names of all sharders that the client has.
    public var sharderNames: [String] { JobOptions.allSharders.compactMap { $0.names[client.rawValue] } }

    /// Those that are given. A grid over files or rows is none of its own.
    public var sharders: [JobOption] {
        let given: [Bool] = [
            lines != nil, shards != nil, bytes != nil, index != nil, args, hasShardFiles, hasRows,
            !grid.isEmpty && !hasFileShards && !hasRows,
        ]
        return zip(JobOptions.allSharders, given).filter(\.1).map(\.0) + (fromFiles.isEmpty ? [] : [.fromFiles])
    }

    var recordKinds: [JobOption] {
        let given: [Bool] = [csv, recordStart != nil, recordLines != nil, nulTerminated]
        return zip([.csv, .recordStart, .recordLines, .nulTerminated], given).filter(\.1).map(\.0)
    }

    var hasFileShards: Bool { hasShardFiles || !fromFiles.isEmpty }
    var takesRecords: Bool { index == nil && grid.isEmpty && !hasFileShards && !hasRows }
    var headerLines: Int { header ?? (csv ? 1 : 0) }
    var hasRecordFormat: Bool { !recordKinds.isEmpty || headerLines > 0 }

    var invalidVariables: String {
        env.filter { $0.isEmpty || $0.utf8.contains(UInt8(ascii: "=")) || ($0 + $1).utf8.contains(0) }
            .map(\.key.debugDescription).sorted().joined(separator: ", ")
    }

    /// Those of `env` that the grid sets too.
    var gridVariables: String {
        grid.map { String($0.prefix { $0 != "=" }) }.filter { env[$0] != nil }.joined(separator: ", ")
    }

    static func isBlank(_ command: String?) -> Bool { command != "" && command?.allSatisfy(\.isWhitespace) == true }

    func names(_ options: [JobOption]) -> String {
        options.compactMap { $0.names[client.rawValue] }.joined(separator: ", ")
    }
}
