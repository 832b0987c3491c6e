// What a Redis server reports about its replication, and whether it may serve reads. No I/O.
import PatternKit
import Model

/// A place in a replication stream. Offsets of different streams cannot be compared.
struct ReplicationPosition: Equatable {
    /// The replication id, which changes when a master restarts or a replica is promoted.
    var id: String
    /// Bytes of the replication stream written (master) or applied (replica).
    var offset: Int64

    func includes(_ other: ReplicationPosition) -> Bool { offset >= other.offset && id == other.id }
}

/// The fields of `INFO replication` that the ambassador uses.
struct RedisReplicationInfo: Equatable {
    static let request: [String] = ["INFO", "replication"]

    enum Role: Equatable {
        case master
        case replica(of: Endpoint?, linkUp: Bool, syncing: Bool)
    }

    var role: Role
    var position: ReplicationPosition
    /// The replication id that the server had before its last promotion.
    var previousID: String
    /// The replicas that a master lists as online; at most 64.
    var replicas: [Endpoint]

    /// Nil if the text contains no role.
    init?(_ text: String) {
        let fields = infoFields(text)
        position = ReplicationPosition(id: String(fields["master_replid"] ?? ""), offset: 0)
        previousID = String(fields["master_replid2"] ?? "")
        replicas = []
        switch fields["role"] {
        case "master":
            role = .master
            position.offset = fields["master_repl_offset"].flatMap { Int64($0) } ?? 0
            for i in 0..<64 {
                guard let line = fields["slave\(i)"] else { break }
                var parts: [Substring: Substring] = [:]
                for part in line.split(separator: ",") {
                    let pair = part.split(separator: "=", maxSplits: 1)
                    if pair.count == 2 { parts[pair[0]] = pair[1] }
                }
                guard parts["state"] == "online", let host = parts["ip"],
                    let port = parts["port"].flatMap({ UInt16($0) }), port > 0,
                    let endpoint = Endpoint(host: String(host), port: port)
                else { continue }
                replicas.append(endpoint)
            }
        case "slave":
            var master: Endpoint?
            if let host = fields["master_host"], let port = fields["master_port"].flatMap({ UInt16($0) }) {
                master = Endpoint(host: String(host), port: port)
            }
            role = .replica(
                of: master, linkUp: fields["master_link_status"] == "up",
                syncing: fields["master_sync_in_progress"] != "0")
            position.offset = fields["slave_repl_offset"].flatMap { Int64($0) } ?? 0
        default: return nil
        }
    }

    /// True if the server is a master that continues `master`'s replication stream. A replica that has merely restarted
    /// without its `replicaof` is a master too, but of a stream of its own.
    func isPromoted(from master: RedisReplicationInfo) -> Bool { role == .master && previousID == master.position.id }

    /// True if the server is a master, or a replica of another replication stream. Unlike a lagging replica, such a
    /// server will never catch up.
    func isAstray(from stream: ReplicationPosition?) -> Bool {
        role == .master || (stream.map { $0.id != position.id } ?? false)
    }

    /// Why this server must not serve reads; nil if it may. A broken link to the master is tolerated while the master
    /// is down, because no replica can have a working link then.
    func unfitness(by clock: ReplicationClock, masterIsUp: Bool) -> String? {
        guard case .replica(_, let linkUp, let syncing) = role else { return "it is no replica" }
        if syncing { return "it is still copying the master's data" }
        if !linkUp && (masterIsUp || clock.overdue == nil) { return "its link to the master is down" }
        guard let overdue = clock.overdue else { return nil }
        if position.id != overdue.id { return linkUp ? "it follows another master" : "its link to the master is down" }
        return clock.isOverdue(position) ? "it is more than \(clock.maxLag) behind the master" : nil
    }
}

/// The `name:value` lines of a reply to INFO or CLUSTER INFO.
func infoFields(_ text: String) -> [Substring: Substring] {
    var fields: [Substring: Substring] = [:]
    for line in text.utf8.split(whereSeparator: { $0 == 13 || $0 == 10 }).prefix(1_000) {
        guard let colon = line.firstIndex(of: UInt8(ascii: ":")) else { continue }
        fields[Substring(line[..<colon])] = Substring(line[line.index(after: colon)...])
    }
    return fields
}

