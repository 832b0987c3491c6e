// The pods of one simulated host. Drives the real ``PodMachine``, in place of `PodAgent`, and makes no decision itself.
import Model
import NodeCore
import PodCore
import Scheduling

final class SimulatedPods {
    private var machine: PodMachine
    private var pods: [RunKey: SimulatedPod] = [:]
    private var generator: SeededGenerator
    private let clock: () -> MonotonicTime
    /// The pods that the last read showed as given up by the cluster.
    private var givenUp: Set<RunKey> = []
    private var wakeAt: MonotonicTime?
    var onInput: ((NodeInput) -> Void)?
    /// Asks the world to call ``advance(due:)`` at this time of the host's clock.
    var onDeadline: ((MonotonicTime) -> Void)?

    init(_ machine: PodMachine, generator: SeededGenerator, clock: @escaping () -> MonotonicTime) {
        (self.machine, self.generator, self.clock) = (machine, generator, clock)
    }

    /// The pods that have processes.
    var live: [PodRecord] {
        pods.values.filter { $0.isAlive(now: clock()) }.map(\.record).sorted { RunKey($0) < RunKey($1) }
    }

    /// The pods whose containers have started and not ended.
    var running: [RunKey] { pods.compactMap { $1.isRunning && $1.isAlive(now: clock()) ? $0 : nil }.sorted() }

    func isDrained(_ key: RunKey) -> Bool { pods[key]?.isDrained ?? false }

    /// Starts the agent's part. It adopts the pods that have outlived an earlier agent.
    func begin(after earlier: SimulatedPods?) throws {
        for key in (earlier?.live ?? []).map({ RunKey($0) }) {
            guard var pod = earlier?.pods[key] else { continue }
            try pod.resume(now: clock())
            pods[key] = pod
            try input(.adopted(key, pod.lifecycle.observation, [:]))
        }
        try input(.begin)
    }

    func input(_ input: PodInput) throws {
        if case .read(let records?) = input { givenUp = Set(records.filter(\.mayStillRun).map { RunKey($0) }) }
        let effects: [PodEffect] = machine.handle(input, now: clock())
        machine.checkInvariants()
        for effect in effects {
            switch effect {
            case .act(let key, let action): try perform(action, key)
            case .report(_, let report): onInput?(.podReports([report]))
            case .read: onInput?(.localRead(World.podRead))
            case .containersEnded(let holders, let pod): onInput?(.containersEnded(holders, pod: pod))
            }
        }
        schedule()
    }

    /// Lets something happen to the pod's processes.
    func change(_ key: RunKey, _ action: (inout SimulatedPod, MonotonicTime) -> Void) {
        guard let index = pods.index(forKey: key) else { return }
        action(&pods.values[index], clock())
        schedule()
    }

    func exit(_ key: RunKey, isSuccess: Bool) { change(key) { $0.exit(isSuccess: isSuccess, now: $1) } }

    /// Lets everything happen that is due. Call it only while the agent runs.
    func advance(due: MonotonicTime) throws {
        guard due == wakeAt else { return }
        let now: MonotonicTime = clock()
        for key in pods.keys.sorted() {
            guard var pod = pods[key], let next = pod.nextDeadline, next <= now else { continue }
            let hasDrained: Bool = pod.drainedAt.map { $0 <= now } ?? false
            if hasDrained { (pod.drainedAt, pod.isDrained) = (nil, true) }
            pod.advance(now: now)
            pods[key] = pod.lifecycle.isEnded ? nil : pod
            let observation: PodObservation = pod.lifecycle.observation
            try input(pod.lifecycle.isEnded ? .gone(key, observation) : .observed(key, observation))
            if hasDrained { try input(.drained(key)) }
        }
        wakeAt = nil
        try input(.tick)
    }

    private func schedule() {
        let times: [MonotonicTime?] = pods.values.map(\.nextDeadline) + [machine.nextDeadline]
        guard let next = times.compactMap({ $0 }).min(), next < wakeAt ?? .distantFuture else { return }
        wakeAt = next
        onDeadline?(next)
    }

    private func perform(_ action: PodAction, _ key: RunKey) throws {
        let now: MonotonicTime = clock()
        switch action {
        case .prepare(let record, _): try input(.prepared(record, .ready(record.spec, [:])))
        case .start(let record, _, let lease):
            guard pods[key] == nil else { throw Violation("\(key.name) is started twice") }
            if lease != nil { try checkLease(key) }
            pods[key] = SimulatedPod(record, lease: lease, generator: generator.fork(), now: now)
        case .setLease(let end):
            try checkLease(key)
            if pods[key]?.isAlive(now: now) == true { pods[key]?.lease = end }
        case .drain: pods[key]?.drain(now: now)
        // Simulated pods have neither jobs nor connections. Their wait for jobs ends with the grace period.
        case .finishJobs, .setBroken: break
        case .reopen:
            pods[key]?.drainedAt = nil
            pods[key]?.isDrained = false
        case .post(let event):
            if case .change = event, pods[key]?.isDrained == false {
                throw Violation("\(key.name) is changed before it has drained")
            }
            pods[key]?.post(event, now: now)
        case .forget: if pods[key] != nil { throw Violation("\(key.name) is forgotten while it runs") }
        }
    }

    /// The leader counts a pod's last lease from when it gave the pod up, and then gives the pod to another node.
    private func checkLease(_ key: RunKey) throws {
        if givenUp.contains(key) { throw Violation("\(key.name) gets a lease after it was given up") }
    }
}
