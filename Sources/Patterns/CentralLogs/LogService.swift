// The protocol of one node's log store. A request is a `LogService.Verb` followed by its payload. The underlying store
// protocol also allows an attachment, which the log store does not use.
import Model
import Protocol
import Replicas

public enum LogService {
    /// The name of the service through which pods store batches of entries.
    public static let write = "@logs"
    /// The name of the service through which other nodes store segments and send queries.
    public static let peer = "@log-replicas"
    /// The parameters of a stream to the log store, which carries one request at a time.
    public static let streams = StoreProtocol(
        name: "log store", frameBytes: LogSegment.largestBytes + 4_096, concurrency: 1)
    /// The timeout of one request. It is below a client's default timeout, so that a query can still name the node that
    /// did not answer.
    public static let timeout = TimeSpan.seconds(25)

    public enum Verb: UInt8, Sendable {
        case store = 1
        case query

        public func request(_ bytes: [UInt8]) -> [UInt8] { [rawValue] + bytes }
    }
}

/// Serves the requests on one connection from a pod or from another node.
public struct LogSession: StoreSession {
    private static let podStreamLimit = 8

    let store: LogStore
    /// The pod that sends the requests; nil if they come from another node.
    let source: LogSource?

    public var quota: StreamQuota? { source.map { StreamQuota(client: $0.pod, streams: LogSession.podStreamLimit) } }

    public func answer(_ request: [UInt8], attachment: Payload) async throws(CoterieError) -> Payload {
        guard let verb = request.first.flatMap(LogService.Verb.init), source == nil || verb == .store,
            attachment.bytes.isEmpty
        else { throw CoterieError(.badInput, "a malformed request to the log store") }
        let bytes = Array(request.dropFirst())
        guard let source else { return Payload(try store.answer(peer: verb, bytes)) }
        try await store.append(bytes, from: source)
        return Payload()
    }
}
