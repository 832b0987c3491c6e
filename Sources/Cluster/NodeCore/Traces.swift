// Measures the stages of a command, for clients that ask for that with the admin request `trace`. Nothing is recorded
// for other clients.
//
//     client ──▶ node ──traceAsk, forward──▶ leader ──▶ next log entry ──▶ disks of a majority ──trace──▶ node
//
// Each node measures spans of time on its own clock.
import Model
import Protocol
import Wire

struct Traces: Sendable {
    /// The duration of each stage of a command at the leader.
    struct Course: Hashable, Sendable {
        /// From the arrival at the leader until the command was appended to the log.
        var gathering: TimeSpan
        /// From the append until a majority had the entry on disk.
        var commit: TimeSpan
        /// From the append until the leader's own disk had the entry; nil if a majority was faster.
        var sync: TimeSpan?
    }

    /// A command that a client has given to this node.
    private struct Owned: Sendable {
        var key: CommandIdentity
        var request: RequestID
        var action: String
        var arrived: MonotonicTime
        /// When the command was forwarded to the leader, if another node leads.
        var sent: MonotonicTime?
        var leader: NodeID?
        var answered: MonotonicTime?
        var course: Course?
    }

    /// A traced command that this node handles as leader.
    private struct Led: Sendable {
        /// The node that asked for the trace; nil for this one.
        var asker: NodeID?
        var taken: MonotonicTime
        var index: UInt64?
        var proposed = MonotonicTime.zero
        var synced: MonotonicTime?
    }

    static let connectionLimit = 64
    static let commandLimit = 1_000
    private static let ledLimit = 4_096

    /// The commands of each connection that has asked for traces, oldest first.
    private var connections: [UInt64: [Owned]] = [:]
    private var led: [CommandIdentity: Led] = [:]

    /// Whether any tracing is active. Checked for every command.
    var isOn: Bool { !connections.isEmpty || !led.isEmpty }

    /// Returns false if too many connections are traced.
    mutating func begin(_ connection: UInt64) -> Bool {
        guard connections[connection] != nil || connections.count < Traces.connectionLimit else { return false }
        connections[connection] = connections[connection] ?? []
        return true
    }

    mutating func connectionClosed(_ connection: UInt64) { connections[connection] = nil }

    // MARK: - At the client's node

    mutating func arrived(_ command: ClientCommand, _ id: RequestID, now: MonotonicTime) {
        guard let known = connections[id.connection], known.count < Traces.commandLimit else { return }
        let key = CommandIdentity(command)
        let action = AuditFact.action(of: command.command)
        connections[id.connection]?.append(Owned(key: key, request: id, action: action, arrived: now))
        follow(key, for: nil, now: now)
    }

    /// Records that a command was forwarded. Returns true if the command is traced, so that the leader must be asked
    /// for its measurements.
    mutating func sent(_ key: CommandIdentity, to leader: NodeID, now: MonotonicTime) -> Bool {
        guard let (connection, place) = find({ $0.key == key }) else { return false }
        led[key] = nil
        connections[connection]?[place].sent = now
        connections[connection]?[place].leader = leader
        return true
    }

    mutating func answered(_ id: RequestID, now: MonotonicTime) {
        guard let place = connections[id.connection]?.lastIndex(where: { $0.request == id && $0.answered == nil })
        else {
            return
        }
        connections[id.connection]?[place].answered = now
    }

    mutating func note(_ course: Course, of key: CommandIdentity) {
        guard let (connection, place) = find({ $0.key == key }) else { return }
        connections[connection]?[place].course = course
    }

    private func find(_ isMeant: (Owned) -> Bool) -> (UInt64, Int)? {
        for (connection, commands) in connections {
            if let place = commands.lastIndex(where: isMeant) { return (connection, place) }
        }
        return nil
    }

    /// The traces of a connection's commands that were answered.
    func document(_ connection: UInt64, node: String, name: (NodeID) -> String) -> JSONValue {
        func milliseconds(_ span: TimeSpan?) -> JSONValue {
            span.map { .double(Double($0.nanoseconds / 1_000) / 1_000) } ?? .null
        }
        let traces = (connections[connection] ?? []).compactMap { command -> JSONValue? in
            guard let answered = command.answered else { return nil }
            return [
                "action": .string(command.action), "node": .string(node),
                "leader": .string(command.leader.map(name) ?? node),
                "milliseconds": [
                    "total": milliseconds(answered - command.arrived),
                    "unsent": milliseconds(command.sent.map { $0 - command.arrived }),
                    "gathering": milliseconds(command.course?.gathering),
                    "commit": milliseconds(command.course?.commit), "sync": milliseconds(command.course?.sync),
                ],
            ]
        }
        return ["traces": .array(traces)]
    }

