// Messages between clients and nodes, and their encoding.
import Credentials
import Leases
import Model
import Queues
import ScatterJobs
import Scheduling
import Wire

/// Identifies a client session: 128 random bits that the client chooses once. Commands of one session apply at most
/// once each (Ongaro's Raft thesis, 6.3).
public struct SessionID: Hashable, Comparable, Sendable {
    public var high: UInt64
    public var low: UInt64

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    public init(using generator: inout some RandomNumberGenerator) {
        self.init(high: generator.next(), low: generator.next())
    }

    public static func < (a: Self, b: Self) -> Bool { (a.high, a.low) < (b.high, b.low) }
}

/// A change of the replicated state, as written to the log.
public enum StateCommand: Sendable {
    case queue(QueueCommand)
    case lease(LeaseCommand)
    // Large payloads are indirect, because an enum value is as large as its largest case, and commands are copied many
    // times.
    indirect case scheduling(SchedulingCommand)
    indirect case credential(CredentialCommand)
    case level(LevelCommand)
    indirect case scatter(ScatterJobCommand)
    /// Only puts the current time into the log, so that leases and delays expire. The leader writes it when something
    /// is due to expire and there is no other command to carry the time.
    case tick
    /// Ends a session: its replies can be forgotten.
    case endSession
}

/// The answer of the state machine to one ``StateCommand``.
public enum StateResult: Sendable {
    case queue(QueueResult)
    case lease(LeaseResult)
    indirect case scheduling(SchedulingResult)
    indirect case credential(CredentialResult)
    case done
    /// Nothing was applied, because of a client error: the client sent a command again after it had acknowledged the
    /// reply, or used the same session and sequence for another request.
    case stale
}

/// A command with the identity that makes it harmless to send it again.
public struct ClientCommand: Sendable {
    public var session: SessionID
    /// Starts at 1 and rises by one with each new command of the session.
    public var sequence: UInt64
    /// The lowest sequence whose reply the client still needs. The cluster may forget the replies below it.
    public var firstOutstanding: UInt64
    /// How long a reserve or acquire may wait if it finds nothing; nil: answer at once.
    public var wait: TimeSpan?
    public var command: StateCommand
    /// A hash of the request, if the caller chose the command's session and sequence through an idempotency key;
    /// otherwise 0. All commands of a session with the same ``firstOutstanding`` must have the same hash, so that a
    /// reused key is detected.
    public var fingerprint: UInt64 = 0
    /// Set by the node that receives a command about pods from a client that is not the cluster's owner.
    public var isFromGuest: Bool = false

    /// Marks that a fingerprint follows. The tag is encoded where the command's kind would otherwise be.
    private static let fingerprintTag: UInt8 = 128
    /// Stands for ``isFromGuest``, after the fingerprint.
    private static let guestTag: UInt8 = 129

    public init(
        session: SessionID, sequence: UInt64, firstOutstanding: UInt64, wait: TimeSpan? = nil, command: StateCommand
    ) {
        self.session = session
        self.sequence = sequence
        self.firstOutstanding = firstOutstanding
        self.wait = wait
        self.command = command
    }
}

/// The payload of a `request` frame from a client.
public enum ClientRequest: Sendable {
    /// A read, answered with a JSON document. The path is that of a ``Query``.
    case query(path: String)
    case command(ClientCommand)
    /// An admin request to the node or to the cluster's membership, as a JSON document with a `verb`.
    case admin(JSONValue)
    /// A subscription: `item` frames with JSON until the client cancels.
    case watch(path: String)
}

// MARK: - Codec

extension SessionID {
    public func encode(into writer: inout ByteWriter) {
        writer.u64(high)
        writer.u64(low)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(high: try reader.u64(), low: try reader.u64())
    }
}

extension StateCommand {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .queue(let command):
            writer.u8(1)
            command.encode(into: &writer)
        case .lease(let command):
            writer.u8(2)
            command.encode(into: &writer)
        case .scheduling(let command):
            writer.u8(3)
            command.encode(into: &writer)
        case .tick: writer.u8(4)
        case .endSession: writer.u8(5)
        case .credential(let command):
            writer.u8(6)
            command.encode(into: &writer)
        case .level(let command):
            writer.u8(7)
            command.encode(into: &writer)
        case .scatter(let command):
            writer.u8(8)
            command.write(to: &writer)
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        try self.init(kind: try reader.u8(), decoding: &reader)
    }

    fileprivate init(kind: UInt8, decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position - 1
        switch kind {
        case 1: self = .queue(try QueueCommand(decoding: &reader))
        case 2: self = .lease(try LeaseCommand(decoding: &reader))
        case 3: self = .scheduling(try SchedulingCommand(decoding: &reader))
        case 4: self = .tick
        case 5: self = .endSession
        case 6: self = .credential(try CredentialCommand(decoding: &reader))
        case 7: self = .level(try LevelCommand(decoding: &reader))
        case 8: self = .scatter(try ScatterJobCommand(reading: &reader))
        default: throw .invalid(at: at, what: "command kind")
        }
    }
}

