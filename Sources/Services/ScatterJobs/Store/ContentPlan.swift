// What one node must do so that its content store matches the replicated records of the jobs. The store holds job data
// as files called blobs, and a record lists the nodes that hold each blob. The node fetches the blobs that it has lost,
// copies blobs that have too few holders to other nodes (a *repair*), and removes what no job needs.
import Model

public struct ContentPlan: Sendable {
    /// A file that the node has.
    public struct Stored: Sendable {
        public var size: Int
        /// Whether the file is so old that no command that adds it to a job's record can still be on its way.
        public var isOld: Bool

        /// Set if the file is a part of a checkpoint.
        public var mark: CheckpointMark?

        public init(size: Int, isOld: Bool, mark: CheckpointMark? = nil) {
            (self.size, self.isOld, self.mark) = (size, isOld, mark)
        }
    }

    public struct Repair: Sendable {
        public var job: String
        public var blob: Blob
        /// The holders that are up and keep their copies, and the number of additional copies that are needed.
        public var holders: [NodeID]
        public var missing: Int
        /// Whether the copies were given up for lack of room, and so return only to a node with room to spare.
        public var isOptional: Bool

        /// The blob with its new holders. Holders that are down stay listed, in case they return.
        public func repaired(adding added: [NodeID]) -> Blob {
            let all = holders + added + blob.holders.filter { !holders.contains($0) && !added.contains($0) }
            return Blob(
                digest: blob.digest, size: blob.size, holders: Array(all.prefix(holders.count + added.count + 2)))
        }
    }

    /// A copy that the record does not list on this node, as after a handover. The node may remove it once `needed` of
    /// the blob's holders have confirmed their copies.
    public struct Surplus: Sendable {
        public var key: UInt64
        public var blob: Blob
        public var needed: Int
    }

    public private(set) var surpluses: [Surplus] = []
    /// The blobs that list this node as a holder, but are missing from its store.
    public private(set) var fetches: [(job: String, blob: Blob)] = []
    public private(set) var repairs: [Repair] = []
    /// The names of the files to delete, grouped by the key of their job.
    public private(set) var removals: [(key: UInt64, names: [String])] = []
    /// The keys (unique numbers) of the jobs that must be examined again in the next plan, even if their records do not
    /// change.
    public private(set) var unsettled: Set<UInt64> = []

    /// How many copies a job's data needs in a cluster of `members` nodes.
    public static func copies(of spec: ScatterGatherSpec, members: Int) -> Int {
        spec.copies > 0 ? spec.copies : min(2, max(1, members))
    }

    /// - Parameters:
    ///   - stored: the node's files, by the key of their job and their name.
    ///   - known: the keys of all jobs that this node has seen in the replicated state. Files with another key may
    ///     belong to a new job that this node has not heard of yet, so they are removed only when they are old.
    ///   - living: the nodes that are up, or have not been down for long.
    ///   - leaving: the nodes that give up their copies.
    ///   - scope: the keys of the jobs to examine, which must include every key in `stored`; nil for all jobs.
    ///   - hasWaitingWrite: whether a write waits for room on this node.
    public init(
        node: NodeID, jobs: ScatterJobMachine, stored: [UInt64: [String: Stored]], known: Set<UInt64>,
        living: Set<NodeID>, leaving: Set<NodeID> = [], members: Int, scope: Set<UInt64>? = nil,
        hasWaitingWrite: Bool = false
    ) {
        let stores = Stores(living: living, counting: living.subtracting(leaving), members: members)
        var unknown = stored
        for job in scope?.sorted().compactMap(jobs.job(withKey:)) ?? jobs.jobs {
            let planned: Int = fetches.count + repairs.count
            let files = unknown.removeValue(forKey: job.key) ?? [:]
            var (needed, released): (Set<String>, Set<String>) = ([], [])
            let blobs: [Blob] = job.blobs
            let listed: Set<ContentDigest> = Set(blobs.lazy.filter { $0.holders.contains(node) }.map(\.digest))
            let optional: Set<ContentDigest> = job.retention.lacksCopies ? jobs.removableDigests(of: job) : []
            for blob in blobs {
                let name = blob.digest.digits
                if blob.isReleased {
                    released.insert(name)
                } else if needed.insert(name).inserted {
                    let isOptional: Bool = optional.contains(blob.digest)
                    examine(blob, of: job, isHere: files[name] != nil, isOptional: isOptional, node, stores)
                    guard let file = files[name], !listed.contains(blob.digest) else { continue }
                    unsettled.insert(job.key)
                    if file.isOld { examine(unlisted: blob, of: job, isOptional: isOptional, stores) }
                }
            }
            // Keep files that the record does not name yet, because a running job or a retry may still commit them.
            let mayResume: Bool = job.retention.awaitsClient && !hasWaitingWrite
            let useless = files.filter { name, file in
                guard !needed.contains(name) else { return false }
                if let mark = file.mark { return job.isObsolete(mark) }
                return released.contains(name) || !mayResume && (file.isOld && job.state.isTerminal || job.isAbandoned)
            }
            if !useless.isEmpty { removals.append((job.key, useless.keys.sorted())) }
            if fetches.count + repairs.count > planned || files.keys.contains(where: { !needed.contains($0) }) {
                unsettled.insert(job.key)
            }
        }
        unsettled.formUnion(unknown.keys)
        for (key, files) in unknown.sorted(by: { $0.key < $1.key })
        where known.contains(key) || files.values.allSatisfy(\.isOld) {
            removals.append((key, files.keys.sorted()))
        }
    }

    private struct Stores {
        var living: Set<NodeID>
        var counting: Set<NodeID>
        var members: Int
    }

    private mutating func examine(unlisted blob: Blob, of job: ScatterJob, isOptional: Bool, _ stores: Stores) {
        var rest: Blob = blob
        rest.holders = blob.holders.filter(stores.counting.contains)
        let needed: Int = isOptional ? 1 : ContentPlan.copies(of: job.spec, members: stores.members)
        if rest.holders.count >= needed { surpluses.append(Surplus(key: job.key, blob: rest, needed: needed)) }
    }

    private mutating func examine(
        _ blob: Blob, of job: ScatterJob, isHere: Bool, isOptional: Bool, _ node: NodeID, _ stores: Stores
    ) {
        guard isHere else {
            if blob.holders.contains(node), stores.counting.contains(node) { fetches.append((job.id, blob)) }
            return
        }
        let sources: [NodeID] = blob.holders.filter(stores.living.contains)
        var holders: [NodeID] = sources.filter(stores.counting.contains)
        var wanted: Int = ContentPlan.copies(of: job.spec, members: stores.members)
        if sources.count > holders.count { wanted = min(wanted, stores.counting.count) }
        // Only one node repairs a blob: its first live holder. If all holders are gone, as after a recovery, any node
        // that has the file does so.
        guard holders.count < wanted, holders.first ?? sources.first ?? node == node else { return }
        let isOptional: Bool = isOptional && !holders.isEmpty && holders == sources
        if holders.isEmpty, stores.counting.contains(node) { holders = [node] }
        repairs.append(
            Repair(job: job.id, blob: blob, holders: holders, missing: wanted - holders.count, isOptional: isOptional))
    }
}
