// Sends the requests for a job's data. Large blobs travel between the client and their holders, so that no node's link
// carries all of the job's data. Everything else goes to the client's own node, its *home*, which can carry out any
// request. So does a request whose holder cannot be reached or fails. Confined to its event loop.
//
// The client asks its home for the ring of nodes (``ContentRoutes``), and opens two streams to each node, one for
// writes and one for reads. A write that a holder refuses for lack of room is not repeated at home.
import Client
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

final class HolderStreams {
    /// The streams to one node. On a shared one, a read would wait behind a write, and a write's confirmations behind a read.
    private struct Link {
        let cluster: ClusterClient
        let writes: StoreClient
        let reads: StoreClient
        let openedAt: MonotonicTime

        func isOpen(to node: NodeID) -> Bool { writes.node == node && reads.node == node }

        func close() {
            writes.close()
            reads.close()
            cluster.close()
        }
    }

    /// A smaller blob is no burden for home.
    private static let smallestBlob: Int = 64 << 10
    /// A job that moves less than this is not worth a connection to each node.
    private static let worthwhileBytes: Int = 1 << 20
    private static let timeout: TimeSpan = .seconds(300)
    /// If a blob takes longer to arrive, one core can compress thoroughly as fast as the link carries the data.
    private static let slowWrite: TimeSpan = .milliseconds(200)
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
    private var window: TransferWindow = TransferWindow()
    /// Writes start in the order of their numbers.
    private var writes: (numbered: Int, started: Int) = (0, 0)
    private let windowChanged: LoopCondition = LoopCondition()
    private var isLinkSlow: Bool = false
    private var isClosed: Bool = false

    init(loop: EventLoop, client: ClusterClient, job id: String) {
        self.loop = loop
        self.client = client
        service = ContentService.jobPrefix + id
        home = StoreClient(
            loop: loop, client: client, service: service, speaking: ContentService.streams,
            timeout: HolderStreams.timeout)
    }

    /// Whether blobs go to several nodes.
    var isSpread: Bool { routes?.routes.isEmpty == false }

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
            if home.nearAddress != nil, movedBytes >= HolderStreams.worthwhileBytes {
                renewRoutes()
                if isWrite, routes == nil || isSpread { return try await write(request) }
                if isRead, isSpread { return try await read(request, size: size) }
            }
        }
        return try await home.send(request.encoded, attachment: request.bytes)
    }

    private func write(_ put: ContentRequest) async throws(CoterieError) -> [UInt8] {
        let number: Int = writes.numbered
        writes.numbered += 1
        while writes.started != number || !window.begin(put.bytes.count, now: loop.now) { await windowChanged.wait() }
        writes.started += 1
        windowChanged.signal()
        var placed: ContentRequest = put
        placed.attachment = await put.attachment.packed(on: loop, isThorough: isLinkSlow)
        let ring: [NodeID] = routes?.ring.leavingOut(slow: speeds.slowNodes(now: loop.now)) ?? []
        placed.relay = Array(ring.rotated(toStripe: put.stripe, ofJob: routes?.key ?? 0).prefix(routes?.copies ?? 0))
        let began: MonotonicTime = loop.now
        var hasArrived: Bool = false
        func arrived() {
            guard !exchange(&hasArrived, with: true) else { return }
            isLinkSlow = loop.now - began > HolderStreams.slowWrite
            window.end(put.bytes.count, now: loop.now)
            windowChanged.signal()
        }
        defer { arrived() }
        // The last holder passes the blob back to nodes that have had their turn. The next ones are about to receive.
        let answer: [UInt8] = try await send(placed, to: placed.relay.last(where: isReachable), onArrival: arrived)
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
        return try await send(get, to: node)
    }

    private func link(to node: NodeID) -> Link? {
        links[node].flatMap { $0.isOpen(to: node) && ($0.writes.isResponsive || $0.reads.isResponsive) ? $0 : nil }
    }

    private func isReachable(_ node: NodeID) -> Bool { node == home.node || link(to: node) != nil }

    private func send(_ request: ContentRequest, to node: NodeID?, onArrival: (() -> Void)? = nil)
        async throws(CoterieError) -> [UInt8]
    {
        if let link = node.flatMap(link(to:)) {
            let stream: StoreClient = request.kind == .put ? link.writes : link.reads
            var direct: ContentRequest = request
            direct.key = routes?.key ?? 0
            do {
                return try await stream.exchange(direct.encoded, attachment: direct.attachment, onArrival: onArrival)
                    .bytes
            } catch {
                // The holder has asked all nodes for room, so home would only repeat its answer.
                if error.code == .tooLarge { throw error }
            }
        }
        return try await home.exchange(request.encoded, attachment: request.attachment, onArrival: onArrival).bytes
    }

    /// Asks for the routes and opens their streams. No request waits for that.
    private func renewRoutes() {
        guard askedAt.map({ loop.now - $0 > HolderStreams.routesLifetime }) ?? true else { return }
        askedAt = loop.now
        loop.spawn { [self] in
            // A node of the previous release does not know the request.
            let answer: [UInt8]? = try? await home.send(ContentRequest(.routes).encoded)
            guard !isClosed else { return }
            routes = answer.flatMap { try? ContentRoutes(encoded: $0) } ?? ContentRoutes()
            guard isSpread else { return }
            for route in routes?.routes ?? [] { open(route.node, at: SocketAddress(text: route.address)) }
            // Home gets such streams too, because each upload waits for an offer, which must not queue behind blobs.
            if let node = home.node { open(node, at: home.nearAddress) }
        }
    }

    private func open(_ node: NodeID, at address: SocketAddress?) {
        guard let address, !address.isLoopback else { return }
        if let link = links[node] {
            guard !link.isOpen(to: node), loop.now - link.openedAt > HolderStreams.redialInterval else { return }
            link.close()
        }
        let cluster: ClusterClient = client.client(ofNodeAt: address)
        func stream() -> StoreClient {
            let stream: StoreClient = StoreClient(
                loop: loop, client: cluster, service: service, speaking: ContentService.streams,
                timeout: HolderStreams.timeout)
            stream.limitsUploads = false
            stream.open()
            return stream
        }
        links[node] = Link(cluster: cluster, writes: stream(), reads: stream(), openedAt: loop.now)
    }
}
