// The agent's handle on the log store. The store's thread may block on the disk.
import EventLoop
import Glibc
import Model
import Replicas
import Security
import Transport

public typealias LogThread = StoreThread<LogStore>

extension StoreThread where Store == LogStore {
    public convenience init(
        loop: EventLoop, node: NodeID, directory: String, limits: LogLimits, key: ClusterKey,
        log: @escaping @Sendable (String) -> Void
    ) throws(CoterieError) {
        try self.init(loop: loop, name: "logs") { loop in
            let archive = LogArchive(directory: directory, limits: limits, clock: nanosecondsSince1970, log: log)
            return LogStore(loop: loop, node: node, archive: archive, key: key, log: log)
        }
    }

    /// Updates the store's view of the cluster. `peers` are the other members that have not left.
    public func follow(_ peers: [ReplicaPeer], key: ClusterKey, keepsCopies: Bool = true) {
        post {
            $0.peers.follow(peers, key: key)
            $0.keepsCopies = keepsCopies
        }
    }

    /// Reports how many bytes of logs exist only on this node, and why they could not be copied to another node.
    public func askUnsafe(on loop: EventLoop, then: @escaping ((bytes: Int, blocker: String?)) -> Void) {
        ask({ $0.unsafe }, on: loop, then: then)
    }

    /// Serves a connection to the store. `source` is the pod that writes, or nil if the peer is another node.
    public func serve(_ link: FrameLink, for source: LogSource?) {
        serve(link) { LogSession(store: $0, source: source) }
    }

    /// Stores entries that the agent has read itself.
    public func append(_ entries: [UInt8], from source: LogSource) { post { $0.keep(entries, from: source) } }

    /// Calls `then` on the store's thread, with a JSON document.
    public func query(_ query: LogQuery, then: @escaping @Sendable (Result<[UInt8], CoterieError>) -> Void) {
        post { $0.query(query, then: then) }
    }
}

private func nanosecondsSince1970() -> UInt64 {
    var clock = timespec()
    clock_gettime(CLOCK_REALTIME, &clock)
    return UInt64(clamping: clock.tv_sec) * 1_000_000_000 + UInt64(clamping: clock.tv_nsec)
}
