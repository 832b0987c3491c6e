// A store of job data or logs runs on an event loop and a thread of its own, so that its bulk transfers and disk writes
// never delay Raft. The agent checks a client's permission, hands its stream over, and posts what the store must know
// of the cluster.
import EventLoop
import Model
import Protocol
import Transport

/// One node's part of a replicated store. Confined to the loop of its ``StoreThread``.
public protocol ReplicaStore: AnyObject, SendableMetatype {
    associatedtype Session: StoreSession, SendableMetatype
    static var streams: StoreProtocol { get }
    func close()
}

public final class StoreThread<Store: ReplicaStore> {
    /// The part that lives on the store's thread. It is Sendable, because only `loop.post` is called from outside, and
    /// everything else is confined to that loop.
    private final class Inside: @unchecked Sendable {
        let loop: EventLoop
        var store: Store?
        var connections: [StoreConnection<Store.Session>] = []

        init() throws(UVError) { loop = try EventLoop() }

        func start(_ store: Store) {
            self.store = store
            LoopTimer(loop: loop).start(every: .seconds(1)) { [self] in
                connections.removeAll(where: \.isClosed)
                for connection in connections { connection.beat() }
            }
        }

        func serve(_ detached: DetachedStream, session makeSession: (Store) -> Store.Session) {
            guard let stream = try? SecureStream(loop: loop, continuing: detached) else { return }
            guard let session = store.map(makeSession) else { return stream.close() }
            if let quota = session.quota,
                connections.count(where: { !$0.isClosed && $0.session.quota == quota }) >= quota.streams
            {
                return stream.close()
            }
            connections.append(StoreConnection(stream, loop: loop, speaking: Store.streams, session: session))
        }

        func stop() {
            store?.close()
            for connection in connections { connection.close() }
            loop.stop()
        }
    }

    /// Sendable, because `take` is called on its loop only.
    private struct Reply<Answer>: @unchecked Sendable {
        let loop: EventLoop
        let take: (Answer) -> Void
    }

    private let inside: Inside
    private let thread: WorkerThread

    /// - Parameters:
    ///   - name: the name of the thread.
    ///   - open: creates the store. Called on the new thread, before anything that is posted.
    public init(loop: EventLoop, name: String, open: @escaping @Sendable (EventLoop) -> Store) throws(CoterieError) {
        do throws(UVError) { (inside, thread) = (try Inside(), try WorkerThread(loop: loop, name: name)) } catch {
            throw CoterieError(.unavailable, "cannot start the \(Store.streams.name): \(error)")
        }
        inside.loop.post { [inside] in inside.start(open(inside.loop)) }
        thread.submit { [inside] in
            inside.loop.run()
            inside.loop.close()
        } then: {
        }
    }

    /// Calls `body` on the store's thread.
    public func post(_ body: @escaping @Sendable (Store) -> Void) {
        inside.loop.post { [inside] in inside.store.map(body) }
    }

    /// Calls `body` on the store's thread, and `then` with its result on `loop`, which is the caller's.
    public func ask<Answer: Sendable>(
        _ body: @escaping @Sendable (Store) -> Answer, on loop: EventLoop, then: @escaping (Answer) -> Void
    ) {
        let reply: Reply<Answer> = Reply(loop: loop, take: then)
        post { store in
            let answer: Answer = body(store)
            reply.loop.post { reply.take(answer) }
        }
    }

    /// Like ``ask(_:on:then:)``, for a `body` that waits.
    public func ask<Answer: Sendable>(
        awaiting body: @escaping @Sendable (Store) async -> Answer, on loop: EventLoop, then: @escaping (Answer) -> Void
    ) {
        let reply: Reply<Answer> = Reply(loop: loop, take: then)
        post { [inside] store in
            inside.loop.spawn {
                let answer: Answer = await body(store)
                reply.loop.post { reply.take(answer) }
            }
        }
    }

    /// Takes over the stream of a client whose permission has been checked. Closes it if that would exceed the client's quota.
    public func serve(_ link: FrameLink, session: @escaping @Sendable (Store) -> Store.Session) {
        guard let detached = link.becomeRaw().stream.detach() else { return }
        inside.loop.post { [inside] in inside.serve(detached, session: session) }
    }

    public func closeStreams(where isOver: @escaping @Sendable (Store.Session) -> Bool) {
        inside.loop.post { [inside] in
            for connection in inside.connections where isOver(connection.session) { connection.close() }
        }
    }

    /// Returns when the thread has ended.
    public func stop() {
        inside.loop.post { [inside] in inside.stop() }
        thread.stop()
    }
}
