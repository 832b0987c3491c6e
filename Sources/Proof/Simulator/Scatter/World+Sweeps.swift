// One job on three hosts whose network and disks work, with short or long shards. Its outcome must be the same for every
// length, whether a host fails every command, a shard fails everywhere or kills its host, or an attempt crashes.
import Model
import ScatterCore
import ScatterJobs

public struct Sweep: Sendable, CustomStringConvertible {
    var shardTime: TimeSpan
    var shards: Int
    /// The host on which every command fails at once.
    var failingHost: Int?
    /// The shard that fails at once on every host.
    var brokenShard: Int?
    /// The shard whose first attempt crashes halfway.
    var crashingShard: Int?
    /// The shard that kills every process of its node at once, as a container's memory limit does.
    var fatalShard: Int?
    var sharesSlots: Bool = true

    /// Any three consecutive seeds have three kinds of job. An hour takes the simulator long, so few seeds have hours.
    init(seed: UInt64) {
        var generator = SeededGenerator(seed: seed)
        shardTime = seed % 64 >= 61 ? .seconds(7_200) : seed % 2 == 0 ? .seconds(60) : .milliseconds(100)
        shards = shardTime > .seconds(60) ? [3, 8][Int(seed % 2)] : [3, 12, 24][Int(generator.next() % 3)]
        let shard: Int = Int(generator.next() % UInt64(shards))
        if seed % 6 == 2 || seed % 12 == 5, shardTime <= .seconds(60) {
            fatalShard = shard
            sharesSlots = generator.next() % 2 == 0
            return
        }
        if seed % 3 == 2 { crashingShard = shard } else { failingHost = Int(generator.next() % 3) }
        if seed % 3 == 1 { brokenShard = shard }
    }

    public var description: String {
        let faults: [String?] = [
            failingHost.map { "host \($0) fails" }, brokenShard.map { "shard \($0) is broken" },
            crashingShard.map { "shard \($0) crashes" }, fatalShard.map { "shard \($0) kills its node" },
            sharesSlots ? nil : "with --parallel",
        ]
        return "\(shards) shards of \(shardTime), " + faults.compactMap { $0 }.joined(separator: ", ")
    }

    /// The allowed losses, and two under each of the first two roots, which may die before they note any.
    static let lostAttempts: Int = GatherOptions().lossLimit + 4

    var spec: ScatterGatherSpec {
        ScatterGatherSpec(name: "long", leaf: "long", sharder: .index(shards), parallel: 6, hedge: .off)
    }
}

extension World {
    /// How an attempt of the sweep ends, and after how long.
    func attempt(of shard: Int, in sweep: Sweep, on host: Int) -> (outcome: AttemptOutcome, span: TimeSpan) {
        scatter.sweepRuns[shard, default: 0] += 1
        if shard == sweep.fatalShard {
            after(random(100..<2_000)) { [life = hosts[host].life] world in
                if world.hosts[host].isUp, world.hosts[host].life == life { world.restart(host) }
            }
            return (.signalled(9), .seconds(1))
        }
        if host == sweep.failingHost || shard == sweep.brokenShard { return (.exited(1), random(1_000..<20_000)) }
        if shard == sweep.crashingShard, scatter.sweepRuns[shard] == 1 { return (.signalled(11), sweep.shardTime / 2) }
        return (.exited(0), sweep.shardTime + random(0..<20_000))
    }

    /// Checks the job at its end, and then lets its client read it.
    func awaitEnd(of sweep: Sweep) throws {
        let job: ScatterJob? = oracle.replica.scatterJobs["long"]
        if sweep.failingHost == nil, let unfit = job?.status.unfitNodes.first {
            throw Violation("the sound node \(unfit.node) is left out: \(unfit.reason)")
        }
        guard let job, job.state.isTerminal else {
            // Four slots are sound. One more round allows for a retry that waits for a busy leaf.
            // A fatal shard costs its neighbours' work at each attempt, and at last they run one by one.
            let rounds: Int = sweep.fatalShard == nil ? (sweep.shards + 3) / 4 + 2 : sweep.shards + 12
            let limit: TimeSpan = sweep.shardTime * rounds + settings.timeout * (sweep.fatalShard == nil ? 1 : 4)
            guard now - .zero < limit else { throw Violation("the sweep has not ended after \(limit)") }
            return after(.milliseconds(200)) { try $0.awaitEnd(of: sweep) }
        }
        let unfinished: [Int] = (0..<sweep.shards).filter { !job.done.contains($0) }
        guard unfinished == [sweep.brokenShard, sweep.fatalShard].compactMap({ $0 }) else {
            throw Violation("the shards \(unfinished) have no result: \(job.failures.map(\.node))")
        }
        if let (shard, runs) = scatter.sweepRuns.max(by: { ($0.value, $0.key) < ($1.value, $1.key) }),
            runs > job.spec.retries + 1 + (sweep.fatalShard == nil ? 0 : Sweep.lostAttempts)
        {
            throw Violation("shard \(shard) has run \(runs) times")
        }
        let named: [String] = job.status.unfitNodes.filter(\.isProven).map(\.node)
        let failing: [String] = sweep.failingHost.map { [hosts[$0].name] } ?? []
        // A job that is small or over in a moment may have too little evidence.
        let mustName: Bool = sweep.shards >= 12 && sweep.shardTime >= .seconds(60)
        guard named == failing || named.isEmpty && !mustName else {
            throw Violation("the job names the nodes \(named), and not \(failing)")
        }
        beginPeace()
    }
}
