// The bytes of job data on this node's disk: of each job, of each owner, and of all.

struct DiskUsage {
    private(set) var total: Int = 0
    private(set) var byOwner: [String: Int] = [:]
    private(set) var owners: [UInt64: String] = [:]
    private(set) var byJob: [UInt64: Int] = [:]

    /// Adds bytes to a job's usage, or subtracts them if negative. Subtracting from a job that was removed does
    /// nothing.
    mutating func add(_ bytes: Int, to key: UInt64) {
        guard let before = byJob[key] ?? (bytes > 0 ? 0 : nil) else { return }
        let change: Int = max(bytes, -before)
        byJob[key] = before + change
        total += change
        charge(change, to: owners[key])
    }

    mutating func note(owner: String, of key: UInt64) {
        guard owners[key] != owner else { return }
        charge(-(byJob[key] ?? 0), to: owners.updateValue(owner, forKey: key))
        charge(byJob[key] ?? 0, to: owner)
    }

    mutating func remove(_ key: UInt64) {
        add(-(byJob[key] ?? 0), to: key)
        byJob[key] = nil
        owners[key] = nil
    }

    private mutating func charge(_ bytes: Int, to owner: String?) {
        guard let owner else { return }
        let sum: Int = (byOwner[owner] ?? 0) + bytes
        byOwner[owner] = sum == 0 ? nil : sum
    }
}
