// A problem that a node has found with a container. A pod's status has its notices both as structured values and as
// text in its message:
//
//     container app: readiness probe failed: HTTP status 503 (since 2026-01-02T03:04:05Z); container logs: cannot ship: …

public struct ContainerNotice: Hashable, Sendable, CustomStringConvertible {
    /// The kinds of notice. Their raw values are stored, so they never change.
    public enum Kind: String, Sendable, CaseIterable {
        case readinessProbe, livenessProbe, startupProbe, crashLoop, outOfMemory, cannotShip
        /// The container has ended for good, or keeps failing its requests.
        case failed
        /// A log sidecar has ended with its pod before it had sent everything.
        case unsentLogs
        /// An adapter rejects an input, or finds a field in none of its records.
        case cannotConvert
        /// An adapter has treated an input as complete without knowing that its writer had finished.
        case cannotVerify
        /// The container would use more CPU than its limit allows.
        case throttled
        /// A log sidecar that still runs has lost lines.
        case lostLines
        /// A Redis ambassador reaches no master that it can use.
        case noMaster
        /// A worker cannot reserve jobs, or cannot start its command.
        case cannotWork
        /// An elector gets no answer from the server that stores its lease.
        case cannotCampaign
        /// The root of a standing service (a scatter-gather that keeps running and answers requests) keeps giving
        /// answers that lack some shards.
        case partialAnswers
        /// The root of a scatter job has a shard that runs far longer than the others did.
        case slowShard
        /// No queue job has succeeded in a pod since it got its containers, and some have failed.
        case failingJobs
        /// The latest queue jobs of an old pod in a rollout have failed, or a new one has yet to finish one. Needs
        /// ``FeatureLevel/judgedRollouts``.
        case noRecentSuccess

        public var text: String {
            switch self {
            case .readinessProbe: "readiness probe failed"
            case .livenessProbe: "liveness probe failed"
            case .startupProbe: "startup probe failed"
            case .crashLoop: "keeps exiting"
            case .outOfMemory: "ran out of memory"
            case .cannotShip: "cannot ship"
            case .failed: "failed"
            case .unsentLogs: "left lines unsent"
            case .cannotConvert: "cannot convert"
            case .cannotVerify: "cannot verify"
            case .throttled: "is held at its CPU limit"
            case .lostLines: "has lost lines"
            case .noMaster: "has no master"
            case .cannotWork: "cannot take jobs"
            case .cannotCampaign: "cannot campaign"
            case .partialAnswers: "gives partial answers"
            case .slowShard: "has a slow shard"
            case .failingJobs: "has only failed jobs"
            case .noRecentSuccess: "has no recent success with a queue job"
            }
        }
    }

    public static let textBytes: Int = 300
    /// How often a container repeats a notice while the problem lasts. The node drops a notice that is no longer
    /// repeated.
    public static let repeatInterval: TimeSpan = .seconds(10)
    private static let sinceMark: String = " (since "

    public let container: String
    public let kind: Kind
    public let text: String
    /// When the problem began, in milliseconds since 1970.
    public let since: UInt64?

    public init(container: String, _ kind: Kind, _ text: String, since: UInt64? = nil) {
        (self.container, self.kind, self.since) = (container, kind, since)
        // Replace control characters, and also semicolons, which separate the notices in a pod's message.
        let bytes: [UInt8] = text.clipped(ContainerNotice.textBytes).utf8.map {
            $0 == UInt8(ascii: ";") ? UInt8(ascii: ",") : $0 < 32 ? UInt8(ascii: " ") : $0
        }
        self.text = String(decoding: bytes, as: UTF8.self)
    }

    public var description: String {
        let time: String = since.map { ContainerNotice.sinceMark + LogTime.seconds(milliseconds: $0) + ")" } ?? ""
        return "container \(container): \(kind.text)" + (text.isEmpty ? "" : ": " + text) + time
    }
}

/// What a node has found wrong with a pod. The message of the pod's status says the same to people.
public struct PodFindings: Hashable, Sendable {
    public var notices: [ContainerNotice]
    /// The pod asked for the newest image, but its registry was unavailable, so it got the cluster's stored copy.
    public var hasOutdatedImage: Bool

    public init(notices: [ContainerNotice] = [], hasOutdatedImage: Bool = false) {
        self.notices = notices
        self.hasOutdatedImage = hasOutdatedImage
    }

    public var isEmpty: Bool { notices.isEmpty && !hasOutdatedImage }
}

extension PodStatus {
    public var findings: PodFindings {
        recordedFindings.isEmpty ? LegacyWording.findings(inPodMessage: message) : recordedFindings
    }

    public mutating func add(_ notices: [ContainerNotice]) {
        message = ((message.isEmpty ? [] : [message]) + notices.map(\.description)).joined(separator: "; ")
        recordedFindings.notices += notices
    }
}
