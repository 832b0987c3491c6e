// Releases up to 0.3.0 stored the reasons for failures only as English sentences. This file maps those
// sentences to machine-readable ``Cause`` values; no other code may parse Coterie's own messages for that purpose.
// Never reword anything here: stored data has these words, and nodes of two releases must read it alike.

public enum LegacyWording {
    // MARK: - Scatter jobs

    /// The messages between a leaf and its root have no field for a cause. So every release, including this one,
    /// recognises two causes by the following texts.
    public static let misalignedAnswers: String = "any earlier answers may belong to other shards"
    public static let outOfMemory: String = "out of memory: one of its processes was killed; raise --memory"

    static func cause(ofGatherFailure text: String) -> Cause {
        func number(after prefix: String) -> Int32? {
            text.hasPrefix(prefix) ? Int32(text.dropFirst(prefix.count).prefix { $0 != ":" }) : nil
        }
        if text.hasSuffix(misalignedAnswers) { return .misalignedAnswers }
        if let code = number(after: "exit code ") { return .exited(code) }
        if let signal = number(after: "killed by signal ") { return .signalled(signal) }
        if text.hasPrefix("the job's client was gone") { return .clientGone }
        return switch text {
        case "cancelled": .cancelled
        case "timed out": .timedOut
        case outOfMemory: .outOfMemory
        default: .other
        }
    }

    /// The cause in the scheduler's explanation of why a pod waits, or in a root's explanation of why its job waits.
    static func cause(ofWait text: String) -> Cause {
        if text.hasPrefix(noRoom) { return .noRoom }
        return placement.first { text.contains($0.words) }?.cause ?? .other
    }

    private static let noRoom: String = "there is no room for the job's data"

    private static let placement: [(words: String, cause: Cause)] = [
        ("has left the cluster", .claimLost), ("and the pod waits for it", .tiedToNode),
        ("nodes can take it", .noNodeFits), ("node can take it", .noNodeFits), (" not alive", .nodeDown),
        (" cordoned", .nodeCordoned),
    ]

    // MARK: - Queues

    public static func cause(ofQueueFailure reason: String) -> Cause {
        reason.contains("ran out of memory") ? .outOfMemory : .other
    }

    // MARK: - Pods

    /// Reads a message such as `container app: readiness probe failed: HTTP status 503 (since 2026-01-02T03:04:05Z); …`.
    static func findings(inPodMessage message: String) -> PodFindings {
        PodFindings(
            notices: Array(message.utf8).split(separator: UInt8(ascii: ";")).compactMap(notice),
            hasOutdatedImage: message.contains("may be outdated, because its registry could not be asked"))
    }

    private static let noticeKinds: [(words: String, kind: ContainerNotice.Kind)] = [
        ("readiness probe failed", .readinessProbe), ("liveness probe failed", .livenessProbe),
        ("startup probe failed", .startupProbe), ("keeps exiting", .crashLoop), ("ran out of memory", .outOfMemory),
        ("failed", .failed), ("cannot ship", .cannotShip), ("left lines unsent", .unsentLogs),
        ("cannot convert", .cannotConvert), ("cannot verify", .cannotVerify), ("is held at its CPU limit", .throttled),
        ("has lost lines", .lostLines), ("has no master", .noMaster), ("cannot take jobs", .cannotWork),
        ("cannot campaign", .cannotCampaign), ("gives partial answers", .partialAnswers),
        ("has a slow shard", .slowShard), ("has only failed jobs", .failingJobs),
    ]

    /// Parses one notice. Works on bytes, because a combining character in a text would merge with the separator before
    /// it.
    private static func notice(_ part: ArraySlice<UInt8>) -> ContainerNotice? {
        let sinceMark: String.UTF8View = " (since ".utf8
        var rest: ArraySlice<UInt8> = part.drop { $0 == UInt8(ascii: " ") }
        guard rest.starts(with: "container ".utf8), let colon = rest.firstIndex(of: UInt8(ascii: ":")) else {
            return nil
        }
        let name = String(decoding: rest[..<colon].dropFirst("container ".utf8.count), as: UTF8.self)
        rest = rest[colon...].dropFirst(2)
        guard let found = noticeKinds.first(where: { rest.starts(with: $0.words.utf8) }) else { return nil }
        rest = rest.dropFirst(found.words.utf8.count)
        var since: UInt64?
        // A notice may end with `sinceMark`, a timestamp of 20 bytes, and a closing parenthesis.
        let end: ArraySlice<UInt8> = rest.suffix(sinceMark.count + 21)
        if end.starts(with: sinceMark),
            let time = LogTime.nanoseconds(String(decoding: end.suffix(21).prefix(19), as: UTF8.self) + ".000000000Z")
        {
            since = time / 1_000_000
            rest = rest.dropLast(end.count)
        }
        let text = String(decoding: rest.dropFirst(2), as: UTF8.self)
        return ContainerNotice(container: name, found.kind, text, since: since)
    }
}
