// Exports the cluster's state for `coterie snapshot save`. A linearizable read fixes the state, a separate thread
// encodes it, and the result stays here while the client downloads it in pieces.
import EventLoop
import Model
import NodeCore
import Protocol
import Wire

/// The downloads of one node. Confined to its loop.
struct SnapshotDownloads {
    static let pieceBytes = 1 << 20
    /// Maximum number of downloads at the same time. A further one replaces the oldest.
    static let limit = 2
    /// The first id of the reads for snapshots. Their ids must not collide with those of the queue protocol's reads.
    static let firstRead: UInt64 = 1 << 63

    private struct Export {
        var id: UInt64
        /// The connection that asked for the export. The export is deleted when the connection closes.
        var connection: UInt64
        var state: [UInt8]
    }

    private var exports: [Export] = []
    private var nextID: UInt64 = 1
    private var nextRead = SnapshotDownloads.firstRead
    private var waiting: [UInt64: RequestID] = [:]
    /// Requests whose state is being encoded.
    private var encoding: Set<RequestID> = []

    /// Registers a request. Returns the number of the linearizable read that the caller must start.
    mutating func begin(_ request: RequestID) -> UInt64 {
        defer { nextRead += 1 }
        waiting[nextRead] = request
        return nextRead
    }

    /// The request that waits for this read; nil if the read belongs to another component, or the client is gone.
    mutating func requestWaiting(for read: UInt64) -> RequestID? { waiting.removeValue(forKey: read) }

    /// Cancels a request. Returns its read if that is still under way.
    mutating func cancel(_ request: RequestID) -> UInt64? {
        encoding.remove(request)
        guard let read = waiting.first(where: { $0.value == request })?.key else { return nil }
        waiting[read] = nil
        return read
    }

    /// Forgets everything of a closed connection. Returns the reads that can be cancelled.
    mutating func connectionClosed(_ connection: UInt64) -> [UInt64] {
        exports.removeAll { $0.connection == connection }
        encoding = encoding.filter { $0.connection != connection }
        let reads = waiting.filter { $0.value.connection == connection }.map(\.key).sorted()
        for read in reads { waiting[read] = nil }
        return reads
    }

    /// An encoded state. Create it on another thread, because that takes time in proportion to the state.
    struct Encoded: Sendable {
        var state: [UInt8]
        var checksum: UInt32

        init(_ image: StateImage) {
            state = image.encoded
            checksum = CRC32C.checksum(state)
        }
    }

    /// Notes that the request's state is being encoded.
    mutating func encodes(for request: RequestID) { encoding.insert(request) }

    /// Stores an encoded state for download and describes it. Nil if the client no longer waits for it.
    mutating func keep(
        _ encoded: Encoded, of exported: NodeCore.ExportedState, for request: RequestID, options: NodeOptions
    ) -> JSONValue? {
        guard encoding.remove(request) != nil else { return nil }
        if exports.count >= SnapshotDownloads.limit { exports.removeFirst() }
        let id = nextID
        nextID += 1
        exports.append(Export(id: id, connection: request.connection, state: encoded.state))
        let configuration = exported.metadata.configuration
        func list(_ ids: [NodeID]) -> JSONValue { .array(ids.map { .string($0.description) }) }
        return [
            "id": JSONValue(id), "cluster": .string(options.cluster),
            "lineage": .string(hexadecimal(exported.lineage.rawValue)),
            "index": JSONValue(exported.metadata.index), "term": JSONValue(exported.metadata.term),
            "voters": list(configuration.voters), "outgoing": list(configuration.outgoing),
            "learners": list(configuration.learners), "node": .string(options.name),
            "version": .string(options.version),
            "bytes": JSONValue(encoded.state.count), "checksum": JSONValue(UInt64(encoded.checksum)),
        ]
    }

    /// Returns the piece of an export at `offset`. Reading the last piece deletes the export.
    mutating func piece(of id: UInt64, at offset: Int) -> ClientResponse {
        guard let index = exports.firstIndex(where: { $0.id == id }), exports[index].state.indices.contains(offset)
        else { return .failure(CoterieError(.notFound, "there is no such piece of a snapshot", hint: "begin again")) }
        let state = exports[index].state
        let end = min(offset + SnapshotDownloads.pieceBytes, state.count)
        let data = Base64.encode(Array(state[offset..<end]))
        if end == state.count { exports.remove(at: index) }
        return .success((["data": .string(data)] as JSONValue).utf8)
    }
}
