// Whole jobs in virtual time, on the real machines of root and leaf: programs that are slow or fail, and leaves that die, by a seed.
import Model
import ScatterCore
import ScatterJobs
import Testing

/// Every step checks what must always hold.
private final class World {
    final class Leaf {
        let id: LeafID
        var machine: LeafMachine
        var inbox: [(at: MonotonicTime, message: GatherMessage)] = []
        var orders: [LeafTaskID: ShardOrder] = [:]
        var outcomes: [LeafTaskID: AttemptOutcome] = [:]
        var running: (task: LeafTaskID, ends: MonotonicTime, outcome: AttemptOutcome)?
        var wakeAt: MonotonicTime?
        var asks = 0

        init(_ id: LeafID) {
            self.id = id
            machine = LeafMachine(
                LeafSettings(
                    pod: "p\(id.number)", node: "n\(id.number % 3)", rootSilence: .seconds(10),
                    storedResultBytes: 100...200))
        }

        var next: MonotonicTime? { [inbox.first?.at, running?.ends, wakeAt].compactMap { $0 }.min() }
        var holdsUnstarted: Bool { orders.keys.contains { $0 != running?.task && outcomes[$0] == nil } }
    }

    let job: ScatterJob
    var generator: SeededGenerator
    var root: RootMachine
    var machine: GatherMachine { root.plan }
    var rootWakesAt: MonotonicTime?
    var now = MonotonicTime.zero
    var leaves: [Leaf] = []
    /// Attempts that have begun and not ended, and those whose body the driver keeps.
    var open: Set<AttemptID> = []
    var bodies: Set<AttemptID> = []
    var accepted: [Int: AttemptID] = [:]
    var settled: Set<Int> = []
    var finished: GatherState?
    var given = 0
    var trace: [UInt64] = []
    let faults: Double
    var starts: [Int: Int] = [:]
    var returned = 0
    /// For how long a shard has waited behind another while a leaf was idle: at present, and at most.
    var (waste, longestWaste) = (TimeSpan.zero, TimeSpan.zero)

    init(
        seed: UInt64, shards: Int, leaves count: Int, faults: Double,
        _ change: (inout ScatterGatherSpec) -> Void = { _ in }
    ) {
        generator = SeededGenerator(seed: seed)
        job = .claimed(shards: shards) {
            $0.hedge = .automatic
            change(&$0)
        }
        root = RootMachine(job)
        self.faults = faults
        for _ in 0..<count { addLeaf() }
        root.woke(now: now)
        carryOut()
    }

    func addLeaf() {
        let id = root.connected()
        let leaf = Leaf(id)
        leaves.append(leaf)
        leaf.machine.connected(through: nil)
        carryOut(leaf)
    }

    func send(_ message: GatherMessage, to id: LeafID) {
        guard let leaf = leaves.first(where: { $0.id == id }) else { return }
        let delay = TimeSpan.milliseconds(message == .recall ? .random(in: 0...10, using: &generator) : 0)
        leaf.inbox.append((max(now + delay, leaf.inbox.last?.at ?? now), message))
    }

    func carryOut(_ leaf: Leaf) {
        while let effect = leaf.machine.nextEffect() {
            switch effect {
            case .send(let message): received(message, from: leaf)
            case .readJob: leaf.machine.jobRead(job)
            case .setUp: leaf.machine.didSetUp(job)
            case .create(let task, let order): leaf.orders[task] = order
            case .run(let task): start(task, at: leaf)
            case .sendPiece(let task):
                if let attempt = leaf.orders[task]?.attempt { received(.output(attempt, [1, 2, 3]), from: leaf) }
                leaf.machine.bodySent(task, leaf.outcomes[task] ?? .cancelled, AttemptFacts(output: 3))
            case .drop(let task, _):
                leaf.orders[task] = nil
                if leaf.running?.task == task { leaf.running = (task, now, .cancelled) }
            case .advance:
                let isIdle = leaf.running == nil
                leaf.machine.advance(
                    LeafConditions(window: 1, hasRoom: isIdle, isIdle: isIdle, isCongested: false, lastHeard: now),
                    now: now)
            case .awaitEndOfTurn: leaf.machine.turnEnded()
            case .wake(let time): leaf.wakeAt = time
            case .stopProgram: leaf.machine.programStopped()
            case .flush, .linger, .exit: break
            default: Issue.record("\(effect)")
            }
        }
        leaf.machine.checkInvariants()
    }

