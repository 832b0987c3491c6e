// Stores a blob of job data on several nodes, and fetches a blob from whichever node has it. Confined to the content
// store's event loop.
import Client
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterCore
import ScatterJobs
import Scheduling
import Security
import Wire

final class ContentCopies {
    /// The job on whose behalf data is stored or fetched.
    struct Job: Sendable {
        var key: UInt64
        var owner: String
        /// The nodes on which the job's leaves cannot run because of its node selector. Other nodes are preferred for
        /// copies.
        var unused: Set<NodeID> = []
    }

    let node: NodeID
    let disk: ContentDisk
    let hostFiles: HostFileChecker
    let name: String
    let peers: ReplicaPeers
    /// Separate streams for requests whose receiver waits for other nodes. On shared streams, such requests could
    /// deadlock waiting for each other.
    let relays: ReplicaPeers
    /// Separate streams for offers, which ask whether a node already has some data. If offers queued behind blobs, the
    /// client's upload would sit idle while it waits for the answer.
    let offers: ReplicaPeers
    private(set) var view: ContentView
    var machine: StoreMachine
    var speeds: LinkSpeeds = LinkSpeeds()
    var shipped: ShippedBlobs = ShippedBlobs()
    let loop: EventLoop
    private let startedAt: MonotonicTime
    /// Recent advice by the key of its job. It examines all jobs, and writers repeat many times a second.
    private var advice: [UInt64: (remedies: [String], at: MonotonicTime)] = [:]

    init(loop: EventLoop, node: NodeID, name: String, disk: ContentDisk, view: ContentView, key: ClusterKey) {
        self.loop = loop
        self.node = node
        self.name = name
        self.disk = disk
        hostFiles = HostFileChecker(loop: loop)
        self.view = view
        func streams() -> ReplicaPeers {
            ReplicaPeers(
                loop: loop, service: ContentService.replicas, speaking: ContentService.streams, timeout: .seconds(30),
                key: key)
        }
        (peers, relays, offers) = (streams(), streams(), streams())
        startedAt = loop.now
        machine = StoreMachine(node: node, name: name, now: loop.now)
        follow(view, key: key)
    }

    func follow(_ view: ContentView, key: ClusterKey) {
        self.view = view
        // Reuse and the owners' shares need the owner of the data that was on the disk at the start.
        for changed in machine.follow(view.storeView, now: loop.now) {
            if let job = view.jobs.job(withKey: changed) { disk.note(owner: job.owner, of: changed) }
        }
        let others: [ReplicaPeer] = view.peers.map { ReplicaPeer(id: $0.id, address: $0.address, isAlive: $0.isAlive) }
        for streams in [peers, relays, offers] { streams.follow(others, key: key) }
    }

    /// The living nodes: this one, then `preferred` ones, then the others in an order that spreads blobs over them.
    func candidates(for digest: ContentDigest, preferred: [NodeID] = []) -> [NodeID] {
        let salt = digest.word(0)
        func rank(_ id: NodeID) -> (Int, UInt64) {
            (preferred.contains(id) ? 0 : 1, (id.low ^ salt) &* 0x9E37_79B9_7F4A_7C15)
        }
        return [node] + peers.candidates { rank($0) < rank($1) }
    }

    func job(_ record: ScatterJob) -> Job {
        let unused: [NodeView] = record.leafPod.map { leaf in view.nodes.filter { !$0.selects(leaf) } } ?? []
        return Job(key: record.key, owner: record.owner, unused: Set(unused.map(\.id)))
    }

