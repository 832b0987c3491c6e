// One entry of the list of problems. docs/operations/monitoring.md describes the kinds.
import Model
import NodeCore
import Protocol
import Wire

struct Problem: Sendable {
    /// The kinds are declared in the order in which problems are listed: a cause comes before its possible effects.
    enum Kind: String, CaseIterable, Sendable {
        case refusedLogin
        case nodeDown, nodeUnreachable, nodeUnhealthy, wrongClock, noNftables, lostClaim, lostData, fewCopies
        case restartingWorker, unkillable, badRollout
        case outOfMemory, crashLoop, failingRequests, failingProbe, cannotStart, podFailed, jobFailed, cannotShip
        case unsentLogs, cannotConvert, noMaster, cannotCampaign, notDelivering, losingInput, emptyService
        case outdatedImage
        case tooManyJobs, scatterFailed, scatterWaiting, cannotWork, noWorkers, failingJobs, buriedJobs
        case smallPackets, lossyLink, slowDisk, catchingUp, nodeRecovering, mixedImages
        case throttled, partialAnswers, slowShard, slowJob, queueBehind, growingBacklog, skippedRuns, manyJobs
        case scatterHeld

        /// Whether the kind is only a notice: the work is merely slow, which its owner may have intended.
        var isNotice: Bool {
            [
                .smallPackets, .lossyLink, .slowDisk, .catchingUp, .nodeRecovering, .throttled, .partialAnswers,
                .slowShard, .slowJob, .queueBehind,
                .growingBacklog, .skippedRuns, .manyJobs, .mixedImages, .scatterHeld,
            ].contains(self)
        }
    }

    var kind: Kind
    /// The affected object. Its kind is spelled as in a manifest, or is `Node`, `Queue` or `Gather`.
    var object: (kind: String, name: String)
    /// The query that shows the object. Only clients that may make this query see the problem.
    var source: Query
    var message: String
    /// When the problem began, in milliseconds since 1970; nil if unknown.
    var since: UInt64?
    var lastError: String?
    /// The output of the failing program, of which the last line is shown. Only clients that may make the query
    /// `output.source` see it.
    var output: (text: String, source: Query)?
    var remedy: String
    /// The arguments of a `coterie` command that helps to inspect or fix the problem.
    var command: [String]

    func document(mayRead: (Query) -> Bool) -> JSONValue {
        let line: String? = output.flatMap { mayRead($0.source) ? Problem.lastLine(of: $0.text) : nil }
        let error: String = [lastError, line].compactMap { $0?.clipped(ContainerNotice.textBytes) }
            .filter { !$0.isEmpty }.joined(separator: ": ")
        // Clamp the time to the year 2100, because it was reported by a node and a later time may not fit the format.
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
