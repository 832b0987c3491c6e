// Sends the requests for a job's data. Large blobs travel between the client and their holders, so that no node's link
// carries all of the job's data. Everything else goes to the client's own node, its *home*, which can carry out any
// request. So does a request whose holder cannot be reached or fails. Confined to its event loop.
import Client
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

final class HolderStreams {
    private struct Link {
        let cluster: ClusterClient
        let store: StoreClient
        let openedAt: MonotonicTime

        func close() {
            store.close()
            cluster.close()
        }
    }

    /// The transfers in one direction, which start in the order of their requests.
    private final class Turns {
        private var window: TransferWindow = TransferWindow()
        private var tickets: (issued: Int, served: Int) = (0, 0)
        private let changed: LoopCondition = LoopCondition()

        /// Returns the function that ends the turn, which may be called more than once.
        func take(_ bytes: Int, on loop: EventLoop) async -> () -> Void {
            let ticket: Int = tickets.issued
            tickets.issued += 1
            while tickets.served != ticket || !window.begin(bytes, now: loop.now) { await changed.wait() }
            tickets.served += 1
            changed.signal()
            var hasEnded: Bool = false
            return { [self] in
                guard !exchange(&hasEnded, with: true) else { return }
                window.end(bytes, now: loop.now)
                changed.signal()
            }
        }
    }

    /// A smaller blob costs home less than a turn would.
    private static let smallestBlob: Int = 64 << 10
    /// A job that moves less than this is not worth a connection to each node.
    private static let worthwhileBytes: Int = 1 << 20
    private static let routesLifetime: TimeSpan = .seconds(5)
    /// How long after one connection to a node the next may be tried.
    private static let redialInterval: TimeSpan = .seconds(30)

    let home: StoreClient
    private let loop: EventLoop
    private let client: ClusterClient
    private let service: String
    private var routes: ContentRoutes?
    private var askedAt: MonotonicTime?
    private var links: [NodeID: Link] = [:]
    private var speeds: LinkSpeeds = LinkSpeeds()
    private var movedBytes: Int = 0
    private var readBytes: [NodeID: Int] = [:]
    private let uploads: Turns = Turns()
    private let downloads: Turns = Turns()
    private var isClosed: Bool = false

    init(loop: EventLoop, client: ClusterClient, job id: String) {
        self.loop = loop
        self.client = client
        service = ContentService.jobPrefix + id
        home = StoreClient(
            loop: loop, client: client, service: service, speaking: ContentService.streams, timeout: .seconds(300))
    }

    func close() {
        isClosed = true
        home.close()
        for link in exchange(&links, with: [:]).values { link.close() }
    }

    func send(_ request: ContentRequest) async throws(CoterieError) -> [UInt8] {
        let isWrite: Bool = request.kind == .put && request.stripe > 0
        let isRead: Bool = request.kind == .get && request.source == 0
        let size: Int = isWrite ? request.bytes.count : request.count > 0 ? request.count : request.blob.size
        if isWrite || isRead, size >= HolderStreams.smallestBlob {
            movedBytes += size
            try await home.awaitOpen()
            if home.isNear, movedBytes >= HolderStreams.worthwhileBytes {
                renewRoutes()
                if routes?.routes.isEmpty != true {
                    let endTurn: () -> Void = await (isWrite ? uploads : downloads).take(size, on: loop)
                    defer { endTurn() }
                    return isWrite ? try await write(request, onArrival: endTurn) : try await read(request, size: size)
                }
            }
        }
        return try await home.send(request.encoded, attachment: request.bytes)
    }

    private func write(_ put: ContentRequest, onArrival: @escaping () -> Void) async throws(CoterieError) -> [UInt8] {
        let ring: [NodeID] = routes?.ring.leavingOut(slow: speeds.slowNodes(now: loop.now)) ?? []
        let holders: [NodeID] = Array(
            ring.rotated(toStripe: put.stripe, ofJob: routes?.key ?? 0).prefix(routes?.copies ?? 0))
        var placed: ContentRequest = put
        placed.relay = holders
        let began: MonotonicTime = loop.now
        let answer: [UInt8] = try await send(placed, to: holders.first(where: isReachable), onArrival: onArrival)
        for node in (try? Blob(encoded: answer))?.holders ?? [] {
            speeds.note(put.bytes.count, to: node, took: loop.now - began, now: loop.now)
        }
        return answer
    }

    private func read(_ get: ContentRequest, size: Int) async throws(CoterieError) -> [UInt8] {
        let holders: [NodeID] = get.blob.holders.filter(isReachable)
        let slow: Set<NodeID> = speeds.slowNodes(now: loop.now)
        func rank(_ node: NodeID) -> (Int, Int) { (slow.contains(node) ? 1 : 0, readBytes[node] ?? 0) }
        guard let node = holders.min(by: { rank($0) < rank($1) }) else { return try await send(get, to: nil) }
        readBytes[node, default: 0] += size
        let began: MonotonicTime = loop.now
        let answer: [UInt8] = try await send(get, to: node)
        speeds.note(answer.count, to: node, took: loop.now - began, now: loop.now)
        return answer
    }

    private func isReachable(_ node: NodeID) -> Bool {
        node == home.node || links[node].map { $0.store.node == node && $0.store.isResponsive } ?? false
    }

    private func send(_ request: ContentRequest, to node: NodeID?, onArrival: (() -> Void)? = nil)
        async throws(CoterieError) -> [UInt8]
    {
        if let node, node != home.node, let link = links[node] {
            var direct: ContentRequest = request
            direct.key = routes?.key ?? 0
            do {
                return try await link.store.send(direct.encoded, attachment: direct.bytes, onArrival: onArrival)
            } catch {
                // The holder has asked all nodes for room, so home would only repeat its answer.
                if error.code == .tooLarge { throw error }
            }
        }
        return try await home.send(request.encoded, attachment: request.bytes, onArrival: onArrival)
    }

    /// Asks for the routes and opens their streams. No request waits for that.
    private func renewRoutes() {
        guard askedAt.map({ loop.now - $0 > HolderStreams.routesLifetime }) ?? true else { return }
        askedAt = loop.now
        loop.spawn { [self] in
            // A node of the previous release does not know the request.
            let answer: [UInt8]? = try? await home.send(ContentRequest(.routes).encoded)
            guard !isClosed else { return }
            routes = answer.flatMap { try? ContentRoutes(encoded: $0) } ?? .absent
            for route in routes?.routes ?? [] { open(route) }
        }
    }

    private func open(_ route: ContentRoutes.Route) {
        if let link = links[route.node] {
            guard link.store.node != route.node, loop.now - link.openedAt > HolderStreams.redialInterval else { return }
            link.close()
        }
        guard let address = SocketAddress(text: route.address), !address.isLoopback else { return }
        let cluster: ClusterClient = client.client(ofNodeAt: address)
        let store: StoreClient = StoreClient(
            loop: loop, client: cluster, service: service, speaking: ContentService.streams, timeout: .seconds(300))
        store.limitsUploads = false
        store.open()
        links[route.node] = Link(cluster: cluster, store: store, openedAt: loop.now)
    }
}
