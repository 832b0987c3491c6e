// Collects the shards' answers to one request, and decides when it can be answered. Pure.

typealias MissingShard = (shard: Int, reason: String)

struct AnswerTally {
    private var outcomes: [ShardOutcome?]
    /// The number of shards that must answer.
    private let needed: Int
    private var failed = 0
    private var bytes = 0
    private(set) var answered = 0

    /// - Parameter minSuccess: from 0 to 1. At least one shard must answer.
    init(shards: Int, minSuccess: Double) {
        outcomes = Array(repeating: nil, count: shards)
        // Subtract a little before rounding up, because the floating-point product may be too large: 0.28 × 25 is above
        // 7.
        needed = max(1, Int((minSuccess * Double(shards) - 1e-9).rounded(.up)))
    }

    var total: Int { outcomes.count }
    var isEnough: Bool { answered >= needed }
    var isTooLarge: Bool { bytes > StandingLimits.answerBytes }
    /// Whether the request can be answered now, because further answers would change nothing.
    var isDecided: Bool { answered + failed == total || total - failed < needed || isTooLarge }

    /// Records a shard's outcome. Later outcomes of the same shard are ignored.
    mutating func record(_ outcome: ShardOutcome, of shard: Int) {
        guard outcomes[shard] == nil else { return }
        outcomes[shard] = outcome
        switch outcome {
        case .answered(let answer): (answered, bytes) = (answered + 1, bytes + answer.count)
        case .failed, .returned: failed += 1
        }
    }

    /// The answers in the order of their shards.
    var joined: [UInt8] {
        var all: [UInt8] = []
        all.reserveCapacity(bytes)
        for case .answered(let answer)? in outcomes { all += answer }
        return all
    }

    /// The headers that tell a client how complete its answer is.
    var headers: [(name: String, value: String)] {
        let counts = [(name: StandingHeader.shards, value: "\(total)"), (StandingHeader.answered, "\(answered)")]
        guard answered < total else { return counts }
        let missing: [Int] = outcomes.indices.filter { if case .answered? = outcomes[$0] { false } else { true } }
        return counts + [(StandingHeader.missing, AnswerTally.ranges(missing))]
    }

    /// - Parameter silence: the reason to give for shards that have no outcome yet. If nil, those shards are not
    ///   listed.
    func missing(silence: String?) -> [MissingShard] {
        guard answered < total else { return [] }
        return outcomes.enumerated().compactMap { shard, outcome in
            if case .failed(let reason)? = outcome { return (shard, reason) }
            return outcome == nil ? silence.map { (shard, $0) } : nil
        }
    }

    /// Why too few shards have answered, a line for each reason.
    func refusal(silence: String?) -> String {
        var shardsByReason: [String: [Int]] = [:]
        for (shard, reason) in missing(silence: silence) { shardsByReason[reason, default: []].append(shard) }
        let groups = shardsByReason.sorted { $0.value[0] < $1.value[0] }
        let lost: Int = groups.reduce(0) { $0 + $1.value.count }
        return "\(lost) of \(total) shards did not answer, and \(needed) must\n"
            + groups.prefix(20).map { "shard\($1.count == 1 ? "" : "s") \(AnswerTally.ranges($1)): \($0)\n" }.joined()
    }

    /// Formats shard numbers as ranges, such as `0-15,20`. The list is cut after 200 ranges, because many servers and
    /// proxies refuse long headers.
    static func ranges(_ shards: [Int]) -> String {
        var runs: [(first: Int, last: Int)] = []
        for shard in shards {
            if runs.last?.last == shard - 1 { runs[runs.count - 1].last = shard } else { runs.append((shard, shard)) }
        }
        let shown: [String] = runs.prefix(200).map { $0 == $1 ? "\($0)" : "\($0)-\($1)" }
        return (shown + (runs.count > shown.count ? ["..."] : [])).joined(separator: ",")
    }
}

public enum StandingHeader {
    public static let shards = "Coterie-Shards"
    public static let answered = "Coterie-Answered"
    /// Lists the missing shards. Present if and only if the answer is partial.
    public static let missing = "Coterie-Missing"
    /// The node of the root, in a failed answer.
    static let node = "Coterie-Node"
}