    /// Groups the nodes that may get a copy by how suitable they are, the best group first. Within a group, the nodes
    /// keep their order.
    func ranked(_ nodes: [NodeID], for job: Job) -> [[NodeID]] {
        let slow: Set<NodeID> = speeds.slowNodes(now: loop.now)
        let rooms: [NodeID: StoreRoom] = machine.rooms(now: loop.now)
        let own: StoreRoom? = rooms.isEmpty ? nil : disk.room
        func isCrowded(_ id: NodeID) -> Bool { (id == node ? own : rooms[id])?.canSpare(0, for: job.owner) == false }
        let ranks: [Int: [NodeID]] = Dictionary(grouping: nodes.filter { view.stores[$0] != .worker }) { id in
            switch view.stores[id] ?? .store {
            case .emptying, .worker: 8
            case _ where peers.isAvoided(id): 7
            case .reserve: 6
            // A node that runs none of the job's leaves is ranked lower, unless it is this node, whose copy costs no
            // transfer.
            case .store:
                slow.contains(id) ? 4 : (job.unused.contains(id) && id != node ? 1 : 0) + (isCrowded(id) ? 2 : 0)
            }
        }
        return ranks.sorted { $0.key < $1.key }.map(\.value)
    }

    /// Carries out a request on this node's own disk. A put answers with one byte: whether the file is new.
    func serveLocally(_ request: ContentRequest) async throws(CoterieError) -> Payload {
        if request.kind == .share { return try await share(request) }
        if request.kind == .passOn { return try await passOn(fetched: request) }
        let answer: [UInt8] = try await carryOut(request)
        guard request.kind == .get, request.count == 0, request.shards.isEmpty else { return Payload(answer) }
        return Payload(answer, packing: disk.frames.take(request.blob.digest, job: request.key))
    }

    private func carryOut(_ request: ContentRequest) async throws(CoterieError) -> [UInt8] {
        switch request.kind {
        case .put:
            guard request.relay.isEmpty else { return await passOn(request) }
            let size: Int = request.bytes.count
            // A new job only asks for room. What could be removed counts as free, and stays until a write needs it.
            let isQuestion: Bool = size == 0
            let shortages: [StorageShares.Shortage] = disk.shortages(
                of: size, owner: request.owner, as: request.contentClass)
            if let shortage = shortages.first(where: { !isQuestion || !machine.canFree($0) }) {
                throw refusal(for: shortage, of: request.contentClass)
            }
            guard !request.bytes.isEmpty else { return [0] }
            let isNew: Bool = try await disk.write(
                request.bytes, request.blob.digest, key: request.key, owner: request.owner, pieces: request.pieces)
            disk.frames.keep(request.attachment, digest: request.blob.digest, job: request.key)
            return [isNew ? 1 : 0]
        case .get:
            let staysCached: Bool = request.staysCached || !request.shards.isEmpty
            if let bytes = await disk.read(request.blob.digest, key: request.key, staysCached: staysCached) {
                return await part(of: bytes, for: request)
            }
        case .offer:
            let digest: ContentDigest = request.blob.digest
            let owner: String = request.owner
            let size: Int? = await disk.adopt(digest, key: request.key, owner: owner, pieces: request.pieces)
            let blob: Blob? = size.map { Blob(digest: digest, size: $0, holders: [node]) }
            return OfferAnswer(blob: blob, known: disk.has(request.pieces, owner: owner)).encoded
        case .recall: if let bytes = await disk.read(request.pieces, owner: request.owner) { return bytes }
        case .discard:
            await disk.remove([request.blob.digest.digits], key: request.key)
            return []
        case .locate: return await disk.has(try request.digests(), key: request.key).map { $0 ? 1 : 0 }
        case .makeRoom:
            let job: ScatterJob? = view.isCurrent ? view.jobs.job(withKey: request.key) : nil
            let write = StoreRoom.WaitingWrite(
                key: request.key, owner: request.owner, size: request.blob.size, percent: request.contentClass.percent)
            guard machine.refused.note(write, of: job, now: loop.now), let job,
                let why = disk.lastingRefusal(
                    of: request.blob.size, for: job, sources: view.jobs.sourceBytes(of: job, on: node))
            else { return [] }
            return Array("\(name): \(why)".utf8)
        case .link:
            return await disk.link(try request.digests(), from: request.source, to: request.key, owner: request.owner)
                .map { $0 ? 1 : 0 }
        case .slices: return try await answer(slicesIn: request)
        case .outline: if let answer = try await outlineLocally(request) { return answer }
        case .room: return disk.room.encoded
        case .hostFiles: return try await hostFiles.answer(request.bytes, on: name)
        case .confirm: if await disk.confirm(request.blob.digest, key: request.key) { return [] }
        case .lookUp, .record, .routes, .share, .passOn: break
        }
        throw CoterieError(.notFound, "\(name) does not have this data")
    }

