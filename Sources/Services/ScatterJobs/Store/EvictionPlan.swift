// Decides how a node under pressure gets room. It takes the first of these steps that frees anything:
//
// 1. It moves its copies to nodes that have room.
// 2. It gives up its copies of removable data that a node with room also has.
// 3. It has removable data released on all nodes.
//
// Steps 2 and 3 are tried for each ``DataTier`` in turn, and take the least recently used jobs first.
import Model

public struct EvictionPlan: Sendable {
    /// Copies of one job that the node gives up.
    public struct Handover: Sendable {
        public var job: ScatterJob
        /// Each blob with one holder: the node that must have verified and synced it before the command is sent.
        public var blobs: [Blob]
    }

    /// A plan stays small, because the room of the other nodes changes while it is carried out.
    private static let moveBytes: Int = 64 << 20
    private static let fileLimit: Int = 256
    private static let releaseLimit: Int = 256

    public private(set) var handovers: [Handover] = []
    public private(set) var releases: [ScatterJobCommand] = []

    public var isEmpty: Bool { handovers.isEmpty && releases.isEmpty }

    /// - Parameters:
    ///   - rooms: the other nodes that are up and take copies.
    ///   - scope: the keys of the jobs to examine; nil for all.
    public init(
        for need: RoomNeed, on node: NodeID, jobs: ScatterJobMachine, rooms: [NodeID: StoreRoom],
        scope: Set<UInt64>? = nil
    ) {
        let store = NodeFileList(on: node, jobs: jobs, owner: need.owner, scope: scope)
        handOver(store.files, in: store, for: need, rooms: rooms, toHolders: false)
        for tier in DataTier.allCases where tier <= need.tier && isEmpty {
            let removable: [NodeFileList.File] = store.removable(upTo: tier, in: jobs)
            // Kept results go only if that ends the shortage.
            guard tier < .keptResult || removable.reduce(0, { $0 + $1.size }) >= need.bytes else { return }
            handOver(removable, in: store, for: need, rooms: rooms, toHolders: true)
            if isEmpty { release(removable, in: store, bytes: need.bytes, withResults: tier > .spent) }
        }
    }

    private mutating func handOver(
        _ files: [NodeFileList.File], in store: NodeFileList, for need: RoomNeed, rooms: [NodeID: StoreRoom],
        toHolders: Bool
    ) {
        var rooms: [(node: NodeID, room: StoreRoom)] = rooms.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
        var blobs: [Int: [Blob]] = [:]
        var (freed, count): (Int, Int) = (0, 0)
        for file in files where freed < min(need.bytes, EvictionPlan.moveBytes) && count < EvictionPlan.fileLimit {
            let targets: [Int] = file.uses.compactMap { use in
                rooms.firstIndex {
                    use.holders.contains($0.node) == toHolders
                        && $0.room.canSpare(file.size, for: store.jobs[use.job].owner, below: need.percent)
                }
            }
            // A shared file frees nothing unless all its jobs give it up.
            guard targets.count == file.uses.count else { continue }
            var charged: Set<Int> = []
            for (use, target) in zip(file.uses, targets) {
                blobs[use.job, default: []].append(
                    Blob(digest: file.digest, size: file.size, holders: [rooms[target].node]))
                if !toHolders, charged.insert(target).inserted {
                    rooms[target].room.add(file.size, for: store.jobs[use.job].owner)
                }
            }
            // The nodes take turns.
            rooms.append(rooms.remove(at: targets[0]))
            freed += file.size
            count += file.uses.count
        }
        handovers = blobs.sorted { $0.key < $1.key }.map { Handover(job: store.jobs[$0.key], blobs: $0.value) }
    }

    private mutating func release(_ files: [NodeFileList.File], in store: NodeFileList, bytes: Int, withResults: Bool) {
        var chosen: [Int: Bool] = [:]
        var freed: Int = 0
        for file in files where freed < bytes && chosen.count < EvictionPlan.releaseLimit {
            // A job that only has a spent link to the file keeps its own results.
            for use in file.uses { chosen[use.job] = chosen[use.job] == true || withResults && !use.isSpent }
            freed += file.size
        }
        releases = chosen.sorted { $0.key < $1.key }.map {
            ScatterJobCommand(store.jobs[$0.key].id, key: store.jobs[$0.key].key, .release(withResults: $0.value))
        }
    }
}
