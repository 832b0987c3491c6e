// The evidence against nodes on which a job's command keeps failing quickly, as it does without a package, a mount or a
// driver. Such a node is always free, so it would take every shard and every retry while the others work on long shards.
//
// A *strike* is a quick failure of a shard. A node's strikes end when a command works there, and a strike is dropped
// when its shard also fails on a sound node. ``GatherMachine`` decides what follows from them.
import Model

struct FailingNodes: Sendable {
    /// An attempt that fails within this time is a strike. A program may need many seconds to load its libraries.
    static let quickFailure: TimeSpan = .seconds(60)
    /// The strikes that make a node suspect in a job whose shards do not usually fail.
    static let fewestStrikes: Int = 3
    private static let mostStrikes: Int = 1_000
    /// A command is taken to work once it has run this long, and twice as long as any strike of its node.
    private static let shortestWork: TimeSpan = .seconds(10)

    //     used ──▶ paused ──▶ awaitingLeaf ──▶ probing ──the probe works──▶ no record
    //                ▲─────────────┴──────────────┘
    enum Standing: Equatable, Sendable {
        case used
        case paused(until: MonotonicTime)
        /// The node is to be tried again, and the leader may give it a leaf.
        case awaitingLeaf(until: MonotonicTime)
        /// The node has one shard, whose outcome decides.
        case probing(AttemptID)
    }

    struct Record: Sendable {
        /// When the first strike ended. An attempt that began earlier says nothing about the node's present state.
        let since: MonotonicTime
        var shards: Set<Int> = []
        /// The number of strikes, including repeated ones of a shard.
        var count: Int = 0
        var longest: TimeSpan = .zero
        /// The error of the latest strike.
        var reason: String = ""
        /// How many of the `shards` have succeeded on another node.
        var succeededElsewhere: Int = 0
        var standing: Standing = .used
        var pauses: Int = 0
        /// Whether the node has stayed suspect beyond its first pause.
        var hasLasted: Bool = false

        var isSuspect: Bool { standing != .used }
    }

    /// The nodes that have had strikes since a command last worked there.
    var records: [String: Record] = [:]
    /// The nodes on which a command has run long enough to count as working.
    private(set) var working: Set<String> = []
    /// The strikes that make a node suspect. The number rises when sound nodes have strikes too.
    private(set) var limit: Int = FailingNodes.fewestStrikes
    /// Whether a shard has succeeded after a strike on a sound node. ``limit`` cannot tell that, because a shard
    /// that fails everywhere also raises it.
    var isFlaky: Bool = false
    private(set) var lastStrike: MonotonicTime = .zero

    func isSuspect(_ node: String) -> Bool { !records.isEmpty && records[node]?.isSuspect == true }
    func isAtLimit(_ node: String) -> Bool { records[node]?.shards.count ?? 0 >= limit }
    /// Whether the node has more strikes than chance explains. Those that make it suspect can be chance.
    func isBeyondChance(_ record: Record) -> Bool {
        record.count > limit || !isFlaky && record.succeededElsewhere > FailingNodes.fewestStrikes
    }
    func longestStrike(on node: String) -> TimeSpan { records[node]?.longest ?? .zero }
    func workingTime(on node: String) -> TimeSpan { max(FailingNodes.shortestWork, longestStrike(on: node) * 2) }

    mutating func strike(_ node: String, shard: Int, took: TimeSpan, reason: String, now: MonotonicTime) {
        var record: Record = records.removeValue(forKey: node) ?? Record(since: now)
        if record.shards.count < FailingNodes.mostStrikes { record.shards.insert(shard) }
        record.count += 1
        record.longest = max(record.longest, took)
        record.reason = reason
        records[node] = record
        lastStrike = now
    }

    /// The shard has failed on a sound node too, so it is no evidence against this one.
    mutating func excuse(_ node: String, shard: Int) { records[node]?.shards.remove(shard) }

    mutating func succeeded(_ shard: Int, on node: String) {
        for other in records.keys where other != node && records[other]?.shards.contains(shard) == true {
            records[other]?.succeededElsewhere += 1
        }
    }

    /// A command that began at `started` has succeeded on the node, or has run for its ``workingTime(on:)``.
    mutating func works(_ node: String, started: MonotonicTime) {
        working.insert(node)
        guard let record = records[node], started >= record.since else { return }
        records[node] = nil
        // Strikes that end by themselves show how often this job fails on a sound node. Those of a lasting suspect
        // show only that the node was repaired.
        guard !record.hasLasted else { return }
        if record.succeededElsewhere > 0 { isFlaky = true }
        limit = min(max(limit, FailingNodes.fewestStrikes + 2 * record.shards.count), FailingNodes.mostStrikes)
    }
}

extension AttemptOutcome {
    /// Whether the failure may be the node's fault. Time and memory depend on the shard. Where the kernel does not say
    /// that it killed for lack of memory, SIGKILL is all that shows, and a shell turns that into exit code 137.
    var mayBlameNode: Bool {
        switch self {
        case .exited(0), .exited(137), .signalled(9), .timedOut, .outOfMemory, .crowdedOut, .cancelled, .impossible:
            false
        case .exited, .signalled, .notStarted, .notStored: true
        }
    }

    /// The outcome with the last line of the command's standard error, without characters that could affect a terminal.
    func text(endingWith standardError: String) -> String {
        guard let line = standardError.split(whereSeparator: \.isNewline).last else { return text }
        let shown: [Unicode.Scalar] = line.unicodeScalars.filter { $0.value >= 32 && !(127..<160).contains($0.value) }
        return "\(text(given: standardError)): \(String(String.UnicodeScalarView(shown)))".clipped(200)
    }
}
