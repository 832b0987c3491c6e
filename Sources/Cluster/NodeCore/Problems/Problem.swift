// One entry of the list of problems. docs/operations/monitoring.md describes the kinds.
import Model
import Protocol
import Wire

struct Problem: Sendable {
    /// In the order of the list: a cause comes before what it may cause.
    enum Kind: String, CaseIterable, Sendable {
        case nodeDown, nodeUnreachable, nodeUnhealthy, noNftables, lostClaim, lostData, fewCopies
        case outOfMemory, crashLoop, failingRequests, failingProbe, cannotStart, podFailed, jobFailed, cannotShip
        case unsentLogs, cannotConvert, noMaster, cannotCampaign, emptyService, outdatedImage
        case scatterFailed, scatterWaiting, cannotWork, noWorkers, failingJobs, buriedJobs
        case throttled, partialAnswers, slowShard, slowJob, queueBehind

        /// The work is merely slow, and may be as its owner wants it.
        var isNotice: Bool { [.throttled, .partialAnswers, .slowShard, .slowJob, .queueBehind].contains(self) }
    }

    var kind: Kind
    /// As in a manifest, or `Node`, `Queue` or `Gather`.
    var object: (kind: String, name: String)
    /// The query that shows the object. The problem is for those who may make it.
    var source: Query
    var message: String
    /// In milliseconds since 1970; nil if unknown.
    var since: UInt64?
    var lastError: String?
    /// What the error's program wrote last, for those who may make this query.
    var output: (text: String, source: Query)?
    var remedy: String
    /// The arguments of a `coterie` command.
    var command: [String]

    func document(mayRead: (Query) -> Bool) -> JSONValue {
        let line: String? = output.flatMap { mayRead($0.source) ? Problem.lastLine(of: $0.text) : nil }
        let error: String = [lastError, line].compactMap { $0?.clipped(ContainerNotice.textBytes) }
            .filter { !$0.isEmpty }.joined(separator: ": ")
        // Nodes report times, and a time after the year 2100 may not fit the format.
        let time: String? = since.map { LogTime.seconds(milliseconds: min($0, 4_102_444_800_000)) }
        return [
            "kind": .string(kind.rawValue), "object": ["kind": .string(object.kind), "name": .string(object.name)],
            "message": .string(message), "since": JSONValue(time), "lastError": error.isEmpty ? .null : .string(error),
            "severity": .string(kind.isNotice ? "notice" : "problem"), "remedy": .string(remedy),
            "command": .string((["coterie"] + command).map(shellQuoted).joined(separator: " ")),
        ]
    }

    private static func lastLine(of text: String) -> String? {
        text.split(whereSeparator: \.isNewline).last { !$0.allSatisfy(\.isWhitespace) }.map(String.init)
    }
}

/// `1 job`, `2 jobs`.
func counted(_ count: Int, _ noun: String) -> String { "\(count) \(noun)" + (count == 1 ? "" : "s") }
