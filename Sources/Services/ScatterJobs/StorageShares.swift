// The rules for room on a node's disk: how its budget for job data is shared among owners, so that none can lock out another, how
// much of it each kind of write may fill, and when data is released.
import Model

public struct StorageShares: Sendable {
    /// Percentages of a limit.
    public enum Percent {
        /// Above this, data that nobody needs any more is released.
        public static let releaseSpent: Int = 30
        /// Above this, the results of jobs with the cache are released too.
        public static let releaseCached: Int = 50
        /// Input stops here, so that there is always room for its results.
        public static let input: Int = 60
        public static let result: Int = 85
        /// For the result that all later ones wait for.
        public static let nextResult: Int = 100
    }

    /// The default budget is this fraction of the file system: one in so many bytes.
    private static let fileSystemParts: Int = 4
    /// One owner may have three of four parts of the budget.
    private static let ownerShare: (parts: Int, of: Int) = (3, 4)
    /// One in so many bytes of the budget is only for owners who have little.
    private static let reserveParts: Int = 16
    /// For each percent of the limit that a kind of write may not fill, it leaves so much of a nearly full disk.
    private static let diskBytesPerPercent: Int = 256 << 10
    /// An owner leaves one byte of a nearly full disk for so many that it has, up to ``ownerMarginLimit``.
    private static let ownerMarginParts: Int = 8
    private static let ownerMarginLimit: Int = 16 << 20
    /// Spent data is released while the disk has less headroom than this.
    private static let wantedHeadroom: Int = 64 << 20
    /// Unused entries of the file cache leave this much of the disk to stored data and to the output of shards.
    public static let fileCacheSpareBytes: Int = 256 << 20

    /// A limit that a write would exceed.
    public struct Shortage: Equatable, Sendable {
        /// What must leave the node before the write fits.
        public var bytes: Int
        public var reason: String
        /// ``Cause/diskFull`` if the limit is the file system, rather than the budget.
        public var cause: Cause? = nil
    }

    private let budget: Int
    private let owner: String

    /// - Parameter owner: empty for an operator.
    public init(budget: Int, owner: String) { (self.budget, self.owner) = (budget, owner) }

    public static func defaultBudget(ofFileSystem bytes: Int) -> Int { bytes / fileSystemParts }

    /// The rest of the budget is only for owners who have little.
    private var common: Int { budget - budget / StorageShares.reserveParts }

    /// The part of the budget that any one credential may have, of stored data and again of the file cache.
    public var ownerLimit: Int { budget / StorageShares.ownerShare.of * StorageShares.ownerShare.parts }

    /// The most that the owner can have on a node that holds nothing else.
    public var limit: Int { owner.isEmpty ? common : ownerLimit }

    /// The most input that the owner can have on a node that holds nothing else.
    public var inputLimit: Int { limit / 100 * Percent.input }

    /// Unused entries of the file cache get only what the stored data leaves of this, so they never displace input.
    public var fileCacheLimit: Int { budget / 100 * Percent.input }

    /// A write fits if all jobs stay within the common part and the owner within its limit. It also fits if the owner stays
    /// within half of what the others have left, so some room always remains for the next one.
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
            found.append(Shortage(bytes: excess(own, over: limit), reason: reason))
        }
        return found.filter { $0.bytes > 0 }
    }

    /// On a disk that is fuller than the budget allows for, too, input stops first, and a large owner leaves room for a small one.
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
    /// The job waits for input that would complete a shard, so none of the input that it has can be used up.
    public var isStarved: Bool {
        guard !state.isTerminal, !awaitsSources else { return false }
        return awaitsSourceFiles || !inputEnded && settledCount >= shardCount
    }

    /// The digests of the stored blobs that could leave before the job gets more input.
    public var passingDigests: Set<ContentDigest> {
        Set(blobs.map(\.digest)).subtracting((fileArchives.joined() + header + neededInput).map(\.digest))
    }
}

extension ScatterJobMachine {
    /// The bytes on a node that must stay until this job has read them.
    public func sourceBytes(of job: ScatterJob, on node: NodeID) -> Int {
        Set(job.neededSources.map(\.key)).reduce(0) { $0 + (self.job(withKey: $1)?.outputBlobs.bytes(on: node) ?? 0) }
    }
}
