// The state machine behind the log: queues, leases, pods, gathers (scatter jobs), and the client sessions that make
// each command apply once. The state depends on the log alone: even time comes from the leader's stamp on each entry.
import Consensus
import Credentials
import Leases
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Wire

/// The payload of a log entry of kind `command`: the leader's log time, and commands in order.
struct LogPayload: Sendable {
    /// Version 2 adds a stamp of real time, a clock that also runs while there is no leader. It is written from feature
    /// level 2 on.
    private enum Version: UInt8 { case plain = 1, stamped = 2 }
    static let commandLimit = 65_536

    /// Log time: milliseconds that pass only while there is a leader.
    var milliseconds: UInt64
    var stamp: RealTimeStamp?
    var commands: [ClientCommand]
    /// The buffer that the payload was decoded from. Bodies of its jobs are slices of this buffer.
    private(set) var bytes: [UInt8]?

    var encoded: [UInt8] {
        var writer = ByteWriter(capacity: commands.reduce(32) { $0 + $1.command.weight })
        writer.u8((stamp == nil ? Version.plain : .stamped).rawValue)
        writer.varint(milliseconds)
        if let stamp {
            writer.varint(stamp.real)
            writer.varint(stamp.wall)
        }
        writer.count(commands.count)
        for command in commands { command.encode(into: &writer) }
        // Drop excess capacity, because the estimate from the commands' weights is often far too high. The log keeps
        // the array in memory, but counts only its length toward the next snapshot.
        let bytes: [UInt8] = writer.bytes
        return bytes.capacity > bytes.count + bytes.count / 4 + 64 ? bytes.withUnsafeBufferPointer(Array.init) : bytes
    }

    init(milliseconds: UInt64, stamp: RealTimeStamp? = nil, commands: [ClientCommand]) {
        self.stamp = stamp
        self.milliseconds = milliseconds
        self.commands = commands
    }

    init(decoding bytes: [UInt8]) throws(WireError) {
        self.bytes = bytes
        var reader = ByteReader(bytes)
        guard let version = Version(rawValue: try reader.u8()) else {
            throw .invalid(at: 0, what: "log payload version")
        }
        milliseconds = try reader.varint()
        if version == .stamped { stamp = RealTimeStamp(real: try reader.varint(), wall: try reader.varint()) }
        let count = try reader.count(max: LogPayload.commandLimit, itemBytes: 20)
        commands = []
        commands.reserveCapacity(count)
        for _ in 0..<count { commands.append(try ClientCommand(decoding: &reader)) }
        try reader.finish()
    }
}

