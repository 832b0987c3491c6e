// A pod's queue ambassador runs the ``BeanstalkSession`` of each client itself, so that the connection outlives the agent.
// For each client it has a *link*: a raw stream to the service ``QueueLinkMessage/service``, with these frames:
//
//     ambassador ──use──▶ node                                       for `stats`; sent again on each new link
//     ambassador ──command, query or lastWords──▶ node ──outcome or again──▶ ambassador       one at a time
//     ambassador ──endWait──▶ node                                   hastens the outcome of a reserve
//
// The node keeps nothing that the ambassador cannot send again. A command keeps its session and sequence on the next
// link, so it applies once. Agents of later releases serve this release's pods: a kind keeps its number and meaning.
import Model
import Queues
import Wire

package enum QueueLinkMessage: Sendable {
    /// The name that an ambassador dials.
    package static let service: String = "queue-link"
    /// The most commands in one ``lastWords(_:first:_:)``.
    package static let lastWordsLimit: Int = 1_000

    case use(ConnectionUse, BeanstalkCounts)
    case command(SessionID, sequence: UInt64, QueueCommand, wait: TimeSpan?)
    case query(BeanstalkSession.Query)
    case endWait
    /// Returns the jobs of a client that has gone, by commands with the sequences from `first`.
    case lastWords(SessionID, first: UInt64, [QueueCommand])
    /// Gets no answer.
    case endSession(SessionID, sequence: UInt64)
    case outcome(BeanstalkSession.Outcome)
    /// The node has no outcome, for this reason. The request may have been executed.
    case again(String)

    package var frame: Frame {
        var writer: ByteWriter = ByteWriter()
        let kind: UInt8
        switch self {
        case .use(let use, let counts):
            kind = 1
            use.encode(into: &writer)
            counts.encode(into: &writer)
        case .command(let session, let sequence, let command, let wait):
            kind = 2
            session.encode(into: &writer)
            writer.varint(sequence)
            command.encode(into: &writer)
            writer.optional(wait) { $0.i64($1.nanoseconds) }
        case .query(let query):
            kind = 3
            query.encode(into: &writer)
        case .endWait: kind = 4
        case .lastWords(let session, let first, let commands):
            kind = 5
            session.encode(into: &writer)
            writer.varint(first)
            writer.count(commands.count)
            for command in commands { command.encode(into: &writer) }
        case .endSession(let session, let sequence):
            kind = 6
            session.encode(into: &writer)
            writer.varint(sequence)
        case .outcome(let outcome):
            kind = 7
            outcome.encode(into: &writer)
        case .again(let reason):
            kind = 8
            writer.string(reason)
        }
        return Frame(kind: kind, channel: 0, payload: writer.bytes)
    }

    package init(_ frame: Frame) throws(WireError) {
        var reader: ByteReader = ByteReader(frame.payload)
        switch frame.kind {
        case 1: self = .use(try ConnectionUse(decoding: &reader), try BeanstalkCounts(decoding: &reader))
        case 2:
            let session: SessionID = try SessionID(decoding: &reader)
            let sequence: UInt64 = try reader.varint()
            let command: QueueCommand = try QueueCommand(decoding: &reader)
            let wait: Int64? = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.i64() }
            self = .command(session, sequence: sequence, command, wait: wait.map { TimeSpan(nanoseconds: max(0, $0)) })
        case 3: self = .query(try BeanstalkSession.Query(decoding: &reader))
        case 4: self = .endWait
        case 5:
            let session: SessionID = try SessionID(decoding: &reader)
            let first: UInt64 = try reader.varint()
            var commands: [QueueCommand] = []
            for _ in 0..<(try reader.count(max: QueueLinkMessage.lastWordsLimit)) {
                commands.append(try QueueCommand(decoding: &reader))
            }
            self = .lastWords(session, first: first, commands)
        case 6: self = .endSession(try SessionID(decoding: &reader), sequence: try reader.varint())
        case 7: self = .outcome(try BeanstalkSession.Outcome(decoding: &reader))
        case 8: self = .again(try reader.string(max: Limits.frameBytes))
        default: throw .invalid(at: 0, what: "message of a queue link")
        }
        try reader.finish()
    }
}