    // MARK: - At the leader

    mutating func follow(_ key: CommandIdentity, for asker: NodeID?, now: MonotonicTime) {
        // Clear the table when it is full, because commands that never reach a log entry here are never removed from
        // it.
        if led.count >= Traces.ledLimit { led = [:] }
        led[key] = Led(asker: asker, taken: now)
    }

    mutating func proposed(_ commands: [ClientCommand], _ index: UInt64, now: MonotonicTime) {
        guard !led.isEmpty else { return }
        for command in commands where led[CommandIdentity(command)] != nil {
            led[CommandIdentity(command)]?.index = index
            led[CommandIdentity(command)]?.proposed = now
        }
    }

    mutating func synced(through index: UInt64, now: MonotonicTime) {
        for (key, one) in led where one.synced == nil && one.index.map({ $0 <= index }) ?? false {
            led[key]?.synced = now
        }
    }

    /// Completes the traces of the committed commands. Returns those that other nodes have asked for.
    mutating func committed(through index: UInt64, now: MonotonicTime) -> [(
        key: CommandIdentity, Course, asker: NodeID
    )] {
        var answers: [(CommandIdentity, Course, NodeID)] = []
        for (key, one) in led where one.index.map({ $0 <= index }) ?? false {
            led[key] = nil
            let course = Course(
                gathering: one.proposed - one.taken, commit: now - one.proposed,
                sync: one.synced.map { $0 - one.proposed })
            if let asker = one.asker { answers.append((key, course, asker)) } else { note(course, of: key) }
        }
        // Sort the answers, because a node's effects must be deterministic and not depend on hash order.
        return answers.sorted { ($0.0.session, $0.0.sequence) < ($1.0.session, $1.0.sequence) }
    }

    mutating func stopsLeading() { led = led.filter { $0.value.asker == nil && $0.value.index == nil } }
}

extension NodeCore {
    /// Carries out the admin requests `trace` and `traces` of a client.
    mutating func trace(_ request: RequestID, isBeginning: Bool) -> ClientResponse {
        if !isBeginning {
            return .success(traces.document(request.connection, node: options.name, name: displayName).utf8)
        }
        guard traces.begin(request.connection) else {
            return .failure(CoterieError(.busy, "too many clients want traces", hint: "try again later"))
        }
        return .done
    }

    /// Asks the leader for its measurements, if the forwarded command is traced.
    mutating func traceForwarded(_ payload: [UInt8], to leader: NodeID, _ address: SocketAddress) {
        var reader = ByteReader(payload)
        guard (try? reader.u64()) != nil, let command = try? ClientCommand(decoding: &reader),
            traces.sent(CommandIdentity(command), to: leader, now: now)
        else { return }
        var writer = ByteWriter()
        CommandIdentity(command).encode(into: &writer)
        effects.append(.peerFrame(.traceAsk, writer.bytes, to: leader, address: address))
    }

    mutating func traceCommitted(through index: UInt64) {
        for (key, course, asker) in traces.committed(through: index, now: now) {
            guard let address = membership.address(of: asker) else { continue }
            var writer = ByteWriter()
            key.encode(into: &writer)
            for span in [course.gathering, course.commit, course.sync ?? TimeSpan(nanoseconds: -1)] {
                writer.u64(UInt64(bitPattern: span.nanoseconds))
            }
            effects.append(.peerFrame(.trace, writer.bytes, to: asker, address: address))
        }
    }

    mutating func receiveTrace(_ kind: FrameKind, _ payload: [UInt8], from: NodeID) throws(WireError) {
        var reader = ByteReader(payload)
        let key = CommandIdentity(session: try SessionID(decoding: &reader), sequence: try reader.varint())
        if kind == .traceAsk { return traces.follow(key, for: from, now: now) }
        func span() throws(WireError) -> TimeSpan { TimeSpan(nanoseconds: Int64(bitPattern: try reader.u64())) }
        let gathering = try span()
        let commit = try span()
        let sync = try span()
        traces.note(Traces.Course(gathering: gathering, commit: commit, sync: sync < .zero ? nil : sync), of: key)
    }
}

extension CommandIdentity {
    fileprivate func encode(into writer: inout ByteWriter) {
        session.encode(into: &writer)
        writer.varint(sequence)
    }
}
