// The interface for programs outside this package: `async` functions, typed results, one import. Every request goes
// through ``Client/ClusterClient``, which finds a node, moves to another when that one fails, and sends commands again
// without applying them twice.
import API
import Client
import EventLoop
import Glibc
import Leases
import Model
// Re-export the error type, so that programs can catch it without importing another module.
@_exported import struct Model.CoterieError
import Protocol
import Queues
import Security
import Transport
import Wire

/// A connection to a cluster.
///
///     let cluster = try await Cluster.connect()
///     let images = cluster.queue("images")
///     try await images.put("resize 17.jpg")
///     for try await job in images.jobs {
///         print(job.text)
///         try await job.delete()
///     }
///
/// All functions throw ``Model/CoterieError``, whose description says what failed and what to do, and
/// `CancellationError` in a task that was cancelled. A cluster can be used from any number of tasks at once.
public actor Cluster {
    private let loop: EventLoop
    private let executor: LoopSerialExecutor
    private let client: ClusterClient
    nonisolated let operations: Operations
    /// The leases that this program holds, for elections and job reservations. A "term" is the time for which one lease
    /// is held. The keys are ids that are never reused.
    private var terms: [Int: LeaseTerm] = [:]
    private var lastTerm = 0

    /// The thread of the connection's event loop, on which nothing may block.
    public nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }

    /// Finds the cluster as the command `coterie` does, and checks that a node answers.
    ///
    /// - Parameters:
    ///   - addresses: `HOST:PORT` or `unix:PATH`, or several of them separated by commas. The default is the first of
    ///     these that exists: `COTERIE_ADDRESS`; the cluster that `coterie login`, `use` or `up` chose last; the socket
    ///     of the pod in which the program runs; this machine's agent.
    ///   - keyFile: the file with the cluster's key, which is needed unless the address is a Unix socket. The default
    ///     is the file that `COTERIE_KEY_FILE` names, or else the key that `coterie login` saved.
    ///   - timeout: how long a request may take. A request that waits for a job or an election gets its waiting time in
    ///     addition.
    ///   - waitsForCluster: whether to try until the timeout if no node listens, instead of failing at once. For programs
    ///     that may start before their cluster.
    public static func connect(
        to addresses: String? = nil, keyFile: String? = nil, timeout: Duration = .seconds(30),
        waitsForCluster: Bool = false
    ) async throws -> Cluster {
        let given = try addresses.map { text throws(CoterieError) in
            try ClusterPlace(text, for: "the address", origin: "the program")
        }
        let keyFile: String? = keyFile ?? environmentVariable("COTERIE_KEY_FILE")
        let place =
            try given ?? ClusterPlace.named()
            ?? ClusterPlace.usual(member: HostConfiguration.find()?.place(hasKey: keyFile != nil))
        let file = keyFile ?? place.login?.keyFile
        let cluster = try Cluster(
            place, key: try file.map { path throws(CoterieError) in try KeyFile.readAccess(path) },
            timeout: TimeSpan(timeout), givesUpOnNobody: !waitsForCluster)
        _ = try await cluster.query(.version)
        return cluster
    }

    private init(_ place: ClusterPlace, key: (any AccessKey)?, timeout: TimeSpan, givesUpOnNobody: Bool) throws {
        let loop: EventLoop
        do { loop = try EventLoop() } catch { throw CoterieError(.failed, "cannot start the event loop: \(error)") }
        self.loop = loop
        executor = loop.serialExecutor
        client = ClusterClient(
            loop: loop, endpoints: place.addresses, names: place.names, key: key, origin: place.origin,
            timeout: timeout,
            givesUpOnNobody: givesUpOnNobody)
        operations = Operations(loop: loop, client: client, timeout: timeout)
        client.expectCluster(named: place.cluster)
        client.waitForNetwork(NetworkWait(), coversAll: false) { _ = writeAll(2, "coterie: \($0)\n".utf8) }
        place.keepCurrent(through: client)
        try loop.runOnNewThread()
    }

    isolated deinit {
        client.close()
        loop.stop()
    }

    /// Ends the connection. Requests under way fail. A `Cluster` also closes when its last reference is dropped, but
    /// the nodes then keep this client's session for longer.
    public func close() async {
        for id in terms.keys { await resign(id) }
        await client.endSession()
        client.close()
    }

    // MARK: - What the cluster offers

    /// A queue, which is created by its first use. A name has 1 to 200 of `A-Z a-z 0-9 - + / ; . $ _ ( )`.
    public nonisolated func queue(_ name: String) -> JobQueue { JobQueue(name: name, cluster: self) }

    /// The names of all queues.
    public func queueNames() async throws -> [String] {
        try await query(.queues).list("tubes").map { try $0.text("name") }
    }

    /// An election, in which one program at a time is the leader.
    public nonisolated func election(_ name: String) -> Election { Election(name: name, cluster: self) }

    /// The cluster as one node sees it.
    public func status() async throws -> ClusterStatus { try ClusterStatus(try await query(.status)) }

    /// All members that the nodes know, also those that are dead.
    public func members() async throws -> [Member] { try await query(.members).list("members").map(Member.init) }

    // MARK: - Requests

    func query(_ query: Query) async throws -> JSONValue {
        do { return try await client.query(query) } catch { throw Cluster.thrown(error) }
    }

    var queues: QueueAPI { QueueAPI(client) }

    /// Runs operations on the event loop, even if the calling task was cancelled.
    func run<Value: Sendable>(_ body: @Sendable (isolated Cluster) async throws -> Value) async throws -> Value {
        do { return try await body(self) } catch let error as CoterieError { throw Cluster.thrown(error) }
    }

    static func thrown(_ error: CoterieError) -> any Error {
        error.code == .interrupted && Task.isCancelled ? CancellationError() : error
    }

    // MARK: - Elections

    /// Waits until this program is the leader.
    func campaign(_ election: String, ttl: TimeSpan) async throws -> Leadership {
        let key = LeaseMachine.electionPrefix + election
        let holder = LeaseHolder.thisProgram()
        let began = loop.now
        while true {
            let sent = loop.now
            let acquisition: LockAPI.Acquisition
            do {
                acquisition = try await LockAPI(election, client).acquire(
                    holder: holder.id, info: LeaseHolder.info(holder.info, waited: sent - began),
                    ttlMilliseconds: UInt64(clamping: ttl.milliseconds), wait: ttl / 3)
            } catch { throw Cluster.thrown(error) }
            switch acquisition {
            case .granted(let token, _):
                // A late grant may have expired already. Acquiring again renews the lease, or waits until it is free
                // again.
                guard loop.now - sent < ttl / 2 else { continue }
                let term = beginTerm(
                    ttl: ttl, sent: sent, renewal: .lease(.renew(key: key, token: token)),
                    lock: (election, token))
                return Leadership(
                    election: election, token: token, deadline: term.deadline, term: lastTerm, cluster: self)
            case .held:
                // If the cluster answered at once instead of waiting, pause before the next request.
                if loop.now - sent < ttl / 6 { try await Task.sleep(for: .nanoseconds((ttl / 6).nanoseconds)) }
            }
        }
    }

    /// Keeps renewing a job's reservation, and returns an id with which `resign` stops the renewal. `sent` is when the
    /// last successful renewal was sent.
    func keepReserved(_ job: Job, sent: MonotonicTime) -> Int {
        _ = beginTerm(
            ttl: TimeSpan(job.timeToRun), sent: sent, renewal: .queue(.touch(id: job.id, lease: job.lease)),
            lock: nil)
        return lastTerm
    }

    private func beginTerm(
        ttl: TimeSpan, sent: MonotonicTime, renewal: StateCommand, lock: (name: String, token: UInt64)?
    )
        -> LeaseTerm
    {
        let renewer = LeaseRenewer(loop: loop, ttl: ttl, sent: sent) { [client] done in
            client.command(renewal, deadline: min(ttl, .seconds(30))) { answer in
                switch answer {
                case .success(.lease(.renewed)): done(.renewed)
                case .success(.lease(.lost)): done(.lost)
                case .success(.queue(let result)): done(LeaseRenewer.Answer(touch: result))
                case .success, .failure: done(.unknown)
                }
            }
        }
        let term = LeaseTerm(loop: loop, renewer: renewer, lock: lock)
        lastTerm += 1
        terms[lastTerm] = term
        return term
    }

    /// Suspends until the term has ended, or the task is cancelled.
    func untilEnd(of id: Int) async {
        guard let term = terms[id] else { return }
        let waiter = term.newWaiter()
        await withTaskCancellationHandler {
            // The closure must mention the actor (`self`), or it would not run on the loop's thread.
            await self.suspend(waiter, until: term)
        } onCancel: {
            Task { await self.stopWaiting(waiter, for: id) }
        }
    }

    private func suspend(_ waiter: Int, until term: LeaseTerm) async {
        await withCheckedContinuation { term.wait(waiter, $0) }
    }

    private func stopWaiting(_ waiter: Int, for id: Int) { terms[id]?.wake(waiter) }

    /// Ends a term and gives its lease back.
    func resign(_ id: Int) async {
        if let term = terms.removeValue(forKey: id) { await release(term) }
    }

    private func release(_ term: LeaseTerm) async {
        term.end()
        guard let lock = term.lock else { return }
        // A failed release is harmless, because the lease expires by itself.
        _ = try? await LockAPI(lock.name, client).release(token: lock.token, deadline: min(term.ttl, .seconds(2)))
    }
}

extension EventLoop {
    /// Runs the loop on a thread of its own until it is stopped, and then closes it.
    fileprivate func runOnNewThread() throws(CoterieError) {
        let context = Unmanaged.passRetained(self).toOpaque()
        var thread = pthread_t()
        let status = pthread_create(
            &thread, nil,
            { context in
                guard let context else { return nil }
                let loop = Unmanaged<EventLoop>.fromOpaque(context).takeRetainedValue()
                loop.run()
                loop.close()
                return nil
            }, context)
        guard status == 0 else {
            Unmanaged<EventLoop>.fromOpaque(context).release()
            throw CoterieError(.failed, "cannot start a thread: \(String(cString: strerror(status)))")
        }
        pthread_detach(thread)
    }
}

extension TimeSpan {
    /// Converts a duration. A duration of more than 292 years is clamped to that maximum.
    init(_ duration: Duration) {
        let (seconds, attoseconds) = duration.components
        self = .seconds(seconds) + TimeSpan(nanoseconds: attoseconds / 1_000_000_000)
    }
}

extension CoterieError {
    static let wrongAnswer = CoterieError(
        .failed, "the node's answer could not be read", hint: "use the same version of coterie")
}
