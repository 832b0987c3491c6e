import Model
import Scheduling

/// A workload `web` with a leader that plans and a node that runs its pods. Pods with the image `bad` never become ready,
/// those with the image `done` fail at once, and
/// those with the image `ok` succeed at once. Those with the image `late` restart every 3 s at first, those with `loop` are in a crash
/// loop, and those with `jobs` fail all their queue jobs.
struct WorkloadFixture {
    static let id = WorkloadID(kind: "Deployment", name: "web")

    /// What ``apply(_:image:)`` sends, apart from the number and the image.
    var definition = WorkloadFixture.definition(0)
    var world = SchedulingFixture()
    var controller = WorkloadController()
    /// The numbers of the cluster's nodes. A pod that may run anywhere runs on the first.
    var nodes: [UInt64] = [1]
    var minute: UInt64 = 0
    /// The number of jobs in every tube.
    var jobs = 0
    /// The pods that have reserved a job.
    var busy: Set<String> = []
    /// The pod that holds every election. If `isOnlyLeaderReady`, no other one becomes ready.
    var leader: String?
    var isOnlyLeaderReady = false
    var confirmsUpdates = true
    /// How often the first container of each pod has crashed.
    var crashes: [String: Int] = [:]
    /// The pods that are in a crash loop whatever their image, and the notices of pods.
    var looping: Set<String> = []
    var notices: [String: ContainerNotice.Kind] = [:]
    /// The pods that do not end when they are asked to.
    var slow: Set<String> = []
    var now = MonotonicTime(nanoseconds: 1_000_000_000_000)
    /// The lowest number of ready pods since the last call of ``settle(_:)``.
    private(set) var lowest = 0
    /// The node that takes pods.
    var home: UInt64 = 1

    static func definition(_ replicas: Int, image: String = "v1") -> WorkloadDefinition {
        WorkloadDefinition(id: id, replicas: replicas, template: SchedulingFixture.spec("", image: image))
    }

    @discardableResult mutating func apply(_ replicas: Int, image: String = "v1") -> SchedulingResult {
        var definition = definition
        definition.replicas = replicas
        definition.template.containers[0].image = image
        return world.apply(.workload(.apply(definition)))
    }

    var pods: [PodRecord] { world.machine.pods(ownedBy: definition.id.owner) }
    var workload: WorkloadRecord? { world.machine.workload(definition.id) }

    var advice: [String]? { workload.map { world.machine.advice(for: $0) { $0.containers[0].image }.command } }

    /// What the leader proposes now.
    mutating func plan() -> [WorkloadCommand] {
        let (nodes, jobs, busy, leader) = (nodes, jobs, busy, leader)
        let surroundings = WorkloadSurroundings(
            nodes: { nodes.map { NodeView(id: SchedulingFixture.node($0), name: "n\($0)") } }, minute: minute,
            jobs: { _ in jobs }, isBusy: { busy.contains($0.name) }, holders: { _ in leader })
        return controller.commands(world.machine, surroundings, now: now)
    }
    var ready: Int { pods.count(where: \.isReady) }
    /// The pods as `0 v1`, in order, those that are not ready with a question mark.
    var outline: [String] {
        pods.map { "\($0.name.dropFirst(4)) \($0.spec.containers[0].image)\($0.isReady ? "" : "?")" }
    }

    /// One step of everybody: the leader plans, pods find a node, start, become ready and end.
    mutating func turn() {
        for command in plan() { world.apply(.workload(command)) }
        lowest = min(lowest, ready)
        for pod in pods { act(on: pod) }
        lowest = min(lowest, ready)
        now = now + .milliseconds(500)
        world.now += 500
        world.machine.expire(now: world.now)
    }

    mutating func settle(_ turns: Int = 80) {
        lowest = ready
        for _ in 0..<turns { turn() }
    }

    /// Does what comes next for a pod.
    mutating func act(on pod: PodRecord, node: UInt64? = nil) {
        if pod.isUnbound {
            return world.bind(pod.name, to: pod.spec.nodeName.flatMap { UInt64($0.dropFirst()) } ?? node ?? home)
        }
        if pod.shouldStop { return slow.contains(pod.name) ? () : report(pod, .pending, gone: true) }
        switch pod.spec.containers[0].image {
        case "done": report(pod, .failed)
        case "ok": report(pod, .succeeded)
        case "bad": report(pod, .running, ready: false)
        default: report(pod, .running, ready: !isOnlyLeaderReady || pod.name == leader)
        }
    }

    mutating func report(_ pod: PodRecord, _ phase: PodStatus.Phase, ready: Bool = true, gone: Bool = false) {
        guard let node = pod.node else { return }
        let containers = pod.spec.containers.map { ContainerStatus(name: $0.name, state: .running, ready: ready) }
        var status = PodStatus(phase: phase, containers: containers)
        status.containers[0].restartCount = crashes[pod.name] ?? 0
        switch pod.spec.containers[0].image {
        case "late" where world.now - pod.createdMilliseconds < 30_000:
            status.containers[0].restartCount = Int(world.now - pod.createdMilliseconds) / 3_000
        case "late", "loop":
            (status.containers[0].state, status.containers[0].ready) = (.waiting(reason: "CrashLoopBackOff"), false)
        case "jobs": status.add([ContainerNotice(container: "main", .failingJobs, "")])
        default: break
        }
        status.add(notices[pod.name].map { [ContainerNotice(container: "main", $0, "")] } ?? [])
        if looping.contains(pod.name) {
            (status.containers[0].state, status.containers[0].ready) = (.waiting(reason: "CrashLoopBackOff"), false)
        }
        var report = PodReport(
            name: pod.name, uid: pod.uid, generation: pod.generation, node: node, status: status, gone: gone)
        if confirmsUpdates { report.confirmedUpdate = pod.pendingUpdate }
        world.apply(.report([report]))
    }
}
