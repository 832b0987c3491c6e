// A user of the console, with a cluster client that has this user's permissions. The console checks no permissions
// itself.
import API
import Client
import EventLoop
import Model
import ScatterClient
import Wire

final class Caller {
    /// The lifetime and the maximum number of cached appenders. An appender is an open handle for adding shards to a
    /// scatter job, and holds a stream to the node's store of job data.
    static let appenderLife = TimeSpan.seconds(30)
    static let appenderLimit = 16

    let loop: EventLoop
    let client: ClusterClient
    /// The client for events and long answers. It has a connection of its own, so that no short request waits behind them.
    private(set) lazy var bulkClient: ClusterClient = {
        let made: ClusterClient = newClient()
        made.useForBulk()
        clients.append(made)
        return made
    }()
    private let newClient: () -> ClusterClient
    private var clients: [ClusterClient]
    /// The caller's token; empty for the console's own client, and in a pod.
    let token: String
    /// The caller's identity, as the field `owner` of a job's document has it; nil for the console's own client.
    let owner: String?
    /// Why the caller may not see what the console shows; nil if it may.
    var readRefusal: CoterieError?
    /// The number under which the caller reserves queue jobs: that of its container in a pod, and otherwise none.
    var holder: UInt64 = 0
    var activeRequests = 0
    var lastUse = MonotonicTime.zero
    /// The caller's open channels for direct shards, by channel id. Direct shards go straight to a job's root without
    /// being stored.
    var channels: [String: DirectChannel] = [:]
    private var appenders: [(appender: ShardAppender, since: MonotonicTime)] = []

    init(loop: EventLoop, token: String = "", owner: String? = nil, newClient: @escaping () -> ClusterClient) {
        self.loop = loop
        self.newClient = newClient
        client = newClient()
        clients = [client]
        self.token = token
        self.owner = owner
    }

    func close() {
        closeAppenders(olderThan: .distantFuture)
        for client in clients { client.close() }
    }

    /// Why the node does not accept the token at all; nil if it does, or does not answer.
    func tokenRefusal() async -> CoterieError? {
        do { _ = try await client.query(.version) } catch { return error.code == .notAllowed ? error : nil }
        return nil
    }

    /// Adds the field `mine` to the document of a job, which says whether this caller owns the job.
    func markingOwn(_ job: JSONValue) -> JSONValue {
        guard let owner, job.objectValue != nil else { return job }
        return job.adding("mine", .bool(job["owner"] == .string(owner)))
    }

    /// Takes the cached appender of a job out of the cache, because an appender can serve only one request at a time.
    func takeAppender(of id: String) -> ShardAppender? {
        appenders.lastIndex { $0.appender.handle.id == id }.map { appenders.remove(at: $0).appender }
    }

    func keep(_ appender: ShardAppender) {
        appenders.append((appender, loop.now))
        if appenders.count > Caller.appenderLimit { appenders.removeFirst().appender.handle.close() }
    }

    func closeAppenders(olderThan limit: MonotonicTime) {
        while let oldest = appenders.first, oldest.since < limit { appenders.removeFirst().appender.handle.close() }
    }
}