    /// What a `get` answers, given the whole blob.
    private func part(of whole: [UInt8], for request: ContentRequest) async -> [UInt8] {
        guard let shards = request.shards.ranges.first else { return request.part(of: whole) }
        return await loop.blocking { (try? ResultBlob.select(shards, from: whole)) ?? whole }
    }

    func send(_ request: ContentRequest, to id: NodeID, for job: Job) async throws(CoterieError) -> [UInt8] {
        try await exchange(request, with: id, for: job).bytes
    }

    func exchange(_ request: ContentRequest, with id: NodeID, for job: Job) async throws(CoterieError) -> Payload {
        var request = request
        request.key = job.key
        request.owner = job.owner
        guard id != node else { return try await serveLocally(request) }
        // Name the intended receiver, because another node may have taken over its address.
        request.node = id
        let began: MonotonicTime = loop.now
        let streams: ReplicaPeers =
            switch request.kind {
            case .offer, .room: offers
            case .passOn: relays
            default: peers
            }
        let answer: Payload = try await streams.send(request.encoded, attachment: request.attachment, to: id)
        speeds.note(request.bytes.count, to: id, took: loop.now - began, now: loop.now)
        return answer
    }

    /// Returns when `copies` nodes, none of them in `holders`, have synced the bytes. Throws `tooLarge` if there is no
    /// room and `unavailable` if there are too few nodes, and then leaves no copy behind.
    /// - Parameters:
    ///   - holders: the nodes that already have the blob.
    ///   - isRepair: if true, nodes that are being emptied of job data get no new copy.
    ///   - proposed: the nodes that a client wants for the stripe.
    ///   - announced: the digest that the bytes must have.
    func store(
        _ content: Payload, copies: Int, besides holders: [NodeID] = [], as contentClass: ContentClass, for job: Job,
        pieces: [ContentPiece] = [], stripe: Int = 0, proposed: [NodeID] = [], isRepair: Bool = false,
        announced: ContentDigest? = nil
    ) async throws(CoterieError) -> Blob {
        var request: ContentRequest = try await .put(naming: content, on: loop)
        var blob: Blob = request.blob
        let digest: ContentDigest = blob.digest
        guard digest == announced ?? digest else { throw ContentCopies.wrongPieces }
        request.contentClass = contentClass
        request.pieces = pieces.map { ContentPiece($0.digest, offset: $0.offset, count: $0.count) }
        let isSpread: Bool = stripe > 0
        let all: [NodeID] =
            isSpread
            ? candidates(forStripe: stripe, of: job, proposed: proposed)
            : Array(ranked(candidates(for: digest), for: job).joined())
        let nodes: [NodeID] = all.filter {
            !holders.contains($0) && (!isRepair || view.stores[$0]?.keepsCopies == true)
        }
        if nodes.prefix(copies).contains(where: peers.isRemote) { request.attachment = await content.packed(on: loop) }
        let chain: [NodeID] = isSpread && nodes.count >= copies ? nodes.prefix(copies).filter { $0 != node } : []
        let relayed: LoopFuture<[NodeID: [UInt8]]>? =
            chain.count < 2 ? nil : LoopFuture(on: loop) { await self.relay(request, through: chain, for: job) }
        let placed = await CopyPlacement(copies: copies, among: nodes, on: loop) { id throws(CoterieError) in
            if chain.contains(id), let answer = try await relayed?.value()[id] { return answer }
            return try await self.send(request, to: id, for: job)
        }
        blob.holders = placed.written.map(\.node)
        guard blob.holders.count < copies else { return blob }
        let created: [NodeID] = placed.written.filter { $0.answer == [1] }.map(\.node)
        await discard(Blob(digest: digest, size: blob.size, holders: created), for: job)
        let full = placed.failed.filter { $0.error.code == .tooLarge }
        if let refusal = full.map(\.error).min(by: { $0.message < $1.message }) {
            let wish = ContentRequest(.makeRoom, Blob(digest: digest, size: blob.size, holders: []), as: contentClass)
            if holders.isEmpty, !isRepair {
                try await announce(wish, to: full.map(\.node), copies: copies, for: job)
            } else if machine.deservesRoom(job.key) {
                for (id, _) in full { await askForRoom(wish, on: id, owner: job.owner) }
            }
            let silent: [NodeID] = placed.failed.filter { $0.error.code != .tooLarge }.map(\.node)
            throw noRoom(refusal, for: job, present: holders + all.filter { !silent.contains($0) })
        }
        let needed: Int = holders.count + copies
        let usable: Int = holders.count + nodes.count - placed.failed.count
        throw CoterieError(
            .unavailable,
            "the job's data needs \(needed) copies, and \(usable) \(usable == 1 ? "node" : "nodes") can take one"
                + (placed.failed.first.map { " (\($0.error.message))" } ?? ""),
            hint: usable == 0
                ? "start a node without --worker, because worker nodes keep no data"
                : "start another node, or submit the job with --copies \(usable); "
                    + "a host that is often off should be a worker node: coterie join --worker")
    }

