// A deterministic simulation of a whole cluster: real nodes (``NodeCore``) with simulated machines, disks, network,
// clocks and clients. One number, the seed, decides everything that happens:
//
//     try World(seed: 42).run()     // throws a Violation if a rule is broken
//
//     chaos ──▶ draining ──▶ probing ──▶ enduring ──▶ settling ──▶ done
//     faults    clients      a fresh     lasting      all nodes
//               finish       client      faults are   agree
//                            succeeds    contained
//
// ``ClusterOracle`` checks at every step the rules that must always hold. After the last fault, the other stages must
// finish within bounded time. Equal seeds give equal traces in every process, so a failing seed can be replayed. See
// docs/internals/simulation.md.
import Consensus
import Linearizability
import Model
import Wire

public final class World {
    /// The stages of a run; see the head of this file.
    enum Stage: Int, Comparable {
        case chaos, draining, probing, enduring, settling, done
        static func < (a: Self, b: Self) -> Bool { a.rawValue < b.rawValue }
    }

    public let seed: UInt64
    public let settings: WorldSettings
    public internal(set) var now = MonotonicTime(nanoseconds: 1_000_000)
    public internal(set) var steps = 0
    /// Receives one line for each step, without a line feed. Slows the run down.
    public var onTrace: ((String) -> Void)?
    /// Set this before the run to have it record the committed entries.
    public var recordedJournal: RecordedJournal?
    /// Hash over all steps. Equal for equal seeds.
    public internal(set) var traceDigest: UInt64 = 0xCBF2_9CE4_8422_2325

    /// Draws the set-up, the details of faults, and what simulated programs do.
    var generator: SeededGenerator
    /// Seeds ``generator`` again before each fault, so that the times and kinds of faults depend on nothing else.
    var faultPlan: SeededGenerator
    /// Draws the latency and the fate of each message, write and turn, whose numbers change with the product.
    var traffic: SeededGenerator
    var queue = EventQueue<Event>()
    var hosts: [SimulatedHost] = []
    var clients: [SimulatedClient] = []
    var oracle = ClusterOracle()
    let scatter = ScatterScene()
    var stage = Stage.chaos
    var peaceSince = MonotonicTime.distantFuture
    var isPeaceful: Bool { stage > .chaos }
    /// The stream from each node to each other one, at [from * n + to].
    var links: [Link]
    /// The side of the network split on which each node is. Nodes on the same side can talk.
    var sides: [Int]
    /// Links (from * n + to) that currently deliver nothing, while the opposite direction may work.
    var deaf: Set<Int> = []
    /// Links on which the next TimeoutNow message, which ends a leadership transfer, will be delayed: see
    /// ``holdUp(_:at:)``.
    var transferCuts: Set<Int> = []
    var clientSides: [Int]
    var lasting: LastingFaults = LastingFaults()
    /// Open connections of clients, by id.
    var connections: [UInt64: (client: Int, host: Int, life: Int)] = [:]
    var nextConnection: UInt64 = 1
    var nextOperation: UInt64 = 1
    var nextJob: UInt64 = 1
    /// Open commands and reads that are issued inside a node's process, as its beanstalkd listener does, by id.
    var localCalls: [UInt64: LocalCall] = [:]
    /// The node whose turn must end right after this event, instead of at the scheduled flush.
    var turnEnds: Int?
    /// All jumps of clocks so far.
    var clockJumps: [(time: MonotonicTime, span: TimeSpan)] = []
    var probe = HealingProbe()
    var recorder = HistoryRecorder()
    /// Maps each job id that a client was told to the job's number, which the producer put into the job's body.
    var numberOfID: [UInt64: UInt64] = [:]
    /// Former ids of nodes that lost all their data, and the hosts they ran on.
    var retired: [(id: NodeID, host: Int)] = []
    var stableConfiguration: RaftConfiguration?
    public internal(set) var statistics = Statistics()

