// The content store of a node runs on a loop and a thread of its own, so that job data never delays consensus. The agent
// checks a client's permission, hands its stream over, and posts copies of the replicated state.
import Client
import EventLoop
import Model
import NodeCore
import Security
import Transport

final class ContentThread {
    struct Settings: Sendable {
        var node: NodeID
        var name: String
        var directory: String
        var budget: Int?
        /// The agent's own socket, through which the keeper sends commands.
        var socket: String
        var log: @Sendable (String) -> Void
    }

    /// Sendable, because only `loop.post` is called from outside, and everything else is confined to that loop.
    private final class Inside: @unchecked Sendable {
        /// The most streams of one pod or credential.
        static let streamLimit = 256

        let loop: EventLoop
        var copies: ContentCopies?
        var keeper: ContentKeeper?
        var connections: [ContentConnection] = []

        init() throws(UVError) { loop = try EventLoop() }

        func start(_ settings: Settings, _ view: ContentView, _ key: ClusterKey) {
            reuseLargeBuffers()
            let disk = ContentDisk(loop: loop, directory: settings.directory, budget: settings.budget)
            let copies = ContentCopies(
                loop: loop, node: settings.node, name: settings.name, disk: disk, view: view, key: key)
            let client = ClusterClient(
                loop: loop, endpoints: [SocketAddress(host: .unix(path: settings.socket), port: 0)], key: nil,
                origin: "this node", timeout: .seconds(10))
            (self.copies, keeper) = (
                copies, ContentKeeper(loop: loop, copies: copies, client: client, log: settings.log)
            )
            LoopTimer(loop: loop).start(every: .seconds(1)) { [self] in
                connections.removeAll(where: \.isClosed)
                for connection in connections { connection.beat() }
                disk.restIfIdle()
            }
        }

        func serve(_ detached: DetachedStream, by authority: Authority, job: (String, UInt64)?) {
            guard let stream = try? SecureStream(loop: loop, continuing: detached) else { return }
            let isLimited = !authority.jobOwner.isEmpty
            guard let copies,
                !isLimited
                    || connections.count(where: { $0.authority == authority && !$0.isClosed }) < Inside.streamLimit
            else { return stream.close() }
            connections.append(ContentConnection(stream, loop: loop, copies: copies, authority: authority, job: job))
        }

        func stop() {
            keeper?.stop()
            copies?.close()
            for connection in connections { connection.close() }
            loop.stop()
        }
    }

    private let inside: Inside
    private let thread: WorkerThread

    init(loop: EventLoop, settings: Settings, view: ContentView, key: ClusterKey) throws(UVError) {
        let inside = try Inside()
        self.inside = inside
        thread = try WorkerThread(loop: loop, name: "content")
        inside.loop.post { inside.start(settings, view, key) }
        thread.submit {
            inside.loop.run()
            inside.loop.close()
        } then: {
        }
    }

    /// - Parameter revoked: clients whose streams must end.
    func follow(_ view: ContentView, key: ClusterKey, revoked: Set<Authority> = []) {
        inside.loop.post { [inside] in
            inside.copies?.follow(view, key: key)
            inside.keeper?.notice(view.jobs)
            for connection in inside.connections {
                let isJobGone = connection.job.map { view.jobs[$0.id]?.key != $0.key } ?? false
                if isJobGone || revoked.contains(connection.authority) { connection.close() }
            }
        }
    }

    func serve(_ stream: DetachedStream, by authority: Authority, job: (String, UInt64)?) {
        inside.loop.post { [inside] in inside.serve(stream, by: authority, job: job) }
    }

    func stop() {
        inside.loop.post { [inside] in inside.stop() }
        thread.stop()
    }
}
