import Model
import Protocol
import Queues
import Scheduling
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

/// A replicated state on one clock, in milliseconds.
private struct World {
    static let epoch: UInt64 = 1_800_000_000_000
    static let node = NodeID(high: 1, low: 1)

    var state = ReplicatedState()
    var nodes: [NodeFault] = []
    var flows: [FlowReport] = []
    var now: UInt64 = 1_000
    private var index: UInt64 = 0

    var wall: UInt64 { World.epoch + now }

    @discardableResult
    mutating func queue(_ command: QueueCommand) -> QueueResult {
        index += 1
        return state.queues.apply(command, index: index, now: now)
    }

    mutating func schedule(_ command: SchedulingCommand) {
        index += 1
        #expect(state.scheduling.apply(command, index: index, now: now).error == nil)
    }

    mutating func reserve(_ tube: String) throws -> ReservedJob {
        var jobs: [ReservedJob] = []
        if case .reserved(let reserved) = queue(.reserve(tubes: [tube], holder: 0, count: 1)) { jobs = reserved }
        return try #require(jobs.first)
    }

    /// Creates and binds the pod if necessary.
    mutating func report(
        _ name: String, of workload: String, _ container: ContainerStatus, _ notices: [ContainerNotice],
        pending reason: String? = nil
    )
        throws
    {
        if state.scheduling.pod(named: name) == nil {
            let app = ContainerSpec(name: "app", image: "localhost/host", command: ["true"])
            schedule(
                .createPods(
                    [PodSpec(name: name, containers: [app])], owner: .pattern(kind: "Deployment", name: workload)))
            let pod = try #require(state.scheduling.pod(named: name))
            schedule(.bind([PodBinding(name: name, uid: pod.uid, node: World.node, generation: pod.generation)]))
        }
        let pod = try #require(state.scheduling.pod(named: name))
        var status = PodStatus(phase: .running, containers: [container], startedAt: World.epoch)
        if let reason { (status.phase, status.reason) = (.pending, reason) }
        status.add(notices)
        schedule(
            .report([PodReport(name: name, uid: pod.uid, generation: pod.generation, node: World.node, status: status)])
        )
    }

    func document(mayRead: (Query) -> Bool = { _ in true }) -> JSONValue {
        ProblemList(
            state: state, nodes: nodes, time: .init(wall: wall, log: now, queue: now), census: nil, flows: flows
        )
        .document(mayRead: mayRead)
    }

    var items: [JSONValue] { document()["items"]?.arrayValue ?? [] }
    /// Each as `message: cause`.
    var notices: [String] {
        (document()["notices"]?["items"]?.arrayValue ?? []).map {
            "\($0["message"]?.stringValue ?? ""): \($0["lastError"]?.stringValue ?? "")"
        }
    }
    var kinds: [String] { items.compactMap { $0["kind"]?.stringValue } }
}

@Suite struct ProblemListTests {
    private var world = World()

    @Test mutating func aBacklogIsAProblemOnlyWhileNobodyWorksOnIt() throws {
        world.queue(.put((0..<3).map { _ in NewJob(tube: "mail", ttrMilliseconds: 3_600_000, body: []) }))
        world.now += ProblemList.grace - 1
        #expect(world.kinds == [])
        world.now += 1
        #expect(world.items.map { $0["message"] } == ["queue mail has 3 ready jobs and no worker"])
        #expect(world.items.first?["since"] == .string(LogTime.seconds(milliseconds: World.epoch + 1_000)))
        let job = try world.reserve("mail")
        world.now += 600_000
        #expect(world.kinds == [], "a worker is busy")
        world.queue(.delete(id: job.id, lease: job.lease))
        #expect(world.kinds == [], "a worker is between two jobs")
        world.queue(.pause(tube: "mail", milliseconds: 60_000))
        world.now += 60_000
        #expect(world.kinds == [], "the pause has just ended")
        world.now += ProblemList.grace
        #expect(world.kinds == ["noWorkers"])
    }

