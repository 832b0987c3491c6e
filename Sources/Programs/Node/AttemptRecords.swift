// The attempts at the shards of gathers and their outcomes, for the console. The root of a gather tells its own node, in memory
// only: 10,000 shards would be 10,000 entries of the log. Other nodes ask that node.
import Client
import EventLoop
import Model
import NodeCore
import Security
import Wire

/// The records of the gathers whose roots ran on this node. Each piece is text from a pod, with one JSON array on each line; nobody
/// but the reader looks into it.
struct AttemptRecords {
    /// The most bytes of all gathers together, of one gather, of one answer, and of one piece.
    static let (limit, gatherLimit, answerLimit, pieceLimit) = (32 << 20, 8 << 20, 1 << 20, 512 << 10)

    private struct Gather {
        var id: String
        var pieces: [String] = []
        /// How many pieces were forgotten before the first of `pieces`.
        var forgotten = 0
        var bytes = 0

        mutating func forgetFirst() {
            bytes -= pieces.removeFirst().utf8.count
            forgotten += 1
        }
    }

    /// The gather that was told of last stands last.
    private var gathers: [Gather] = []
    private var bytes = 0

    mutating func add(_ piece: String, of id: String) throws(CoterieError) {
        let size = piece.utf8.count
        guard size <= AttemptRecords.pieceLimit else {
            throw CoterieError(.tooLarge, "a piece of a record has at most \(AttemptRecords.pieceLimit) bytes")
        }
        var gather = Gather(id: id)
        if let place = gathers.firstIndex(where: { $0.id == id }) { gather = gathers.remove(at: place) }
        let before = gather.bytes
        gather.pieces.append(piece)
        gather.bytes += size
        while gather.bytes > AttemptRecords.gatherLimit { gather.forgetFirst() }
        bytes += gather.bytes - before
        gathers.append(gather)
        while bytes > AttemptRecords.limit, gathers.count > 1 { bytes -= gathers.removeFirst().bytes }
    }

    /// `{"next","missed","lines"}`: the pieces after the first `after` ones; nil if the gather is unknown here. `next` is where the
    /// reader goes on, and `missed` says how many pieces were forgotten before they could be read.
    func document(_ id: String, after: Int) -> JSONValue? {
        guard let gather = gathers.last(where: { $0.id == id }) else { return nil }
        let start = min(max(after, gather.forgotten), gather.forgotten + gather.pieces.count)
        var (lines, next) = ("", start)
        for piece in gather.pieces[(start - gather.forgotten)...] {
            if !lines.isEmpty, lines.utf8.count + piece.utf8.count > AttemptRecords.answerLimit { break }
            lines += piece
            next += 1
        }
        return [
            "next": JSONValue(next), "missed": JSONValue(max(0, start - max(0, after))), "lines": .string(lines),
        ]
    }
}

/// A question for the pieces of a gather's record after the first `after` ones.
struct AttemptQuestion {
    var gather: String
    var after: Int

    var unknown: CoterieError { CoterieError(.notFound, "no node has a record of the shards of \(gather)") }
}

/// Asks other nodes for a record, all at once, and answers with the first that has it.
final class AttemptSearch {
    private var clients: [ClusterClient] = []
    private var left: Int
    private var then: ((Result<JSONValue, CoterieError>) -> Void)?

    /// The object keeps itself until every node has answered, or one has found the record.
    @discardableResult
    init(
        _ question: AttemptQuestion, at nodes: [SocketAddress], loop: EventLoop, key: ClusterKey,
        then: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) {
        left = nodes.count
        self.then = then
        if nodes.isEmpty { finish(.failure(question.unknown)) }
        clients = nodes.map {
            ClusterClient(loop: loop, endpoints: [$0], key: key, origin: "the root's node", timeout: .seconds(2))
        }
        for client in clients {
            client.stayWithGivenNodes()
            client.query(.attempts(gather: question.gather, after: question.after, isLocal: true)) { answer in
                self.left -= 1
                switch answer {
                case .success: self.finish(answer)
                case .failure: if self.left == 0 { self.finish(.failure(question.unknown)) }
                }
            }
        }
    }

    private func finish(_ answer: Result<JSONValue, CoterieError>) {
        guard let then else { return }
        self.then = nil
        then(answer)
        // Closing answers the questions that are still open.
        let all = clients
        clients = []
        for client in all { client.close() }
    }
}
