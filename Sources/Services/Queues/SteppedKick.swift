// Kicking takes time for each job, and nodes are blocked while they apply a log entry. So a kick of many jobs goes
// through the log in steps, between which other commands are served:
//
//     var kick = SteppedKick(tube: "t", count: 1_000_000)
//     while true {
//         switch kick.next {
//         case .look: kick.looked(isAnyBuried: …)
//         case .kick(let command): kick.kicked(…)
//         case .end: return kick.total
//         }
//     }

/// One kick of any number of jobs. Like a single ``QueueCommand/kick(tube:count:)`` it kicks either buried jobs or delayed
/// ones, never both.
public struct SteppedKick: Sendable {
    public enum Step: Sendable, Hashable {
        /// Find out whether the tube has a buried job, then call ``looked(isAnyBuried:)``.
        case look
        /// Execute the command, then call ``kicked(_:)`` with its result.
        case kick(QueueCommand)
        case end
    }

    /// Maximum number of jobs that one command of a client may kick.
    public static let stepJobs = 1_000

    private let tube: String
    private var left: Int
    /// Whether this kick is for buried jobs rather than delayed ones. Nil until the first ``Step/look`` is done.
    private var isForBuried: Bool?
    /// Number of jobs kicked so far.
    public private(set) var total = 0
    public private(set) var next: Step

    public init(tube: String, count: Int) {
        self.tube = tube
        left = count
        next = count <= SteppedKick.stepJobs ? .kick(.kick(tube: tube, count: count)) : .look
    }

    public mutating func looked(isAnyBuried: Bool) {
        if isForBuried == true, !isAnyBuried {
            next = .end
        } else {
            isForBuried = isForBuried ?? isAnyBuried
            next = .kick(.kick(tube: tube, count: min(left, SteppedKick.stepJobs)))
        }
    }

    public mutating func kicked(_ count: Int) {
        total += count
        left -= count
        if left <= 0 || count < SteppedKick.stepJobs {
            next = .end
        } else {
            // Check for buried jobs before each further step, because a kick command that finds none would kick delayed
            // jobs.
            next = isForBuried == true ? .look : .kick(.kick(tube: tube, count: min(left, SteppedKick.stepJobs)))
        }
    }
}