    @Test mutating func aQueueHasAWorkerWhileThatIsBusyWithAnotherQueue() throws {
        world.queue(.put([NewJob(tube: "bulk", ttrMilliseconds: 3_600_000, body: [])]))
        guard case .reserved(let jobs) = world.queue(.reserve(tubes: ["urgent", "bulk"], holder: 7, count: 1)) else {
            return #expect(Bool(false))
        }
        world.queue(.put([NewJob(tube: "urgent", body: [])]))
        world.now += 59_999
        #expect(world.kinds == [] && world.notices == [])
        world.now += 1
        let behind = ["queue urgent has 1 ready job waiting behind other queues: its workers are busy with bulk"]
        #expect(world.kinds == [] && world.notices == behind)
        world.queue(.delete(id: jobs[0].id, lease: jobs[0].lease))
        #expect(world.kinds == [] && world.notices == behind, "the worker is between two jobs")
        world.now += ProblemList.grace
        #expect(world.kinds == ["noWorkers"] && world.notices == [])
    }

    /// In strict order, the worker's requests name only the first queue while that has jobs.
    @Test mutating func aLaterQueueOfAStrictWorkQueueHasAWorkerAlsoBetweenTwoJobs() throws {
        var spec = PodSpec(
            name: "w-0", containers: [ContainerSpec(name: "app", image: "localhost/host", command: ["x"])])
        spec.containers[0].command = ["coterie", "worker", "--tube", "urgent,bulk", "--", "x"]
        world.schedule(.createPods([spec], owner: .pattern(kind: "WorkQueue", name: "w")))
        let pod = try #require(world.state.scheduling.pod(named: "w-0"))
        world.schedule(.bind([PodBinding(name: "w-0", uid: pod.uid, node: World.node, generation: pod.generation)]))
        try world.report("w-0", of: "w", ContainerStatus(name: "app", state: .running), [])
        world.queue(.put([NewJob(tube: "bulk", body: [])]))
        world.now += 60_000
        world.queue(.put([NewJob(tube: "urgent", body: []), NewJob(tube: "urgent", body: [])]))
        let job = try world.reserve("urgent")
        world.queue(.delete(id: job.id, lease: job.lease))
        #expect(world.kinds == [])
        #expect(
            world.notices == [
                "queue bulk has 1 ready job waiting behind other queues: its workers are busy with urgent"
            ])
    }

    /// The times are in seconds: how long the earlier job took, the TTR, and when the notice comes.
    @Test(arguments: [(nil, 60, 180), (1, 60, 120), (50, 60, 200), (1, 900, 900)] as [(UInt64?, UInt64, UInt64)])
    mutating func aJobIsSlowByTheStandardOfItsQueue(earlier: UInt64?, ttr: UInt64, limit: UInt64) throws {
        func run(for milliseconds: UInt64) throws -> ReservedJob {
            world.queue(.put([NewJob(tube: "t", ttrMilliseconds: ttr * 1_000, body: [])]))
            let job = try world.reserve("t")
            for _ in 0..<milliseconds / 1_000 {
                world.now += 1_000
                world.queue(.touch(id: job.id, lease: job.lease))
            }
            return job
        }
        if let earlier {
            let job = try run(for: earlier * 1_000)
            world.queue(.delete(id: job.id, lease: job.lease))
        }
        let job = try run(for: (limit - 1) * 1_000)
        #expect(world.notices == [])
        world.now += 1_000
        #expect(world.notices.map { $0.hasPrefix("queue t has a job that may have hung: job \(job.id): ") } == [true])
        #expect(world.document()["total"] == 0 && world.document { _ in false }["notices"]?["total"] == 0)
        world.queue(.delete(id: job.id, lease: job.lease))
        #expect(world.notices == [])
    }

    @Test mutating func aServiceNeedsAPodOrATemplateWithItsLabels() {
        func service(_ name: String, _ selector: [String: String]) {
            let spec = ServiceSpec(name: name, selector: selector, ports: [.init(port: 80, target: .number(80))])
            world.schedule(.applyService(spec, seconds: world.wall / 1_000))
        }
        var template = PodSpec(
            name: "", containers: [ContainerSpec(name: "app", image: "localhost/host", command: ["x"])])
        template.labels = ["app": "cart"]
        let id = WorkloadID(kind: "Deployment", name: "cart")
        world.schedule(.workload(.apply(WorkloadDefinition(id: id, replicas: 0, template: template))))
        service("idle", ["app": "cart"])
        service("leader", ["app": "cart", ServiceSpec.leaderLabel: "true"])
        service("typo", ["app": "carts"])
        service("web.other", ["app": "cart", PodSpec.namespaceLabel: "other"])
        world.now += 59_999
        #expect(world.kinds == [])
        world.now += 1
        #expect(
            world.items.map { $0["message"] } == ["Service typo selects no pod", "Service web.other selects no pod"])
        #expect(world.items.first?["lastError"] == "no pod has the label app=carts")
    }

    @Test mutating func aStalledFlowIsListedOnceUnlessItsContainerSaysMore() throws {
        let running = ContainerStatus(name: "app", state: .running, startedAt: world.wall)
        for pod in ["web-0", "web-1", "gone-0"] {
            let account = FlowAccount("out", unit: "lines")
            world.flows.append(
                FlowReport(
                    node: "n", owner: .pod(pod, container: "app"), account: account, verdict: (.notDelivering, 1, "why")
                ))
        }
        for pod in ["web-0", "web-1"] { try world.report(pod, of: "web", running, []) }
        #expect(world.items.map { $0["message"] } == ["Deployment web does not deliver its lines (container app, out)"])
        #expect(world.document { $0 != .pods }["total"] == 0)
        for pod in ["web-0", "web-1"] {
            try world.report(pod, of: "web", running, [.init(container: "app", .noMaster, "why")])
        }
        #expect(world.kinds == ["noMaster"])
    }

    @Test mutating func aCronJobIsANoticeOnceItHasMissedTwoStarts() throws {
        let id = WorkloadID(kind: "CronJob", name: "nightly")
        let template = PodSpec(
            name: "", containers: [ContainerSpec(name: "app", image: "localhost/host", command: ["x"])])
        var definition = WorkloadDefinition(id: id, replicas: 1, template: template, seconds: World.epoch / 1_000 - 60)
        definition.template.restartPolicy = .never
        definition.rules = .schedule(
            ScheduleRules(schedule: try #require(CronSchedule("* * * * *")), concurrency: .forbid))
        world.schedule(.workload(.apply(definition)))
        world.schedule(.workload(.start(id, minute: World.epoch / 60_000)))
        world.now += 110_000
        #expect(world.notices == [])
        world.now += 10_000
        #expect(world.notices.map { $0.hasPrefix("CronJob nightly keeps being skipped: its Job nightly-") } == [true])
    }

    @Test mutating func aNoticeIsListedApartAndHidesNoProblem() throws {
        let running = ContainerStatus(name: "app", state: .running, startedAt: world.wall)
        let kinds: [ContainerNotice.Kind] = [
            .throttled, .partialAnswers, .noMaster, .cannotWork, .cannotCampaign, .cannotShip,
        ]
        try world.report(
            "web-0", of: "web", running, kinds.map { .init(container: "app", $0, "why", since: world.wall) })
        #expect(world.kinds == ["noMaster", "cannotCampaign", "cannotWork"], "the log server may be starting")
        world.now += ProblemList.grace
        #expect(world.kinds.first == "cannotShip" && world.document()["total"] == 4)
        #expect(
            world.notices == [
                "Deployment web is held at its CPU limit: container app: why",
                "Deployment web gives partial answers: why",
            ])
        #expect(world.document()["notices"]?["items"]?.arrayValue?.first?["severity"] == "notice")
    }

    @Test mutating func unsentLogsOutlastTheirPodAndASnapshotForAnHour() throws {
        let template = PodSpec(
            name: "", containers: [ContainerSpec(name: "app", image: "localhost/host", command: ["x"])])
        let id = WorkloadID(kind: "Deployment", name: "web")
        world.schedule(.workload(.apply(WorkloadDefinition(id: id, replicas: 1, template: template))))
        let pod = try #require(world.state.scheduling.pod(named: "web-0"))
        world.schedule(.bind([PodBinding(name: pod.name, uid: pod.uid, node: World.node, generation: pod.generation)]))
        world.schedule(.deletePods([pod.name]))
        var status = PodStatus(phase: .failed)
        status.add([ContainerNotice(container: "logs", .unsentLogs, "")])
        let generation = try #require(world.state.scheduling.pod(named: pod.name)).generation
        let report = PodReport(
            name: pod.name, uid: pod.uid, generation: generation, node: World.node, status: status, gone: true)
        var older = world.state.scheduling
        _ = older.apply(.report([report]), index: 100, now: world.now, level: 3)
        #expect(older.workload(id)?.unsentLogs == nil)
        world.schedule(.report([report]))
        #expect(world.state.scheduling.pod(named: pod.name) == nil)

        var writer = ByteWriter()
        world.state.scheduling.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        world.state.scheduling = try SchedulingMachine(decoding: &reader)
        world.now += 3_599_999
        #expect(reader.isAtEnd && world.kinds == ["unsentLogs"])
        world.now += 1
        #expect(world.kinds == [])
    }

    @Test mutating func aDelayedJobCountsFromWhenItIsReady() {
        world.queue(.put([NewJob(tube: "mail", delayMilliseconds: 600_000, body: [])]))
        world.now += 600_000
        world.queue(.put([NewJob(tube: "other", delayMilliseconds: 600_000, body: [])]))
        #expect(world.state.queues.totals.ready == 1 && world.kinds == [])
    }

    @Test mutating func theStandardErrorOfAJobIsForThoseWhoMayPeek() throws {
        world.state.queues.raiseToLevel2(index: 0)
        world.queue(.put([NewJob(tube: "a$(b);c", body: [])]))
        let job = try world.reserve("a$(b);c")
        let failure = JobFailure(
            exitCode: 65, reason: "ended with 65", standardError: Array("first\ncard 4111\n\n".utf8))
        world.queue(.fail(id: job.id, lease: job.lease, failure, delayMilliseconds: nil))
        #expect(world.items.map { $0["lastError"] } == ["ended with 65: card 4111"])
        #expect(world.items.first?["command"] == "coterie queue kick 'a$(b);c'")
        let seen = world.document { $0.permission == .claim(.queue("a$(b);c", .stats)) }
        #expect(seen["items"]?.arrayValue?.map { $0["lastError"] } == ["ended with 65"])
        #expect(world.document { _ in false } == ["total": 0, "items": [], "notices": ["total": 0, "items": []]])
        world.queue(.kick(tube: "a$(b);c", count: 1))
        #expect(world.kinds == [])
    }

    @Test mutating func aJobThatIsRetriedIsAProblemFromItsThirdFailure() throws {
        world.state.queues.raiseToLevel2(index: 0)
        world.queue(.put([NewJob(tube: "t", body: [])]))
        for expected in [[], [], ["failingJobs"]] {
            let job = try world.reserve("t")
            world.queue(
                .fail(id: job.id, lease: job.lease, JobFailure(exitCode: 1, reason: "no"), delayMilliseconds: 0))
            #expect(world.kinds == expected)
        }
    }

    @Test mutating func aProbeMayFailWhileAPodStarts() throws {
        let running = ContainerStatus(name: "app", state: .running, startedAt: world.wall)
        let probe = ContainerNotice(container: "app", .readinessProbe, "HTTP status 503", since: world.wall)
        try world.report("web-0", of: "web", running, [probe])
        try world.report("web-1", of: "web", running, [])
        #expect(world.kinds == [])
        world.now += ProblemList.grace
        #expect(world.items.map { $0["message"] } == ["Deployment web is not ready (1 of 2 pods)"])
        #expect(world.items.first?["lastError"] == "container app: readiness probe failed: HTTP status 503")
        try world.report("web-0", of: "web", running, [])
        #expect(world.kinds == [])
    }

    @Test mutating func aCrashLoopOnAnOlderNodeIsNamedButAnUpdateIsNot() throws {
        let exit = ContainerExit(code: 143, reason: "Error", startedAt: world.wall, finishedAt: world.wall)
        var container = ContainerStatus(name: "app", state: .running, restartCount: 5, lastExit: exit)
        try world.report("web-0", of: "web", container, [])
        #expect(world.kinds == [])
        container.state = .waiting(reason: "CrashLoopBackOff")
        try world.report("web-0", of: "web", container, [])
        #expect(world.kinds == ["crashLoop"])
        try world.report(
            "web-0", of: "web", container, [ContainerNotice(container: "app", .livenessProbe, "timed out")])
        #expect(world.items.map { $0["lastError"] } == ["container app: liveness probe failed: timed out"])
    }

    @Test mutating func aPodOnALostNodeWaitsSinceTheNodeIsDown() throws {
        world.now += 600_000
        world.nodes = [NodeFault(id: World.node, name: "n", cause: .down, since: world.wall)]
        try world.report(
            "web-0", of: "web", ContainerStatus(name: "app", state: .running), [], pending: PodRecord.unknown)
        #expect(world.items.last?["message"] == "Deployment web waits for a node that is down")
        #expect(world.items.last?["since"] == .string(LogTime.seconds(milliseconds: world.wall)))
    }

    @Test mutating func aClaimIsLostWithItsNode() throws {
        var spec = PodSpec(
            name: "db", containers: [ContainerSpec(name: "app", image: "localhost/host", command: ["true"])])
        spec.volumes = [Volume(name: "data", source: .claim(VolumeClaimUse(name: "data")))]
        world.schedule(.applyClaim(VolumeClaimSpec(name: "data", terms: VolumeClaimTerms(bytes: 1)), seconds: 0))
        world.schedule(.createPods([spec], owner: nil))
        let pod = try #require(world.state.scheduling.pod(named: "db"))
        world.schedule(.bind([PodBinding(name: "db", uid: pod.uid, node: World.node, generation: pod.generation)]))
        #expect(world.kinds == [])
        world.schedule(.retire(World.node, forget: false))
        #expect(world.items.first?["message"] == "PersistentVolumeClaim data is lost")
    }

    @Test func cordonedAndDeadNodesComeBeforeNewOnes() {
        func remedy(_ causes: Cause...) -> String {
            ProblemList.remedy(forUnplaced: causes.map { WaitReason("", cause: $0) })
        }
        #expect(
            remedy(.nodeDown, .nodeCordoned)
                == "uncordon a node (coterie uncordon NODE), start a node that is down, add a node, or ask for less")
        #expect(remedy(.noNodeFits, .other) == "add a node, or ask for less")
        #expect(remedy(.tiedToNode, .nodeDown) == "start that node")
    }

    @Test mutating func thousandsOfOneKindHideNoOther() {
        for number in 0..<5_000 { world.queue(.put([NewJob(tube: "t\(number)", body: [])])) }
        world.now += ProblemList.grace
        world.nodes = [
            NodeFault(id: World.node, name: "n", cause: .ailment(.diskFull), since: world.wall),
            NodeFault(id: World.node, name: "n", cause: .noNftables, since: world.wall),
        ]
        #expect(world.document()["total"] == 5_001, "nftables is not needed without a Service")
        #expect(world.kinds == ["nodeUnhealthy"] + Array(repeating: "noWorkers", count: ProblemList.limitPerKind))
    }

    @Test func aMissingNftIsNoAilment() throws {
        var meta = GossipMeta(state: .member, expect: 1)
        meta.lacksNftables = true
        #expect(GossipMeta(decoding: meta.encoded) == meta)
        #expect(GossipMeta(decoding: meta.encoded)?.ailment == nil)
    }
}