/// Tells which replication offset a replica must have reached to serve a read. For that, it records the master's
/// offsets together with the application's writes and reads, and with the local time.
struct ReplicationClock {
    /// The longest time between two samples.
    static let interval: TimeSpan = .milliseconds(250)

    let maxLag: TimeSpan
    /// Counts the acknowledged writes of the application.
    private(set) var writes: UInt64 = 0
    /// The first master offset that was measured after the application's write number `writes`. That offset includes
    /// this write and all earlier ones. The first offset measured in a replication stream also includes the writes from
    /// before the ambassador started.
    private var measured: (writes: UInt64, offset: Int64)?
    /// The master's recently sampled offsets, each with the time of its request. A sample becomes ``overdue`` when it
    /// is about `maxLag` old.
    private var samples = FIFO<(sent: MonotonicTime, offset: Int64)>()
    private var highest: Int64 = 0
    /// Counts the replies that have shown data to a client.
    private(set) var reads: UInt64 = 0
    /// The master's latest offsets, oldest first, each with the value of `reads` when it was requested. The reads up to
    /// that number were answered before the offset was measured, so none of them can have seen newer data.
    private var covers = FIFO<(reads: UInt64, offset: Int64)>()
    private static let coverLimit: Int = 64
    /// A replica before this position is more than `maxLag` behind. Nil until the master has answered.
    private(set) var overdue: ReplicationPosition?

    init(maxLag: TimeSpan) { self.maxLag = maxLag }

    /// The position that a replica must have reached to serve a read: it includes all writes of the application, and is
    /// at most `maxLag` behind the master. Nil while it is unknown.
    var required: ReplicationPosition? {
        guard let overdue, let measured, measured.writes == writes else { return nil }
        return ReplicationPosition(id: overdue.id, offset: max(overdue.offset, measured.offset))
    }

    func isOverdue(_ position: ReplicationPosition) -> Bool {
        overdue.map { position.id == $0.id && position.offset < $0.offset } ?? false
    }

    mutating func noteWrite() { writes += 1 }

    /// Counts a reply that showed data to a client, and returns the sequence number of that read.
    mutating func noteRead() -> UInt64 {
        reads += 1
        return reads
    }

    /// A position that includes all data that the read with this number can have seen. Nil until the master's offset
    /// has been measured after that read.
    func position(afterRead number: UInt64) -> ReplicationPosition? {
        guard let overdue, let index = (0..<covers.count).first(where: { covers[$0].reads >= number }) else {
            return nil
        }
        return ReplicationPosition(id: overdue.id, offset: covers[index].offset)
    }

    /// Records the master's position from a reply. `count` and `afterReads` are the values that `writes` and `reads`
    /// had when the request was sent.
    mutating func master(at position: ReplicationPosition, afterWrites count: UInt64, afterReads: UInt64 = 0) {
        if position.id != overdue?.id {
            reset()
            overdue = ReplicationPosition(id: position.id, offset: 0)
        }
        if measured.map({ $0.writes < count }) ?? true { measured = (count, position.offset) }
        if !covers.isEmpty, covers[covers.count - 1].offset == position.offset {
            covers[covers.count - 1].reads = max(covers[covers.count - 1].reads, afterReads)
        } else {
            covers.append((afterReads, position.offset))
            if covers.count > ReplicationClock.coverLimit { covers.popFirst() }
        }
    }

    /// Records that the master had reached `position` at the time `sent`, and advances ``overdue``. Only these calls
    /// advance it, so replicas keep serving while the master is down.
    mutating func sample(_ position: ReplicationPosition, sent: MonotonicTime) {
        guard position.id == overdue?.id else { return }
        if position.offset > highest {
            highest = position.offset
            samples.append((sent, position.offset))
        }
        // Subtract two intervals from the allowed lag: a write is sampled up to one interval late, and a replica is
        // checked up to one interval after that.
        while let oldest = samples.first, sent - oldest.sent >= maxLag - ReplicationClock.interval * 2 {
            overdue?.offset = oldest.offset
            samples.popFirst()
        }
    }

    /// Forgets the stream, because the master is another server.
    mutating func reset() {
        (measured, samples, highest, overdue) = (nil, FIFO(), 0, nil)
        covers = FIFO()
    }
}
