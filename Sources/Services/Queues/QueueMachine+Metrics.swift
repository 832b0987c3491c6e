// Statistics about queues for /metrics. None of them is part of the replicated state, and no command depends on them.
import Model

/// The reservations that one node has applied while it was the leader. Every replica applies every reservation, but
/// only the leader measures, so each reservation is counted once in the cluster.
public struct ReservationMetrics: Hashable, Sendable {
    /// Whether this replica measures reservations, which it does while its node is the leader.
    public var isOn = false
    public private(set) var reservations: UInt64 = 0
    /// How long jobs were ready before their first reservation.
    public private(set) var waits = Histogram.ofWaits

    public init() {}

    mutating func reserved(_ job: QueuedJob, now: UInt64) {
        reservations &+= 1
        let ready = job.created + job.delay
        if job.reserves == 0 { waits.add(.milliseconds(Int64(clamping: now > ready ? now - ready : 0))) }
    }
}

/// The statistics of one tube, or of several.
public struct TubeStatistics: Hashable, Sendable {
    public var ready: UInt64 = 0
    public var reserved: UInt64 = 0
    public var delayed: UInt64 = 0
    public var buried: UInt64 = 0
    /// Jobs that were ever put.
    public var puts: UInt64 = 0
    /// Jobs that were deleted or purged.
    public var deletes: UInt64 = 0
    /// The age of the job that the next reserve would get; nil if no job is ready.
    public var nextJobAge: TimeSpan?

    public init() {}

    init(_ tube: Tube) {
        ready = UInt64(tube.ready.count)
        reserved = UInt64(tube.reserved)
        delayed = UInt64(tube.delayed.count)
        buried = UInt64(tube.buried.count)
        puts = tube.totalJobs
        deletes = puts - min(puts, UInt64(tube.jobs))
    }
}

/// Chooses the tubes that get metrics under their own name. There may be a hundred thousand tubes, and a monitoring
/// system keeps each name for weeks: so only the busiest are named, and the others are added up.
public struct NamedTubes: Sendable {
    public static let limit = 40

    /// The counters of the named tubes at the previous call of `statistics`.
    private var last: [String: (puts: UInt64, deletes: UInt64)] = [:]
    /// The puts and deletes that have been reported under the name of a tube. The counters for "all other tubes" are
    /// the cluster's totals minus these numbers, so they never fall when a tube enters or leaves the set of named
    /// tubes.
    private var counted: (puts: UInt64, deletes: UInt64) = (0, 0)
    private var isFirst = true

    public init() {}

    /// The busiest tubes by name, and the sum of all others. The busiest tubes are those with the most puts ever. All
    /// nodes have the same counts of puts, so they name the same tubes.
    public mutating func statistics(of queues: QueueMachine, now: UInt64) -> (
        named: [(String, TubeStatistics)], others: TubeStatistics
    ) {
        var busiest: [Tube] = []
        func precedes(_ a: Tube, _ b: Tube) -> Bool {
            a.totalJobs != b.totalJobs ? a.totalJobs > b.totalJobs : a.name < b.name
        }
        for index in queues.tubeTable.indices {
            // Check the count first, so that most tubes are skipped without being copied.
            guard let puts = queues.tubeTable[index]?.totalJobs,
                busiest.count < NamedTubes.limit || puts >= busiest[busiest.count - 1].totalJobs,
                let tube = queues.tubeTable[index]
            else { continue }
            busiest.insert(tube, at: busiest.partitioningIndex { precedes(tube, $0) })
            if busiest.count > NamedTubes.limit { busiest.removeLast() }
        }
        var others = TubeStatistics()
        others.ready = queues.totals.ready
        others.reserved = queues.totals.reserved
        others.delayed = queues.totals.delayed
        others.buried = queues.totals.buried
        var named: [(String, TubeStatistics)] = []
        var seen: [String: (puts: UInt64, deletes: UInt64)] = [:]
        for tube in busiest {
            var statistics = TubeStatistics(tube)
            others.ready -= min(others.ready, statistics.ready)
            others.reserved -= min(others.reserved, statistics.reserved)
            others.delayed -= min(others.delayed, statistics.delayed)
            others.buried -= min(others.buried, statistics.buried)
            if let slot = tube.ready.first {
                let created = queues.store[slot].created
                statistics.nextJobAge = .milliseconds(Int64(clamping: now > created ? now - created : 0))
            }
            // At the first call, all past puts and deletes of a named tube count as reported under its name. For a tube
            // that is named later, only new ones do, because the earlier ones were reported with the other tubes.
            let before = last[tube.name] ?? (isFirst ? (0, 0) : (statistics.puts, statistics.deletes))
            counted.puts += statistics.puts - min(before.puts, statistics.puts)
            counted.deletes += statistics.deletes - min(before.deletes, statistics.deletes)
            seen[tube.name] = (statistics.puts, statistics.deletes)
            named.append((tube.name, statistics))
        }
        last = seen
        isFirst = false
        others.puts = queues.totals.jobs - min(counted.puts, queues.totals.jobs)
        let totals = queues.totals
        let deletes = totals.jobs - min(totals.jobs, totals.ready + totals.reserved + totals.delayed + totals.buried)
        others.deletes = deletes - min(counted.deletes, deletes)
        return (named.sorted { $0.0 < $1.0 }, others)
    }
}