extension StateResult {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .queue(let result):
            writer.u8(1)
            result.encode(into: &writer)
        case .lease(let result):
            writer.u8(2)
            result.encode(into: &writer)
        case .scheduling(let result):
            writer.u8(3)
            result.encode(into: &writer)
        case .done: writer.u8(4)
        case .stale: writer.u8(5)
        case .credential(let result):
            writer.u8(6)
            result.encode(into: &writer)
        }
    }

    public var encoded: [UInt8] {
        var writer = ByteWriter()
        encode(into: &writer)
        return writer.bytes
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .queue(try QueueResult(decoding: &reader))
        case 2: self = .lease(try LeaseResult(decoding: &reader))
        case 3: self = .scheduling(try SchedulingResult(decoding: &reader))
        case 4: self = .done
        case 5: self = .stale
        case 6: self = .credential(try CredentialResult(decoding: &reader))
        default: throw .invalid(at: at, what: "result kind")
        }
    }
}

extension ClientCommand {
    public func encode(into writer: inout ByteWriter) {
        session.encode(into: &writer)
        writer.varint(sequence)
        writer.varint(firstOutstanding)
        writer.optional(wait) { $0.i64($1.nanoseconds) }
        if fingerprint != 0 {
            writer.u8(ClientCommand.fingerprintTag)
            writer.u64(fingerprint)
        }
        if isFromGuest { writer.u8(ClientCommand.guestTag) }
        command.encode(into: &writer)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        session = try SessionID(decoding: &reader)
        sequence = try reader.varint()
        firstOutstanding = try reader.varint()
        wait = try reader.optional { (r: inout ByteReader) throws(WireError) in TimeSpan(nanoseconds: try r.i64()) }
        var kind: UInt8 = try reader.u8()
        if kind == ClientCommand.fingerprintTag { (fingerprint, kind) = (try reader.u64(), try reader.u8()) }
        if kind == ClientCommand.guestTag { (isFromGuest, kind) = (true, try reader.u8()) }
        command = try StateCommand(kind: kind, decoding: &reader)
    }
}

extension ClientRequest {
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .query(let path):
            writer.u8(1)
            writer.string(path)
        case .command(let command):
            writer.u8(2)
            command.encode(into: &writer)
        case .admin(let order):
            writer.u8(3)
            writer.slice(order.utf8)
        case .watch(let path):
            writer.u8(4)
            writer.string(path)
        }
        return writer.bytes
    }

    public init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .query(path: try reader.string(max: .queryBytes))
        case 2: self = .command(try ClientCommand(decoding: &reader))
        case 3:
            let text = try reader.slice(max: .requestBytes)
            do { self = .admin(try JSONValue(parsing: text)) } catch { throw .invalid(at: at, what: "admin document") }
        case 4: self = .watch(path: try reader.string(max: .queryBytes))
        default: throw .invalid(at: at, what: "request kind")
        }
        try reader.finish()
    }
}

/// The payload of a `response` frame. Success carries JSON text or an encoded ``StateResult``, depending on the
/// request.
public enum ClientResponse: Sendable {
    case success([UInt8])
    case failure(CoterieError)

    /// The answer to an admin request that was carried out: `{"done":true}`.
    public static let done = ClientResponse.success((["done": true] as JSONValue).utf8)

    public var encoded: [UInt8] {
        var writer = ByteWriter()
        encode(into: &writer)
        return writer.bytes
    }

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .success(let bytes):
            writer.u8(0)
            writer.raw(bytes)
        case .failure(let error):
            writer.u8(1)
            error.encode(into: &writer)
        }
    }

    public init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .success(Array(reader.rest()))
        case 1: self = .failure(try CoterieError(decoding: &reader))
        default: throw .invalid(at: at, what: "response kind")
        }
    }
}
