import Model
import Scheduling
import TestSettings
import Testing
import Wire

/// A workload under random changes, failing nodes, and steps of leaders that come late, twice or never.
@Suite struct WorkloadSimulationTests {
    typealias Fixture = WorkloadFixture

    private struct Run {
        var web = Fixture()
        var generator: SeededGenerator
        /// Proposals that are under way to the log.
        var underWay: [WorkloadCommand] = []
        /// What runs on the nodes: the node and the pod's uid, by the pod's name.
        var running: [String: (node: NodeID, uid: UInt64)] = [:]

        mutating func pick(_ n: Int) -> Int { Int.random(in: 0..<n, using: &generator) }

        mutating func change() {
            let id = WorkloadFixture.id
            switch pick(8) {
            case 0, 1: web.apply(pick(8), image: ["v1", "v2", "v3", "bad", "done", "late", "loop"][pick(7)])
            case 2, 3: web.world.apply(.workload(.scale(id, replicas: pick(9))))
            case 4: web.world.apply(.workload(.undo(id)))
            case 5: web.world.apply(.workload(.restart(id)))
            case 6:
                if let pod = web.pods.randomElement(using: &generator) { web.world.apply(.deletePods([pod.name])) }
            default:
                let node = SchedulingFixture.node(UInt64(pick(3) + 1))
                if pick(2) == 0 {
                    running = running.filter { $0.value.node != node }
                    web.world.apply(.nodeDown(node))
                } else {
                    web.world.apply(.drain(node))
                }
                web.world.apply(.cordon(SchedulingFixture.node(UInt64(pick(3) + 1)), false))
            }
        }

        /// A node does what its pods ask for.
        mutating func work() {
            guard let pod = web.pods.randomElement(using: &generator) else { return }
            if let node = pod.node {
                let known = running[pod.name]
                if pod.shouldStop {
                    running[pod.name] = nil
                } else {
                    #expect(known == nil || known?.uid == pod.uid, "two pods named \(pod.name) run")
                    running[pod.name] = (node, pod.uid)
                }
            }
            web.act(on: pod, node: UInt64(pick(3) + 1))
        }

        mutating func lead() throws {
            if pick(30) == 0 { web.controller = WorkloadController() }
            underWay += web.plan()
            guard !underWay.isEmpty, pick(3) > 0 else { return }
            let command = underWay.remove(at: pick(underWay.count))
            if pick(5) == 0 { underWay.append(command) }
            if pick(10) == 0 { return }
            let before = (ready: web.ready, bytes: SchedulingFixture.encoded(web.world.machine))
            let moving = web.pods.count(where: \.moving)
            let result = web.world.apply(.workload(command))
            // A drain moves an old pod without a substitute if no new one works.
            let moved = max(0, web.pods.count(where: \.moving) - moving)
            if result == .unchanged { #expect(SchedulingFixture.encoded(web.world.machine) == before.bytes) }
            let promised = try #require(web.world.machine.workload(WorkloadFixture.id)).promised
            #expect(
                web.ready + moved >= min(before.ready, promised), "a step took more pods away than promised: \(command)"
            )
        }
    }

    /// Three of four runs have the rules of a Deployment, of a StatefulSet, or of a Deployment whose pods are not to overlap.
    @Test(arguments: seeds(6, bulk: 24, from: 1))
    func noStepBreaksThePromiseAndAllComesRight(seed: UInt64) throws {
        var run = Run(generator: SeededGenerator(seed: seed))
        run.web.nodes = [1, 2, 3]
        run.web.definition.rules =
            [.rolling, .rolling, .ordered(OrderedRules(isParallel: seed % 8 < 4)), .recreate][Int(seed % 4)]
        if seed % 3 == 0 { (run.web.definition.minReadySeconds, run.web.definition.progressDeadlineSeconds) = (4, 8) }
        run.web.apply(3)
        for _ in 0..<1_500 {
            run.web.now = run.web.now + .milliseconds(Int64(run.pick(300)))
            switch run.pick(20) {
            case 0: run.change()
            case 1...12: run.work()
            default: try run.lead()
            }
            run.web.world.machine.checkInvariants()
            if run.web.definition.rules == .recreate {
                let images = Set(run.web.pods.map { $0.spec.containers[0].image })
                #expect(images.count <= 1, "pods of two templates at a time, seed \(seed)")
            }
        }
        for node in 1...3 { run.web.world.apply(.cordon(SchedulingFixture.node(UInt64(node)), false)) }
        let replicas = run.pick(8)
        run.web.apply(replicas, image: "last")
        run.web.settle(300)
        #expect(run.web.outline == (0..<replicas).map { "\($0) last" }, "seed \(seed)")
        #expect(run.web.plan() == [], "seed \(seed)")
        #expect(run.web.workload?.history.open == nil, "seed \(seed)")
        var reader = ByteReader(SchedulingFixture.encoded(run.web.world.machine))
        #expect(try SchedulingMachine(decoding: &reader).workloads == run.web.world.machine.workloads, "seed \(seed)")
    }

    @Test func commandsReadBack() throws {
        let id = WorkloadFixture.id
        var seed = WorkloadFixture.definition(3)
        seed.maxSurge = .pods(7)
        seed.maxUnavailable = .percent(100)
        seed.seconds = 1_797_495_845
        (seed.minReadySeconds, seed.progressDeadlineSeconds) = (30, 600)
        (seed.skipsTrial, seed.setsGracePeriod) = (true, true)
        seed.scaling = WorkerScaling(tube: "images", minimum: 1, maximum: 9, jobsPerWorker: 100)
        let schedule = try #require(CronSchedule("*/5 8-18 * * mon-fri"))
        let job = JobRules(parallelism: 3, backoffLimit: 0, isIndexed: true, deadlineSeconds: 60, keepSeconds: 0)
        let rules: [WorkloadRules] = [
            .rolling, .recreate, .ordered(OrderedRules(isParallel: true, partition: 3)), .everyNode, .job(job),
            .schedule(
                ScheduleRules(
                    schedule: schedule, job: job, concurrency: .replace, startingSeconds: 100, keptComplete: 0,
                    keptFailed: 9, isSuspended: true)),
        ]
        let commands: [WorkloadCommand] = [
            .apply(seed), .scale(id, replicas: 1_000), .undo(id), .restart(id),
            .take(WorkloadStep(id: id, number: 9, creates: [0, 17], deletes: ["web-3"])),
            .take(WorkloadStep(id: id, number: 9, nodes: ["n1", "n2"])), .revert(id, earlier: 3, generation: 7),
            .revertToChange(id, number: 12), .adjust(id, replicas: 12, step: 99), .start(id, minute: 29_863_421),
        ]
        let applied = rules.map { rules -> WorkloadCommand in
            seed.rules = rules
            return .apply(seed)
        }
        for command in commands + applied {
            var writer = ByteWriter()
            SchedulingCommand.workload(command).encode(into: &writer)
            var reader = ByteReader(writer.bytes)
            #expect(try SchedulingCommand(decoding: &reader) == .workload(command))
            #expect(reader.isAtEnd)
        }
    }
}
