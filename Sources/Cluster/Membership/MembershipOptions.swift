import Model

/// Intervals, timeouts and limits of the gossip protocol. The defaults suit a local network; an idle member costs two
/// datagrams per second. All members of a cluster should use the same values.
public struct MembershipOptions: Hashable, Sendable {
    /// Time between two probes, each of one member. Multiplied by Lifeguard's health multiplier, which rises while this
    /// node itself seems slow.
    public var probeInterval = TimeSpan.seconds(1)
    /// How long a direct ping may take before other members are asked to ping the target. Multiplied by the health
    /// multiplier. Must be shorter than `probeInterval`.
    public var probeTimeout = TimeSpan.milliseconds(500)
    /// Number of members asked to ping a target that did not answer.
    public var indirectProbes = 3
    /// Time between two rounds of gossip while there is news to spread.
    public var gossipInterval = TimeSpan.milliseconds(200)
    /// Shorter time before the first round that spreads fresh news.
    public var urgentGossipInterval = TimeSpan.milliseconds(25)
    /// Number of members that receive each round of gossip.
    public var gossipFanout = 3
    /// Minimum time in which a suspect may refute: twice the time that gossip needs to reach all members and to bring
    /// back the refutation.
    public var suspicionFloor = TimeSpan.milliseconds(2_500)
    /// Time in which a suspect may refute while only one member accuses it. Each further accuser shortens it
    /// (Lifeguard's dynamic suspicion timeout).
    public var suspicionCeiling = TimeSpan.seconds(15)
    /// Number of further accusers that shorten the timeout from the ceiling to the floor, from 1 to 3.
    public var suspicionConfirmations = 2
    /// Time from the first evidence that a process has ended (refused datagram, refused stream) until the member is
    /// declared dead. Meanwhile the evidence is checked twice.
    public var evidenceDelay = TimeSpan.milliseconds(400)
    /// Maximum health score. The health multiplier is score + 1.
    public var healthMaximum = 7
    /// How long two nodes' member lists (views) may differ, while nothing else changes, before the nodes synchronise
    /// them. Views are compared by a hash that each datagram carries.
    public var mismatchTimeout = TimeSpan.milliseconds(200)
    /// Average time between two exchanges of the whole view with a random member, which happen even if the hashes
    /// agree. In a cluster of more than 16 members the time is longer in proportion.
    public var pushPullInterval = TimeSpan.seconds(60)
    /// Delay before an unanswered seed address is tried again. Doubles with jitter up to `seedRetryCeiling`; the
    /// retries never end.
    public var seedRetry = TimeSpan.milliseconds(250)
    public var seedRetryCeiling = TimeSpan.seconds(4)
    /// Average time between pings to a random dead member, which let the two sides of a healed partition
    /// find each other.
    public var deadRetry = TimeSpan.milliseconds(1_500)
    /// How long a dead or departed member stays listed before it is forgotten.
    public var reapAfter = TimeSpan.seconds(24 * 3_600)
    /// Maximum time for spreading this node's leave.
    public var leaveTimeout = TimeSpan.seconds(1)
    /// A timer that fires later than this shows that this process was stopped. The node then postpones its deadlines
    /// and raises its own health score, instead of accusing other members of silence.
    public var stallTolerance = TimeSpan.milliseconds(400)
    /// Maximum number of members. Records of further members are refused.
    public var maximumMembers = 10_000
    /// Maximum size of a datagram before encryption, which adds 42 bytes. With the headers of UDP and IPv6, the packet
    /// has 1,280 bytes, which tunnels and VPNs carry.
    public var datagramBytes = 1_190

    public init() {}

    /// About ten times faster than the defaults, for tests on one machine.
    public static var quick: MembershipOptions {
        var options = MembershipOptions()
        options.probeInterval = .milliseconds(150)
        options.probeTimeout = .milliseconds(80)
        options.gossipInterval = .milliseconds(30)
        options.urgentGossipInterval = .milliseconds(5)
        options.suspicionFloor = .milliseconds(500)
        options.suspicionCeiling = .milliseconds(2_000)
        options.evidenceDelay = .milliseconds(90)
        options.mismatchTimeout = .milliseconds(50)
        options.pushPullInterval = .seconds(5)
        options.seedRetry = .milliseconds(50)
        options.seedRetryCeiling = .milliseconds(500)
        options.deadRetry = .milliseconds(200)
        options.leaveTimeout = .milliseconds(300)
        options.stallTolerance = .milliseconds(200)
        return options
    }
}
