// What a supplied container or a Service has done with its input. The counts go to the node, which keeps them in memory
// and applies one rule to all of them (`NodeCore.FlowWatch`).
import Model
import Wire

public struct FlowAccount: Hashable, Sendable {
    /// Which parts of the rule apply to the flow.
    public enum Policy: String, Sendable {
        /// Single failures are normal, because the sender learns of them or the input was invalid.
        case ordinary
        /// Every failure loses data.
        case lossless
        /// Failures and stalls have problem kinds of their own, so only the backlog is judged.
        case backlogOnly
    }

    /// How often an account is reported.
    public static let interval: TimeSpan = .seconds(5)
    /// Each reported count must be below this limit, so that sums cannot overflow.
    private static let countLimit: Int64 = 1 << 53
    private static let nameBytes: Int = 200

    /// Where the input goes, such as a log server's address. Unique within a container.
    public var name: String
    /// What is counted, as a plural noun.
    public var unit: String
    public var policy: Policy
    public var delivered: Int = 0
    /// Dropped on purpose.
    public var filtered: Int = 0
    /// Dropped by a fault.
    public var failed: Int = 0
    /// Taken, and not yet delivered or dropped.
    public var waiting: Int = 0
    /// The input that is still in its files.
    public var unreadBytes: Int = 0
    public var lastError: String?
    /// Why some input cannot even be taken, such as a file without read permission.
    public var blocker: String?

    public init(_ name: String, unit: String, policy: Policy = .ordinary) {
        self.name = name
        self.unit = unit
        self.policy = policy
    }

    public var settled: Int { delivered + filtered + failed }
    public var taken: Int { settled + waiting }
    /// True until the flow has had input.
    public var isUnused: Bool { taken == 0 && unreadBytes == 0 && blocker == nil }

    public mutating func fail(_ error: String, count: Int = 1) {
        failed += count
        lastError = error
    }

    public var members: JSONMembers {
        .pairs([
            "name": .string(name.clipped(FlowAccount.nameBytes)), "unit": .string(unit),
            "policy": .string(policy.rawValue), "taken": JSONValue(taken), "delivered": JSONValue(delivered),
            "filtered": JSONValue(filtered), "failed": JSONValue(failed), "waiting": JSONValue(waiting),
            "unreadBytes": JSONValue(unreadBytes),
            "lastError": JSONValue(lastError?.clipped(ContainerNotice.textBytes)),
            "blocker": JSONValue(blocker?.clipped(ContainerNotice.textBytes)),
        ])
    }

    /// Parses a report. Returns nil unless all values are present and in range.
    public init?(document: JSONValue) {
        let counts: [Int] = ["delivered", "filtered", "failed", "waiting", "unreadBytes"]
            .compactMap { document[$0]?.intValue }.filter((0..<FlowAccount.countLimit).contains).map { Int($0) }
        guard counts.count == 5, let name = document["name"]?.stringValue, let unit = document["unit"]?.stringValue,
            unit.utf8.count <= 20, let policy = document["policy"]?.stringValue.flatMap(Policy.init)
        else { return nil }
        self.init(name.clipped(FlowAccount.nameBytes), unit: unit, policy: policy)
        delivered = counts[0]
        filtered = counts[1]
        failed = counts[2]
        waiting = counts[3]
        unreadBytes = counts[4]
        lastError = document["lastError"]?.stringValue?.clipped(ContainerNotice.textBytes)
        blocker = document["blocker"]?.stringValue?.clipped(ContainerNotice.textBytes)
    }

    var text: String { JSONValue.object(members).text() }

    init?(text: String) {
        guard let document = try? JSONValue(parsing: text) else { return nil }
        self.init(document: document)
    }
}

/// Which flows a query asks for.
public enum FlowScope: String, Sendable {
    case cluster
    /// Those of the node that gets the query.
    case here
    /// Those of that node which break the rule.
    case troubled
}
