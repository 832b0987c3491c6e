// The rules for disk space on a node. The node has a budget for job data, which is shared among owners (the credentials
// that submit jobs) so that none can lock out another. The rules also say how much of the budget each kind of write may
// fill, and when data is released (deleted). The *file cache* is a node's cache of unpacked archives and of the results
// of setup commands.
import Model

public struct StorageShares: Sendable {
    /// Thresholds, in percent of the budget or of an owner's limit.
    public enum Percent {
        /// Above this, a node gets new copies last.
        public static let roomy: Int = 25
        /// Above this, a node moves copies to others, and data that nobody needs any more is released.
        public static let releaseSpent: Int = 30
        /// Input may fill only this much, so that there is always room for its results.
        public static let input: Int = 60
        public static let result: Int = 85
        /// The limit for the next result in output order, which all later results wait for.
        public static let nextResult: Int = 100
    }

    /// The default budget is the file system's size divided by this number.
    private static let fileSystemParts: Int = 4
    /// One owner may use at most this fraction of the budget.
    private static let ownerShare: (parts: Int, of: Int) = (3, 4)
    /// The budget divided by this number is reserved for owners who use little space.
    private static let reserveParts: Int = 16
    /// When the disk is nearly full, a write must leave this much space free for each percentage point by which its
    /// threshold in ``Percent`` is below 100. For example, input (60 %) must leave 40 times this much.
    private static let diskBytesPerPercent: Int = 256 << 10
    /// When the disk is nearly full, a write must leave an additional margin free: its owner's usage divided by this
    /// number, but at most ``ownerMarginLimit``.
    private static let ownerMarginParts: Int = 8
    private static let ownerMarginLimit: Int = 16 << 20
    /// Data that is no longer needed is released while the disk has less headroom than this.
    static let wantedHeadroom: Int = 64 << 20
    /// Unused entries of the file cache are evicted to keep this much disk space free for stored data and the output of
    /// shards.
    public static let fileCacheSpareBytes: Int = 256 << 20

    /// A limit that a write would exceed.
    public struct Shortage: Equatable, Sendable {
        /// The number of bytes that must be freed on the node before the write fits.
        public var bytes: Int
        public var reason: String
        /// ``Cause/diskFull`` if the limit is the file system, rather than the budget.
        public var cause: Cause? = nil
        /// Set if the limit is this owner's share.
        var owner: String? = nil
    }

    private let budget: Int
    private let owner: String

    /// - Parameter owner: empty for an operator.
    public init(budget: Int, owner: String) { (self.budget, self.owner) = (budget, owner) }

    public static func defaultBudget(ofFileSystem bytes: Int) -> Int { bytes / fileSystemParts }

    /// The part of the budget that is open to all owners. The rest is reserved for owners who use little space.
    private var common: Int { budget - budget / StorageShares.reserveParts }

    /// The part of the budget that one credential may use. The limit applies separately to stored data and to the file
    /// cache.
    public var ownerLimit: Int { budget / StorageShares.ownerShare.of * StorageShares.ownerShare.parts }

    /// The most that the owner can have on a node that holds nothing else.
    public var limit: Int { owner.isEmpty ? common : ownerLimit }

    /// The most input that the owner can have on a node that holds nothing else.
    public var inputLimit: Int { limit / 100 * Percent.input }

    /// The limit for stored data and unused file cache entries together. Cache entries never displace stored data.
    public var fileCacheLimit: Int { budget / 100 * Percent.input }

    /// The limits that a write of `size` bytes would exceed; empty if the write fits. A write fits if all jobs together
    /// stay within ``common`` and the owner stays within ``limit``. It also fits if the owner then uses at most half of
    /// the budget that the other owners leave unused. This second rule always leaves some room for a new owner.
    /// - Parameters:
    ///   - percent: how much of each limit this kind of write may fill.
    ///   - own: the bytes of the owner's jobs, which `all` includes.
    public func shortages(of size: Int, percent: Int, own: Int, all: Int) -> [Shortage] {
        func excess(_ used: Int, over limit: Int) -> Int { used + size - limit / 100 * percent }
        guard excess(own, over: max(0, budget - (all - own)) / 2) > 0 else { return [] }
        var found: [Shortage] = [
            Shortage(bytes: excess(all, over: common), reason: "scatter jobs use \(all >> 20) of \(budget >> 20) MiB")
        ]
        if !owner.isEmpty {
            let reason: String = "the jobs of \(owner) use \(own >> 20) of \(limit >> 20) MiB"
            found.append(Shortage(bytes: excess(own, over: limit), reason: reason, owner: owner))
        }
        return found.filter { $0.bytes > 0 }
    }

    /// Checks a write against the free space of the disk, which may run out before the budget does. As with the budget,
    /// input is refused before results, and an owner with much data leaves room for an owner with little.
    /// - Parameter headroom: what may still be written to the file system.
    public static func diskShortage(of size: Int, percent: Int, own: Int, headroom: Int) -> Shortage? {
        let margin: Int = (100 - percent) * diskBytesPerPercent + min(own / ownerMarginParts, ownerMarginLimit)
        let bytes: Int = size + margin - headroom
        return bytes > 0 ? Shortage(bytes: bytes, reason: "its disk is nearly full", cause: .diskFull) : nil
    }

    /// How many bytes should be released so that writes do not have to wait; zero or less if none.
    /// - Parameters:
    ///   - used: the bytes of the owner's jobs, or those of all jobs if the owner is empty.
    ///   - percent: the part of the limit that may stay in use.
    public func surplus(of used: Int, above percent: Int, headroom: Int) -> Int {
        guard owner.isEmpty else { return used - ownerLimit / 100 * percent }
        return max(used - budget / 100 * percent, StorageShares.wantedHeadroom - headroom)
    }

    /// How a user gets more room after a shortage with this cause.
    public static func remedy(for cause: Cause?) -> String {
        cause == .diskFull ? "free space on the nodes' disks" : "raise the agents' --job-storage"
    }
}

extension ScatterJob {
    /// Whether the job cannot run any shard until more data arrives. None of its stored input can then be processed and
    /// released.
    public var isStarved: Bool {
        guard !state.isTerminal, !awaitsSources else { return false }
        return awaitsSourceFiles || !inputEnded && settledCount >= shardCount
    }

    /// Whether the job has no input but references to the data of its sources, which is stored already.
    public var onlyRefers: Bool {
        if case .index = spec.sharder { chain.usesReferences } else { hasReferenceShards }
    }

    /// The digests of the job's blobs (stored files) that could be released even if the job gets no more input.
    public var passingDigests: Set<ContentDigest> {
        let lasting: [Blob] = fileArchives.joined() + header + neededInput + keptRows
        return Set(blobs.map(\.digest)).subtracting(lasting.map(\.digest))
    }
}

extension ScatterJobMachine {
    /// The size on this node of the results that this job has yet to read from other jobs. They cannot be released
    /// until then.
    public func sourceBytes(of job: ScatterJob, on node: NodeID) -> Int {
        Set(job.unreadSources.map(\.key)).reduce(0) { $0 + (self.job(withKey: $1)?.outputBlobs.bytes(on: node) ?? 0) }
    }
}