    /// Nodes that are down or have not answered may have the room, so the error names them too.
    private func noRoom(_ refusal: CoterieError, for job: Job, present: [NodeID]) -> CoterieError {
        let absent: [NodeView] = view.nodes.filter {
            view.configured.contains($0.id) && !present.contains($0.id) && view.stores[$0.id]?.keepsCopies != false
        }
        let names: String = absent.map(\.name).sorted().prefix(3).joined(separator: ", ")
        let repair: [String] = absent.isEmpty ? [] : ["bring back \(names) (see coterie status)"]
        return CoterieError(
            .tooLarge,
            "there is no room for the job's data (\(refusal.message)\(absent.isEmpty ? "" : "; no copy reaches \(names)"))",
            hint: (repair + remedies(for: job) + [StorageShares.remedy(for: refusal.cause)]).joined(separator: ", or ")
        ).caused(by: .noRoom)
    }

    private func remedies(for job: Job) -> [String] {
        advice = advice.filter { loop.now - $0.value.at < .seconds(1) }
        if advice[job.key] == nil { advice[job.key] = (view.jobs.remediesForLackOfRoom(of: job.key), loop.now) }
        return advice[job.key]?.remedies ?? []
    }

    private func refusal(for shortage: StorageShares.Shortage, of contentClass: ContentClass) -> CoterieError {
        var text: String = "\(name): \(shortage.reason)"
        if shortage.cause == nil, contentClass == .input { text += ", which leaves only the reserve for results" }
        // After a restart, a node cannot tell a deleted job from one that it has yet to hear of.
        if case let unknown = disk.bytes(ofJobs: { view.jobs.job(withKey: $0) == nil }) >> 20, unknown > 0 {
            text += "; \(unknown) MiB of deleted jobs go within \(ContentDisk.timeout)"
        }
        return CoterieError(.tooLarge, text).caused(by: shortage.cause)
    }

    /// Asks for room for a further copy. The request names no job, because a missing copy must not make one fail.
    func askForRoom(_ wish: ContentRequest, on id: NodeID, owner: String) async {
        _ = try? await send(wish, to: id, for: Job(key: 0, owner: owner))
    }

    /// Tells the full nodes that a write is waiting for space. Throws if waiting cannot help, because too few members
    /// could ever take the write.
    private func announce(_ wish: ContentRequest, to full: [NodeID], copies: Int, for job: Job)
        async throws(CoterieError)
    {
        var reasons: [String] = []
        for id in full {
            guard let answer = try? await send(wish, to: id, for: job), !answer.isEmpty else { continue }
            reasons.append(String(decoding: answer, as: UTF8.self))
        }
        guard let reason = reasons.min(), view.members - reasons.count < copies else { return }
        // Use the code `failed`, because clients keep retrying after `tooLarge`.
        throw CoterieError(
            .failed, "the job's files and the input that its next shard needs are too large to be stored (\(reason))",
            hint: "\(StorageShares.remedy(for: nil)), ship less, or cut the input with --bytes or --lines: --shards "
                + "stores all of it first, and no shard ends inside a line"
        ).caused(by: .inputNeverFits)
    }

