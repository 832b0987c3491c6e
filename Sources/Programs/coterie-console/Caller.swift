// Somebody who uses the console, with the client that has their permissions. The console decides no permission itself.
import API
import Client
import EventLoop
import Model
import ScatterClient
import Wire

final class Caller {
    /// Handles of open jobs are kept for this long, and up to this number. Each has a stream to the content store.
    static let appenderLife = TimeSpan.seconds(30)
    static let appenderLimit = 16

    let loop: EventLoop
    let client: ClusterClient
    /// Empty for the console's own client.
    let token: String
    /// As the documents of jobs name it; nil for the console's own client.
    let owner: String?
    /// Why the caller may not see what the console shows; nil if it may.
    var readRefusal: CoterieError?
    var activeRequests = 0
    var lastUse = MonotonicTime.zero
    /// By id.
    var channels: [String: DirectChannel] = [:]
    private var appenders: [(appender: ShardAppender, since: MonotonicTime)] = []

    init(loop: EventLoop, client: ClusterClient, token: String = "", owner: String? = nil) {
        (self.loop, self.client, self.token, self.owner) = (loop, client, token, owner)
    }

    func close() {
        closeAppenders(olderThan: .distantFuture)
        client.close()
    }

    /// Why the node does not accept the token at all; nil if it does, or does not answer.
    func tokenRefusal() async -> CoterieError? {
        do { _ = try await client.query(.version) } catch { return error.code == .notAllowed ? error : nil }
        return nil
    }

    /// Adds `mine` to the document of a job.
    func markingOwn(_ job: JSONValue) -> JSONValue {
        guard let owner, let members = job.objectValue else { return job }
        return .object(members + [.init("mine", .bool(job["owner"] == .string(owner)))])
    }

    /// An appender serves one request at a time.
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
