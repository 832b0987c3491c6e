// Decides which entries of a node's file cache are evicted, and whether a job's files fit. It performs no I/O.
//
// Entries that pods use do not count against the node's budget for job data. They have a separate allowance of the same
// size, so stored results never keep a job from getting its files. Unused entries may take only what stored job data
// leaves free of the budget's limit for input, or a tenth of the budget. The cache never displaces stored data.
import Model
import ScatterJobs

struct FileCachePlan {
    struct Entry {
        var name: String
        var bytes: Int
        var owner: String
        /// Whether a pod on this node needs the entry.
        var isInUse: Bool
        /// The blobs of the entry's archive, if the entry can be updated to another version of that archive.
        var blobs: [Blob] = []
    }

    enum Verdict: Equatable {
        case fits
        /// The files will fit once other jobs have ended.
        case mustWait(String)
        case doesNotFit(String)
    }

    /// The cache's entries, least recently used first.
    var entries: [Entry]
    var budget: Int
    /// The size of the job data (input and results) that this node stores outside the cache.
    var stored: Int
    /// What may still be written to the disk.
    var room: Int

    /// The unused entries that must go, if `incoming` bytes are to be added.
    func evictions(for incoming: Int = 0) -> [String] {
        let total: Int = entries.reduce(incoming) { $0 + $1.bytes }
        let limit: Int = StorageShares(budget: budget, owner: "").fileCacheLimit
        // Old results stay until a write needs their room, and must not keep the cache empty all that time.
        let counted: Int = min(stored, budget / 2)
        var excess: Int = max(counted + total - limit, incoming + StorageShares.fileCacheSpareBytes - room)
        var names: [String] = []
        for entry in entries where !entry.isInUse && excess > 0 {
            names.append(entry.name)
            excess -= entry.bytes
        }
        return names
    }

    /// The entry to update into this archive instead of unpacking it from scratch: the unused entry of the same owner
    /// that shares the most bytes with the archive. At least half of the entry's bytes must be shared.
    func predecessor(of archive: [Blob], owner: String) -> String? {
        let digests: Set<ContentDigest> = Set(archive.map(\.digest))
        let candidates: [(name: String, shared: Int)] = entries.compactMap { entry in
            guard !entry.isInUse, entry.owner == owner else { return nil }
            let shared: Int = entry.blobs.filter { digests.contains($0.digest) }.bytes
            return shared > 0 && 2 * shared >= entry.blobs.bytes ? (entry.name, shared) : nil
        }
        return candidates.max { $0.shared < $1.shared }?.name
    }

    /// Whether `incoming` more bytes of a job's files fit into the cache. `own` names the entries that the job already
    /// has.
    func verdict(on incoming: Int, own: Set<String>, owner: String) -> Verdict {
        func bytes(where isCounted: (Entry) -> Bool) -> Int { entries.filter(isCounted).reduce(0) { $0 + $1.bytes } }
        func text(_ bytes: Int) -> String { "\((max(bytes, 0) + (1 << 20) - 1) >> 20) MiB" }
        guard incoming > 0 else { return .fits }
        let needed: Int = incoming + bytes { own.contains($0.name) }
        let others: Int = bytes { $0.isInUse && !own.contains($0.name) }
        let ofOwner: Int = bytes { $0.isInUse && !own.contains($0.name) && $0.owner == owner }
        let available: Int = room + bytes { !$0.isInUse && !own.contains($0.name) }
        if needed > budget {
            return .doesNotFit(
                "the files take \(text(needed)), and its budget is \(text(budget)); raise the agent's --job-storage")
        }
        if incoming > available + others {
            return .doesNotFit("the files take \(text(incoming)), and its disk has room for \(text(available))")
        }
        let share: Int = StorageShares(budget: budget, owner: owner).ownerLimit
        let isOverShare: Bool = !owner.isEmpty && ofOwner > 0 && ofOwner + needed > share
        guard incoming > available || others + needed > budget || isOverShare else { return .fits }
        return .mustWait("the files take \(text(needed)), and those of running jobs take the room for them")
    }
}
