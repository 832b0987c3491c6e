// Groups the shards that have failed in the same way, so that their error is printed once.
import Model
import ScatterCore
import ScatterJobs

struct EqualFailures {
    struct Group {
        /// The shard that was added first.
        let first: ShardLabel
        let hasStandardError: Bool
        fileprivate(set) var shards: ShardSet = ShardSet()
        /// The labels of the first few shards.
        fileprivate var labels: [Int: String] = [:]

        /// Such as `the same for 39 more shards: 1-39`; nil if the group has no other shard.
        func others(than shard: Int) -> String? {
            let count: Int = shards.count - 1
            guard count > 0 else { return nil }
            var names: [String] = labels.filter { $0.key != shard }.sorted { $0.key < $1.key }.map {
                $0.value.isEmpty ? "\($0.key)" : "\($0.key) (\($0.value))"
            }
            if names.count < count {
                let ranges: [Range<Int>] = shards.ranges.flatMap {
                    $0.contains(shard) ? [$0.lowerBound..<shard, shard + 1..<$0.upperBound] : [$0]
                }.filter { !$0.isEmpty }
                names = ranges.prefix(EqualFailures.listLimit).map {
                    "\($0.lowerBound)" + ($0.count > 1 ? "-\($0.upperBound - 1)" : "")
                }
                if ranges.count > names.count { names.append("…") }
            }
            return "the same for \(count) more \(count == 1 ? "shard" : "shards"): " + names.joined(separator: ", ")
        }
    }

    private static let listLimit: Int = 8

    private(set) var groups: [Group] = []
    /// The position of each group, by a hash of its texts, because those may be long.
    private var positions: [Int: Int] = [:]

    init() {}

    /// For a client that has not read the results. The job's record has only the first failures, and may cut
    /// equal texts to different lengths, so only their ends are compared.
    init(_ failures: [GatherFailure], details: [Int: GatherReport.Details]) {
        for failure in failures {
            guard let shard = failure.shard else { continue }
            add(
                shard, label: details[shard]?.head.label ?? "", error: failure.error,
                standardError: Array(failure.standardError.utf8.suffix(400)), output: details[shard]?.output ?? "")
        }
    }

    /// Returns whether no earlier shard has failed in this way.
    @discardableResult
    mutating func add(_ shard: Int, label: String, error: String, standardError: [UInt8], output: String) -> Bool {
        var hasher: Hasher = Hasher()
        hasher.combine([error, output])
        standardError.withUnsafeBytes { hasher.combine(bytes: $0) }
        let key: Int = hasher.finalize()
        let position: Int = positions[key] ?? groups.count
        if position == groups.count {
            positions[key] = position
            groups.append(Group(first: ShardLabel(shard, label), hasStandardError: !standardError.isEmpty))
        }
        groups[position].shards.insert(shard..<shard + 1)
        if groups[position].labels.count < EqualFailures.listLimit { groups[position].labels[shard] = label }
        return groups[position].first.shard == shard
    }

    func group(of shard: Int) -> Group? { groups.first { $0.shards.contains(shard) } }
}
