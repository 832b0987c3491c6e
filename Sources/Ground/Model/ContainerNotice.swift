// What a node has found wrong with a container. A pod's status has its notices as values, and also in its message, which nodes
// and clients of all releases store and show:
//
//     container app: readiness probe failed: HTTP status 503 (since 2026-01-02T03:04:05Z); container logs: cannot ship: …

public struct ContainerNotice: Hashable, Sendable, CustomStringConvertible {
    /// The names are stored, so they never change.
    public enum Kind: String, Sendable, CaseIterable {
        case readinessProbe, livenessProbe, startupProbe, crashLoop, outOfMemory, cannotShip
        /// The container has ended for good, or keeps failing its requests.
        case failed
        /// A log sidecar has ended with its pod before it had sent everything.
        case unsentLogs
        /// An adapter rejects an input, or finds a field in none of its records.
        case cannotConvert
        /// An adapter has taken an input for whole without knowing that its writer was done.
        case cannotVerify
        /// The container would use more CPU than its limit allows.
        case throttled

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
            }
        }
    }

    public static let textBytes: Int = 300
    private static let sinceMark: String = " (since "

    public let container: String
    public let kind: Kind
    public let text: String
    /// In milliseconds since 1970.
    public let since: UInt64?

    public init(container: String, _ kind: Kind, _ text: String, since: UInt64? = nil) {
        (self.container, self.kind, self.since) = (container, kind, since)
        // Semicolons separate the parts of a message.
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
    /// The pod wanted the newest image, and got the one that the cluster had.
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
