// How full one node's store of job data is, and how much it should therefore give up. Nodes tell each other their room.
import Model
import Wire

/// Bytes that should leave a node.
public struct RoomNeed: Equatable, Sendable {
    public var bytes: Int
    /// If set, only this owner's data helps.
    public var owner: String?
    /// Another node takes the data only if it stays below this percentage of its limits.
    public var percent: Int
    /// The most valuable data that may go if no other node can take it.
    public var tier: DataTier

    public init(bytes: Int, owner: String?, percent: Int, tier: DataTier) {
        self.bytes = bytes
        self.owner = owner
        self.percent = percent
        self.tier = tier
    }
}

public struct StoreRoom: TaggedRecord, Sendable {
    /// A write for which too few nodes had room.
    public struct WaitingWrite: Sendable {
        var key: UInt64
        var owner: String
        var size: Int
        var percent: Int

        public init(key: UInt64, owner: String, size: Int, percent: Int) {
            self.key = key
            self.owner = owner
            self.size = size
            self.percent = percent
        }
    }

    /// A node frees this many percentage points more than a waiting write needs, so that the next ones do not wait.
    private static let slackPercent: Int = 10

    private var budget: Int
    private var used: Int
    private var byOwner: [String: Int]
    /// What may still be written to the file system, and by how much its reserve is exceeded. Two fields, because
    /// the encoding has no negative numbers.
    private var free: Int
    private var overdrawn: Int

    public init(budget: Int, used: Int, byOwner: [String: Int], headroom: Int) {
        self.budget = budget
        self.used = used
        self.byOwner = byOwner
        free = max(0, headroom)
        overdrawn = max(0, -headroom)
    }

    public static var absent: StoreRoom { StoreRoom(budget: 0, used: 0, byOwner: [:], headroom: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        var owners: [String] = byOwner.keys.sorted()
        var sizes: [Int] = owners.compactMap { byOwner[$0] }
        field(1, &budget)
        field(2, &used)
        field(3, &owners)
        field(4, &sizes)
        byOwner = Dictionary(zip(owners, sizes)) { $1 }
        field(5, &free)
        field(6, &overdrawn)
    }

    private var headroom: Int { free - overdrawn }

    /// The limits that a write would exceed, and by how much.
    public func shortages(of size: Int, owner: String, percent: Int) -> [StorageShares.Shortage] {
        let own: Int = byOwner[owner] ?? 0
        let onDisk: StorageShares.Shortage? = StorageShares.diskShortage(
            of: size, percent: percent, own: own, headroom: headroom)
        return (onDisk.map { [$0] } ?? [])
            + StorageShares(budget: budget, owner: owner).shortages(of: size, percent: percent, own: own, all: used)
    }

    /// Whether the node can take these bytes without coming under pressure itself.
    public func canSpare(_ size: Int, for owner: String, below percent: Int = StorageShares.Percent.roomy) -> Bool {
        func fits(_ bytes: Int, _ owner: String) -> Bool {
            bytes + size <= StorageShares(budget: budget, owner: owner).limit / 100 * percent
        }
        return fits(used, "") && fits(byOwner[owner] ?? 0, owner) && headroom - size >= 2 * StorageShares.wantedHeadroom
    }

    public mutating func add(_ size: Int, for owner: String) {
        used += size
        byOwner[owner, default: 0] += size
        free = max(0, free - size)
    }

    /// By how much all jobs together (nil), and each owner, exceed a percentage of their limits.
    public func surpluses(above percent: Int) -> [(owner: String?, bytes: Int)] {
        let parts: [String?] = [nil] + byOwner.keys.filter { !$0.isEmpty }.sorted()
        return parts.compactMap { owner in
            let bytes: Int = StorageShares(budget: budget, owner: owner ?? "")
                .surplus(of: owner.flatMap { byOwner[$0] } ?? used, above: percent, headroom: headroom)
            return bytes > 0 ? (owner, bytes) : nil
        }
    }

    /// What should leave the node, the cheapest first. Only a waiting write can cost a result.
    public func needs(for writes: [WaitingWrite], of jobs: ScatterJobMachine) -> [RoomNeed] {
        var needs: [RoomNeed] = surpluses(above: StorageShares.Percent.releaseSpent).map {
            RoomNeed(bytes: $0.bytes, owner: $0.owner, percent: StorageShares.Percent.roomy, tier: .spent)
        }
        for write in writes {
            let exact: [StorageShares.Shortage] = shortages(of: write.size, owner: write.owner, percent: write.percent)
            // If other files fill the disk, even an empty store may not help.
            guard !exact.isEmpty, exact.allSatisfy({ $0.bytes <= used }) else { continue }
            let lower: Int = write.percent - StoreRoom.slackPercent
            // An empty write is a new job's check for room. It has already counted the removable results as free.
            needs += shortages(of: write.size, owner: write.owner, percent: lower).map {
                RoomNeed(bytes: $0.bytes, owner: $0.owner, percent: lower, tier: write.size > 0 ? .result : .spent)
            }
            // A job with shards left to start goes on without this write, and frees their input.
            let hasWork: Bool = jobs.job(withKey: write.key)?.hasShardsToStart ?? false
            guard write.size > 0, !hasWork || write.percent == StorageShares.Percent.nextResult else { continue }
            needs += exact.map { RoomNeed(bytes: $0.bytes, owner: $0.owner, percent: lower, tier: .keptResult) }
        }
        return needs.sorted { $0.tier < $1.tier }
    }
}

extension ScatterJob {
    fileprivate var hasShardsToStart: Bool {
        !state.isTerminal && !awaitsSources && !awaitsSourceFiles && settledCount + status.running < runnableCount
    }
}