    func start(_ task: LeafTaskID, at leaf: Leaf) {
        #expect(leaf.running == nil, "a leaf runs one shard at a time")
        starts[leaf.orders[task]?.shard ?? -1, default: 0] += 1
        if faults == 0, machine.options.hedge == .off { #expect(leaf.orders[task]?.number == 1) }
        let slow = generator.chance(0.02)
        let span = TimeSpan.milliseconds(Int64.random(in: 1...(slow ? 4_000 : 20), using: &generator))
        let failures: [AttemptOutcome] = [.exited(1), .exited(75), .signalled(9), .timedOut, .exited(65)]
        let failure = generator.chance(faults) ? failures.randomElement(using: &generator) : nil
        leaf.running = (task, now + span, failure ?? .exited(0))
    }

    func received(_ message: GatherMessage, from leaf: Leaf) {
        switch message {
        case .ask: leaf.asks += 1
        case .returned(let attempts):
            returned += attempts.count
            leaf.asks = 0
        default: break
        }
        root.received(message, from: leaf.id, now: now)
        carryOut()
    }

    func carryOut() {
        while let effect = root.nextEffect() {
            switch effect {
            case .send(let message, let leaf): rootSent(message, to: leaf)
            case .transfer(.findInput, let leaf): root.inputFound(ShardInput(bytes: 0), for: leaf, now: now)
            case .transfer(.sendInput, let leaf): root.transferEnded(to: leaf)
            case .close(let leaf): #expect(!leaves.contains { $0.id == leaf }, "the root closes no connection itself")
            case .appendBody(let attempt, _): bodies.insert(attempt)
            case .dropBody(let attempt): bodies.remove(attempt)
            case .commit(let shard): commit(shard)
            case .endResults: finished = machine.state
            case .record(.began(let grant, _, _)): #expect(open.insert(grant.attempt).inserted)
            case .record(.ended(let attempt, let isAccepted)):
                #expect(open.remove(attempt) != nil || !isAccepted, "only an attempt that runs is accepted")
            case .record: break
            case .awaitEndOfTurn: root.turnEnded(now: now)
            case .wake(let time): rootWakesAt = time
            default: Issue.record("\(effect)")
            }
        }
    }

    func rootSent(_ message: GatherMessage, to id: LeafID) {
        let leaf = leaves.first { $0.id == id }
        if case .shard = message {
            given += 1
            leaf?.asks -= 1
            #expect(finished == nil, "nothing follows the end")
            #expect(leaf?.asks ?? -1 >= 0, "a leaf gets what it asked for, no more")
        }
        send(message, to: id)
    }

    func commit(_ shard: FinishedShard) {
        #expect(finished == nil, "nothing follows the end")
        #expect(settled.insert(shard.head.shard).inserted, "one outcome a shard")
        if case .received(let attempt) = shard.body { #expect(bodies.remove(attempt) != nil) }
        guard case .done(let holder, let attempt) = shard.outcome else { return #expect(shard.head.state != .done) }
        #expect(shard.head.state == .done && shard.body == .received(attempt))
        accepted[shard.head.shard] = attempt
        root.release([attempt], at: holder)
    }

    func replaceLeaf() {
        let leaf = leaves[Int.random(in: 0..<leaves.count, using: &generator)]
        if generator.chance(0.5) { leaf.machine.stop(code: 143) }
        carryOut(leaf)
        leaves.removeAll { $0 === leaf }
        root.disconnected(leaf.id, now: now)
        carryOut()
        addLeaf()
    }

    /// The next thing that happens.
    func step() -> Bool {
        let times = leaves.map(\.next)
        guard let time = (times + [rootWakesAt]).compactMap({ $0 }).min() else { return false }
        if time > now {
            let isWasting = leaves.contains { $0.running == nil } && leaves.contains(where: \.holdsUnstarted)
            waste = isWasting ? waste + (time - now) : .zero
            longestWaste = max(longestWaste, waste)
            now = time
            trace.append(now.nanoseconds)
            root.checkInvariants()
            root.confirmed(epoch: job.epoch, at: now)
            #expect(machine.progress(now: now).isConsistent)
        }
        guard let leaf = times.firstIndex(of: time).map({ leaves[$0] }) else {
            root.woke(now: now)
            carryOut()
            return true
        }
        if let running = leaf.running, running.ends <= now {
            leaf.running = nil
            leaf.outcomes[running.task] = running.outcome
            leaf.machine.ran(running.task, running.outcome, bytes: 3, now: now)
            carryOut(leaf)
            if generator.chance(faults / 4) { replaceLeaf() }
            return true
        }
        while let first = leaf.inbox.first, first.at <= now {
            leaf.machine.received(leaf.inbox.removeFirst().message, now: now)
        }
        if let wakeAt = leaf.wakeAt, wakeAt <= now {
            leaf.wakeAt = nil
            leaf.machine.woke()
        }
        carryOut(leaf)
        return true
    }

    func run() {
        var steps = 0
        while finished == nil, steps < 20_000, step() { steps += 1 }
        root.checkInvariants()
        #expect(finished != nil, "the job stands still")
    }
}

@Suite struct GatherWorldTests {
    @Test(arguments: 0..<84) func eachShardIsSettledOnce(seed: UInt64) {
        var generator = SeededGenerator(seed: seed)
        let shards = Int.random(in: 0...200, using: &generator)
        let leaves = Int.random(in: 1...12, using: &generator)
        let faults = seed % 3 == 0 ? 0 : 0.1
        let world = World(seed: seed, shards: shards, leaves: leaves, faults: faults) {
            if seed % 4 == 1 { $0.hedge = .after(.milliseconds(30)) }
            if seed % 4 == 2 { $0.shardTimeout = .milliseconds(500) }
        }
        world.run()
        let progress = world.machine.progress(now: world.now)
        #expect(world.settled.count == shards)
        #expect(world.accepted.count == progress.successful)
        #expect(world.open.isEmpty && world.bodies.isEmpty, "no attempt is left without a verdict")
        #expect(progress.running == 0 && progress.pending == 0)
        #expect(progress.bytesOut == UInt64(3 * progress.successful))
        if seed % 3 == 0 && seed % 4 != 2 { #expect(world.finished == .succeeded) }
        #expect(progress.hedged <= max(8, shards / 4))
    }

    @Test func shardsThatAreTakenBackRunOnceAndNeverWaitBehindASlowOne() {
        var returned = 0
        for seed in 0..<12 as Range<UInt64> {
            let world = World(seed: seed, shards: 100, leaves: 2 + Int(seed % 9), faults: 0) {
                $0.hedge = .off
            }
            world.run()
            #expect(world.finished == .succeeded && world.machine.progress(now: world.now).retried == 0)
            #expect(world.starts.count == 100 && world.starts.values.allSatisfy { $0 == 1 }, "seed \(seed)")
            #expect(world.longestWaste <= .milliseconds(150), "seed \(seed)")
            returned += world.returned
        }
        #expect(returned > 12)
    }

    @Test func equalSeedsGiveEqualTraces() {
        let first = World(seed: 7, shards: 100, leaves: 8, faults: 0.1)
        let second = World(seed: 7, shards: 100, leaves: 8, faults: 0.1)
        first.run()
        second.run()
        #expect(first.trace == second.trace)
        #expect(first.given == second.given)
    }

    @Test func hedgesTakeTheTailAway() {
        func time(_ hedge: ScatterGatherSpec.Hedge) -> Int64 {
            var total: Int64 = 0
            for seed in 0..<20 as Range<UInt64> {
                let world = World(seed: seed, shards: 64, leaves: 16, faults: 0) { $0.hedge = hedge }
                world.run()
                total += (world.now - .zero).milliseconds
            }
            return total
        }
        #expect(time(.automatic) * 3 < time(.off))
    }
}