    public init(seed: UInt64, settings: WorldSettings? = nil) {
        self.seed = seed
        let settings = settings ?? WorldSettings(seed: seed)
        self.settings = settings
        generator = SeededGenerator(seed: seed)
        faultPlan = generator.fork()
        traffic = generator.fork()
        let n = settings.nodes
        let machines = settings.copies > 0 ? n + 1 : n
        sides = Array(repeating: 0, count: machines)
        links = Array(repeating: Link(), count: machines * machines)
        clientSides = Array(repeating: 0, count: settings.clients + 1)
        for i in 0..<n {
            let expect = i < settings.founders ? settings.expect : 0
            let most = settings.clockDrift
            let drift = most == 0 ? 0 : Int64(generator.next() % UInt64(2 * most + 1)) - most
            hosts.append(SimulatedHost(index: i, expect: expect, seed: seed, drift: drift, generator: &generator))
        }
        if settings.copies > 0 {
            hosts.append(SimulatedHost(index: n, expect: 0, seed: seed, drift: 0, generator: &generator))
            hosts[n].isLost = true
        }
        // In simulations with a peer that sends nodes their own datagrams back, machines start powered off. That peer
        // can then answer at their addresses until they boot.
        if settings.reflections > 0 { for host in hosts { host.isPowered = false } }
        // Every world has a producer and a worker of jobs; the other roles are chosen at random. The last client is the
        // probe, which only acts after the faults.
        var roles: [SimulatedClient.Role] = [.porter, .elector, .elector, .observer, .controller]
        roles.shuffle(using: &generator)
        if settings.onlyPausesLeaders { roles = [.observer, .observer, .observer, .controller, .porter] }
        if settings.workloads { roles = [.controller, .controller, .observer] }
        if settings.queueMemory != nil { roles = [.producer, .producer, .producer, .observer] }
        roles = settings.resignations ? [.observer] + roles.map { _ in .elector } : [.producer, .worker] + roles
        if settings.scatterJobs { roles = [.submitter] }
        if settings.hasLongWork { roles = [.submitter, .controller] }
        if settings.onlyUpdatesInPlace { roles = [.controller] }
        for i in 0..<settings.clients {
            clients.append(SimulatedClient(index: i, role: roles[i % roles.count], generator: generator.fork()))
        }
        clients.append(SimulatedClient(index: settings.clients, role: .probe, generator: generator.fork()))
        for i in 0..<n { schedule(after: .milliseconds(Int64(generator.next() % 800)), .start(i)) }
        for i in clients.indices {
            schedule(after: .milliseconds(Int64(300 + generator.next() % 700)), .clientTurn(i))
            schedule(after: .milliseconds(100), .clientClock(i))
        }
        // The run may begin with a network split.
        if settings.partitions, generator.chance(0.3) { split() }
        schedule(after: .milliseconds(Int64(200 + generator.next() % 800)), .fault)
        if let sweep = settings.sweep {
            after(.seconds(1)) { try $0.awaitEnd(of: sweep) }
        } else if let hang = settings.hang {
            after(.seconds(1)) { try $0.awaitEnd(of: hang) }
        } else if settings.hasLongWork {
            after(.seconds(1)) { try $0.awaitLongWork() }
        } else if settings.lastingFaults.isEmpty {
            schedule(after: settings.chaos, .peace)
        } else {
            after(settings.chaos) { try $0.strike() }
        }
        planLosses()
        planFences()
        planFences()
        planUpgrade()
        planLevels()
        planCopies()
        planScatterJobs()
        planFreezes()
    }

    /// Runs all stages. Throws a ``Violation`` that names the seed. A trap names it on standard error.
    public func run() throws {
        try TrapNote.with("SEED=\(seed): the simulation trapped; \(settings)", runStages)
    }

    private func runStages() throws {
        do {
            while stage < .done {
                guard let next = queue.pop() else { throw Violation("nothing is going to happen any more") }
                now = max(now, next.time)
                steps += 1
                try handle(next.event)
                if stage == .done { break }
                if let resumed = turnEnds {
                    turnEnds = nil
                    try flush(resumed)
                }
            }
            statistics.committed = oracle.committedIndex
            statistics.simulated = now - .zero
        } catch {
            throw Violation(
                "SEED=\(seed): \(error) (at \(now), step \(steps), stage \(stage)); \(settings)\n\(outline)")
        }
    }

    // MARK: - Time

    func schedule(after delay: TimeSpan, _ event: Event) { queue.push(event, at: now + delay) }
    func schedule(at time: MonotonicTime, _ event: Event) { queue.push(event, at: max(now, time)) }

    func after(_ span: TimeSpan, _ action: @escaping (World) throws -> Void) {
        schedule(after: span, .later { [weak self] in if let self { try action(self) } })
    }

    func random(_ range: Range<Int64>) -> TimeSpan {
        .microseconds(range.lowerBound + Int64(generator.next() % UInt64(range.upperBound - range.lowerBound)))
    }

    func latency(_ microseconds: Range<Int64>) -> TimeSpan {
        .microseconds(microseconds.lowerBound + Int64(traffic.next() % UInt64(microseconds.count)))
    }

    func chance(_ probability: Double) -> Bool { generator.chance(probability) }

    // MARK: - Trace

    /// Adds an event to the trace and its hash. `text` is only evaluated if ``onTrace`` is set.
    func note(_ values: UInt64..., text: @autoclosure () -> String) {
        for value in values { traceDigest = (traceDigest ^ value) &* 0x100_0000_01B3 }
        traceDigest = (traceDigest ^ now.nanoseconds) &* 0x100_0000_01B3
        if let onTrace { onTrace("\(now.nanoseconds) \(text())") }
    }

    static func checksum(_ bytes: [UInt8]) -> UInt64 { UInt64(CRC32C.checksum(bytes)) }

    func index(of id: NodeID) -> Int? { hosts.firstIndex { $0.id == id } }
}