    func discard(_ blob: Blob, for job: Job) async {
        for id in blob.holders { _ = try? await send(ContentRequest(.discard, blob), to: id, for: job) }
    }

    func fetch(_ blob: Blob, for job: Job) async throws(CoterieError) -> [UInt8] {
        try await fetch(ContentRequest(.get, blob), for: job).bytes
    }

    /// Fetches a blob. Asks every live node if necessary, because the holders that a client knows may be out of date.
    func fetch(_ request: ContentRequest, for job: Job) async throws(CoterieError) -> Payload {
        for id in candidates(for: request.blob.digest, preferred: request.blob.holders) {
            if let answer = try? await exchange(request, with: id, for: job) { return answer }
        }
        throw unreachable
    }

    var unreachable: CoterieError {
        CoterieError(
            .unavailable, "no running node has a part of the job's data",
            hint: view.awaitedNodes > 0
                ? "reset and start the other nodes of the restored cluster, or give them up: coterie remove --missing"
                : "start the nodes that are down, or remove those that are gone: coterie members")
    }

    /// Returns normally if each blob that the request names is on some node. Throws `notFound` only if a blob is
    /// certainly lost: every member has answered, and no other node is expected.
    func locate(_ request: ContentRequest, of record: ScatterJob) async throws(CoterieError) {
        let digests: [ContentDigest] = record.including(referredBy: try request.digests())
        let request = ContentRequest(.locate, bytes: digests.encoded)
        let job = Job(key: record.key, owner: record.owner)
        var missing: Set<ContentDigest> = Set(digests)
        var answered: Set<NodeID> = []
        let others: [NodeID] = view.peers.filter(\.isAlive).map(\.id)
        for round in [[node], others] {
            let calls = askEach(round, on: loop) { id throws(CoterieError) in
                try await self.send(request, to: id, for: job)
            }
            for (id, call) in calls {
                guard let answer = try? await call.value(), answer.count == digests.count else { continue }
                answered.insert(id)
                for (digest, isThere) in zip(digests, answer) where isThere == 1 { missing.remove(digest) }
                if missing.isEmpty { return }
            }
        }
        let blobs: [Blob] = record.blobs.filter { missing.contains($0.digest) }
        let holders: Set<NodeID> = Set(blobs.flatMap(\.holders))
        let expected = view.peers.filter { $0.isAlive || holders.contains($0.id) && !$0.isReplaced }
        guard view.isCurrent, answered.isSuperset(of: view.configured + expected.map(\.id)) else { throw unreachable }
        // After a cluster is restored from a backup, its other nodes join later and under new ids, and may bring the
        // blob. For a running job, the blob is not declared lost until they have joined or the operator gives them up.
        // For an ended job, it is declared lost after a grace period from this node's start.
        let absentHolders: Set<NodeID> = holders.subtracting(view.peers.map(\.id) + [node])
        let mayJoin: Bool = view.awaitedNodes > 0 || !absentHolders.isEmpty && blobs.contains { $0.holders.count > 1 }
        if mayJoin && loop.now - startedAt < StoreTiming().grace
            || view.awaitedNodes > 0 && !record.state.isTerminal
        {
            throw unreachable
        }
        guard view.awaitedNodes == 0 else {
            throw CoterieError(
                .notFound,
                "no member has a part of the data of gather \(record.id): it is lost, unless a node has it that has not "
                    + "returned since the restore",
                hint: "reset and start the missing nodes, or run its scatter command again")
        }
        throw CoterieError(
            .notFound, "a part of the data of gather \(record.id) is lost: every member has answered, and none has it",
            hint: "run its scatter command again, or reset and start a former node that still has its disk")
    }
}