/// The replicated state of one cluster.
package struct ReplicatedState: Sendable {
    /// Version 2 begins with the feature level. Version 1 is that of level 0.
    private enum Version: UInt8 { case withoutLevel = 1, withLevel = 2 }

    package internal(set) var queues = QueueMachine()
    package internal(set) var leases = LeaseMachine()
    package internal(set) var scheduling = SchedulingMachine()
    package internal(set) var credentials = CredentialMachine()
    package internal(set) var scatter = ScatterJobMachine()
    private(set) var sessions = SessionTable()
    /// Log time of the last command entry.
    package private(set) var milliseconds: UInt64 = 0
    /// Index of the last applied entry of any kind.
    package internal(set) var appliedIndex: UInt64 = 0
    /// A hash of the entry with which the cluster was bootstrapped. The ids of its first voters are random, so that
    /// this number tells clusters of one name apart. 0 before that entry is applied.
    package private(set) var founding: UInt64 = 0
    /// The feature level of the cluster, which says what commands its log may contain: see ``FeatureLevel``. 0 until
    /// every node supports a higher one.
    package private(set) var level = 0
    /// Whether an operator has put the level on hold, so that it does not rise.
    private(set) var isLevelHeld = false
    /// The highest uid of the pods that existed when the cluster went from level 0 to level 2 or higher.
    private var lastMigratedUID: UInt64 = 0
    /// Pods up to this uid were stored at level 0.
    package var lastLegacyUID: UInt64 { level == 0 ? .max : lastMigratedUID }

    /// The result of one command of an entry.
    struct Applied {
        var command: ClientCommand
        var result: StateResult
        /// The command had been executed before; `result` is the reply from that time.
        var isReplay: Bool
    }

    init() {}

    /// Notes an entry before its commands are applied. Call it for every entry, of any kind, in order.
    mutating func begin(_ entry: LogEntry) {
        appliedIndex = entry.index
        if entry.index == 1 { founding = stableHash(entry.payload) }
    }

    /// Applies the commands of an entry in order. Set `withReplies` to false if no client waits for the results: the
    /// method then returns an empty array and saves the work.
    mutating func apply(_ payload: LogPayload, index: UInt64, withReplies: Bool = true) -> [Applied] {
        queues.expire(now: payload.milliseconds, stamp: payload.stamp)
        advance(to: payload.milliseconds)
        var applied: [Applied] = []
        if withReplies { applied.reserveCapacity(payload.commands.count) }
        // Each command gets a unique number, from which fencing tokens and ids are derived: the entry's index in the
        // upper bits, and the command's position in the entry in the lowest 12 bits.
        for position in payload.commands.indices {
            let (result, isReplay) = apply(
                payload.commands[position], index: index << 12 | UInt64(min(position, 4_095)), payload: payload.bytes)
            if withReplies {
                applied.append(Applied(command: payload.commands[position], result: result, isReplay: isReplay))
            }
        }
        return applied
    }

    /// Advances log time and expires what is due outside the queues.
    private mutating func advance(to milliseconds: UInt64) {
        guard milliseconds > self.milliseconds else { return }
        let isNewSecond = milliseconds / 1_000 != self.milliseconds / 1_000
        self.milliseconds = milliseconds
        leases.expire(now: milliseconds)
        scheduling.expire(now: milliseconds)
        credentials.expire(now: milliseconds)
        scatter.expire(now: milliseconds, level: level)
        // Once per second only, because this visits every session.
        if isNewSecond { sessions.expire(milliseconds: milliseconds) }
    }

    private mutating func apply(_ command: ClientCommand, index: UInt64, payload: [UInt8]?) -> (
        StateResult, isReplay: Bool
    ) {
        if case .endSession = command.command {
            sessions.end(command.session, milliseconds: milliseconds)
            return (.done, false)
        }
        let session = sessions.find(command.session)
        switch sessions.verdict(session, of: command) {
        case .stale: return (.stale, true)
        case .replay(let reply):
            var reader = ByteReader(reply)
            return ((try? StateResult(decoding: &reader)) ?? .stale, true)
        case .new: break
        }
        let result: StateResult
        switch command.command {
        case .queue(let queue):
            result = .queue(queues.apply(queue, index: index, now: milliseconds, payload: payload, level: level))
        case .lease(let lease): result = .lease(leases.apply(lease, index: index, now: milliseconds))
        case .scheduling(.createGather(let definition, _)) where hasPodsWithAccount(ofEarlierJob: definition.id):
            result = .scheduling(ReplicatedState.earlierPodsRemain(definition.id))
        case .scatter(let command) where isKeptOutByEarlierPods(command):
            result = .scheduling(ReplicatedState.earlierPodsRemain(command.id))
        case .scheduling(let scheduling):
            result = .scheduling(
                scatter.apply(onBehalfOf: scheduling, now: milliseconds)
                    ?? self.scheduling.apply(
                        scheduling, index: index, now: milliseconds, level: level, wallTime: queues.wallTime,
                        isFromGuest: command.isFromGuest))
        case .scatter(let command):
            let isTaken = scheduling.gather(command.id) != nil
            do {
                result = .scheduling(
                    scatter.apply(
                        try addingLoginEnvironment(to: command).preparedForCache(scheduling), index: index,
                        now: milliseconds, level: level,
                        isNameTaken: isTaken, wallTime: queues.wallTime, loginChecksum: plainChecksum(for: command)))
            } catch { result = .scheduling(.refused(error.code, error.message, hint: error.hint)) }
        case .credential(let credential):
            result = .credential(credentials.apply(credential, now: milliseconds, level: level))
        case .level(.raise(let level)):
            // Check the hold again: an operator may have set it between the leader's decision and this entry.
            if !isLevelHeld, self.level == 0, level >= FeatureLevel.migratedPods {
                lastMigratedUID = scheduling.migrateLegacyPods()
            }
            if !isLevelHeld { self.level = max(self.level, level) }
            if self.level >= FeatureLevel.queueOutcomes { queues.raiseToLevel2(index: index) }
            return (.done, false)
        case .level(.hold(let isHeld)):
            isLevelHeld = isHeld
            result = .done
        case .tick, .endSession: return (.done, false)
        }
        // Do not record an empty result of a command that may wait for a job or lease. The command will be tried again
        // under the same sequence number, and must then be executed again.
        if !(command.wait != nil && result.isEmptyHanded) {
            sessions.record(
                command.session, at: session, sequence: command.sequence, firstOutstanding: command.firstOutstanding,
                reply: result.encoded, milliseconds: milliseconds, fingerprint: command.fingerprint)
        }
        return (result, false)
    }

    /// The reply that the command got before, if its session still has it. Saves another round through the log.
    func earlierReply(to command: ClientCommand) -> StateResult? {
        if case .endSession = command.command { return nil }
        switch sessions.verdict(sessions.find(command.session), of: command) {
        case .new: return nil
        case .stale: return .stale
        case .replay(let reply):
            var reader = ByteReader(reply)
            return try? StateResult(decoding: &reader)
        }
    }

    package var sessionCount: Int { sessions.count }

    func hasSession(_ id: SessionID) -> Bool { sessions.find(id) != nil }

    /// The next log time at which a job, a lease, a key or a batch Job expires.
    var nextDeadline: UInt64? {
        [
            queues.nextDeadline, leases.nextDeadline, credentials.nextDeadline, scheduling.nextDeadline,
            scatter.nextDeadline,
        ]
        .compactMap { $0 }.min()
    }

    // MARK: - Snapshot

    /// Sections that were added to the snapshot format later. Each section is written only if it is not empty.
    private enum LaterPart: UInt8 {
        case credentials = 1
        case migratedPods = 2
        case scatterJobs = 8
        case fingerprints = 9
    }

    var encoded: [UInt8] {
        var all: [UInt8] = []
        encode { if all.isEmpty { all = $0 } else { all += $0 } }
        return all
    }

    /// Approximate size of the pieces in which ``encode(_:)`` delivers the state, because there may be millions of
    /// jobs.
    private static let pieceBytes = 1 << 20

    /// Delivers ``encoded`` in pieces.
    func encode<E>(_ visit: ([UInt8]) throws(E) -> Void) throws(E) {
        var writer = ByteWriter(capacity: 65_536)
        if level > 0 || isLevelHeld {
            writer.u8(Version.withLevel.rawValue)
            writer.natural(level)
            writer.bool(isLevelHeld)
        } else {
            writer.u8(Version.withoutLevel.rawValue)
        }
        writer.u64(appliedIndex)
        writer.u64(milliseconds)
        sessions.encode(into: &writer)
        try queues.encode(into: &writer) { (writer: inout ByteWriter) throws(E) in
            if writer.count >= ReplicatedState.pieceBytes { try visit(writer.take()) }
        }
        leases.encode(into: &writer)
        scheduling.encode(into: &writer)
        writer.u64(founding)
        if !credentials.isEmpty {
            writer.u8(LaterPart.credentials.rawValue)
            credentials.encode(into: &writer)
        }
        if lastMigratedUID > 0 {
            writer.u8(LaterPart.migratedPods.rawValue)
            writer.varint(lastMigratedUID)
        }
        if !scatter.isEmpty {
            writer.u8(LaterPart.scatterJobs.rawValue)
            scatter.encode(into: &writer)
        }
        if case let fingerprints = sessions.fingerprints, !fingerprints.isEmpty {
            writer.u8(LaterPart.fingerprints.rawValue)
            writer.count(fingerprints.count)
            for (id, value) in fingerprints {
                id.encode(into: &writer)
                writer.u64(value)
            }
        }
        try visit(writer.take())
    }

    /// `highestLevel` is the highest feature level that the caller can apply. A snapshot of a higher level is refused
    /// before the rest is read, because its format is unknown.
    init(decoding bytes: [UInt8], highestLevel: Int = FeatureLevel.highest) throws(WireError) {
        var reader = ByteReader(bytes)
        switch Version(rawValue: try reader.u8()) {
        case .withoutLevel: break
        case .withLevel:
            level = try reader.natural(max: FeatureLevel.limit)
            guard level <= highestLevel else {
                throw .invalid(at: 1, what: "feature level \(level), where up to \(highestLevel) is known,")
            }
            isLevelHeld = try reader.bool()
        case nil: throw .invalid(at: 0, what: "state version")
        }
        appliedIndex = try reader.u64()
        milliseconds = try reader.u64()
        sessions = try SessionTable(decoding: &reader)
        queues = try QueueMachine(decoding: &reader)
        if level >= FeatureLevel.queueOutcomes { queues.raiseToLevel2(index: appliedIndex << 12 | 4_095) }
        leases = try LeaseMachine(decoding: &reader)
        scheduling = try SchedulingMachine(decoding: &reader)
        // Snapshots of earlier builds end before this field.
        if !reader.isAtEnd { founding = try reader.u64() }
        while !reader.isAtEnd {
            let at = reader.position
            switch LaterPart(rawValue: try reader.u8()) {
            case .credentials: credentials = try CredentialMachine(decoding: &reader)
            case .migratedPods: lastMigratedUID = try reader.varint()
            case .scatterJobs: scatter = try ScatterJobMachine(decoding: &reader)
            case .fingerprints: try sessions.decodeFingerprints(from: &reader)
            case nil: throw .invalid(at: at, what: "part of the state")
            }
        }
    }
}

/// The replicated state at one moment. Creating an image is free, because Swift's collections are copied only on write.
/// Encoding takes time in proportion to the state (700,000 jobs: 0.3 s) and is safe on any thread. Do not encode on the
/// event loop: a leader that is silent for that long is deposed.
public struct StateImage: Sendable {
    private let state: ReplicatedState
    init(_ state: ReplicatedState) { self.state = state }

    /// The data of a snapshot.
    public var encoded: [UInt8] { state.encoded }

    /// Delivers ``encoded`` in pieces, in order, so that a large state is not in memory twice.
    public func encode<E>(_ visit: ([UInt8]) throws(E) -> Void) throws(E) { try state.encode(visit) }
}
