// The agent's handle on the store of job data, which it starts on demand and keeps informed of the replicated state.
import Client
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import Security
import Transport

package final class ContentHost {
    package struct Settings: Sendable {
        var node: NodeID
        package var name: String
        package var directory: String
        var budget: Int?
        /// The agent's own socket, through which the ``ContentController`` sends commands.
        var socket: String
        var log: @Sendable (String) -> Void
        /// Nil unless the node runs as a person, and has a sandbox.
        package var guestFolders: GuestFolders?

        package init(
            node: NodeID, name: String, directory: String, budget: Int? = nil, socket: String,
            log: @escaping @Sendable (String) -> Void
        ) {
            self.node = node
            self.name = name
            self.directory = directory
            self.budget = budget
            self.socket = socket
            self.log = log
        }
    }

    private let thread: StoreThread<JobDataStore>
    /// The credentials that have opened a stream.
    private var users: Set<CredentialID> = []

    package init(loop: EventLoop, settings: Settings, view: ContentView, key: ClusterKey) throws(CoterieError) {
        thread = try StoreThread(loop: loop, name: "content") {
            JobDataStore(loop: $0, settings: settings, view: view, key: key)
        }
    }

    /// Passes the new cluster state to the store, and closes the streams of deleted jobs and revoked credentials.
    package func follow(_ view: ContentView, key: ClusterKey, isRevoked: (CredentialID) -> Bool = { _ in false }) {
        let revoked: Set<CredentialID> = users.filter(isRevoked)
        users.subtract(revoked)
        thread.post { $0.copies.follow(view, key: key) }
        thread.closeStreams { (session: JobDataStore.Session) in
            if case .credential(let credential) = session.authority, revoked.contains(credential) { return true }
            return session.job.map { view.jobs[$0.id]?.key != $0.key } ?? false
        }
    }

    /// - Parameter job: the job whose data the peer may use; nil if the peer is another node.
    package func serve(_ link: FrameLink, by authority: Authority, job: (id: String, key: UInt64)?) {
        if case .credential(let credential) = authority { users.insert(credential) }
        thread.serve(link) {
            ContentSession(loop: $0.loop, copies: $0.copies, cache: $0.cache, authority: authority, job: job)
        }
    }

    package func closeJobStreams() { thread.closeStreams { (session: JobDataStore.Session) in session.job != nil } }

    /// Why copies could not be made.
    package func askBlocker(on loop: EventLoop, then: @escaping (String?) -> Void) {
        thread.ask({ $0.controller.blocker }, on: loop, then: then)
    }

    package func preview(
        _ preview: JobPreview, on loop: EventLoop, then: @escaping (Result<JobPreview.Answer, CoterieError>) -> Void
    ) {
        thread.ask(
            awaiting: { store -> Result<JobPreview.Answer, CoterieError> in
                do throws(CoterieError) { return .success(try await store.cache.answer(preview)) } catch {
                    return .failure(error)
                }
            }, on: loop, then: then)
    }

    package func stop() { thread.stop() }
}

private final class JobDataStore: ReplicaStore {
    typealias Session = ContentSession

    static var streams: StoreProtocol { ContentService.streams }

    let loop: EventLoop
    let copies: ContentCopies
    let cache: ResultCache
    let controller: ContentController

    init(loop: EventLoop, settings: ContentHost.Settings, view: ContentView, key: ClusterKey) {
        reuseLargeBuffers()
        let disk = ContentDisk(loop: loop, directory: settings.directory, budget: settings.budget)
        let client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: settings.socket), port: 0)], key: nil,
            origin: "this node", timeout: .seconds(10))
        self.loop = loop
        copies = ContentCopies(loop: loop, node: settings.node, name: settings.name, disk: disk, view: view, key: key)
        copies.hostFiles.guestFolders = settings.guestFolders
        cache = ResultCache(copies)
        controller = ContentController(loop: loop, copies: copies, cache: cache, client: client, log: settings.log)
    }

    func close() {
        controller.stop()
        for streams in [copies.peers, copies.relays, copies.offers] { streams.close() }
    }
}
