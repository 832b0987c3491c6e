// One simulated pod: the real ``PodLifecycle`` with made-up processes, in place of `PodRun` and `coterie-init`.
import Model
import PodCore
import Scheduling

struct SimulatedPod {
    /// A container with this image runs, but makes the readiness probes of its pod fail.
    static let brokenImage: String = "broken"
    private static let killSignal: Int32 = 9

    let record: PodRecord
    private(set) var lifecycle: PodLifecycle
    var lease: MonotonicTime?
    /// When the pod's connections will have finished.
    var drainedAt: MonotonicTime?
    var isDrained: Bool = false
    /// Whether the pod's present process ends only by SIGKILL.
    var isFrozen: Bool = false
    /// Whether the pod has a process that not even SIGKILL ends. Its container cannot end before that process.
    var hasUnkillableProcess: Bool = false
    /// The end of the container's program, while the container outlasts it.
    private var heldExit: PodLifecycle.Event?
    private var generator: SeededGenerator
    private var pending: [(at: MonotonicTime, event: PodLifecycle.Event)] = []
    /// The image of each container's current process.
    private var images: [Int: String] = [:]
    /// Whether the pod's main containers have started.
    private(set) var isRunning: Bool = false

    init(_ record: PodRecord, lease: MonotonicTime?, generator: SeededGenerator, now: MonotonicTime) {
        (self.record, self.lease, self.generator) = (record, lease, generator)
        lifecycle = PodLifecycle(spec: record.spec, backoff: RestartBackoff())
        pending = [(now, .begin)]
    }

    /// Whether the pod has processes. `coterie-init` ends them with the lease, whatever the agent does.
    func isAlive(now: MonotonicTime) -> Bool { !lifecycle.isEnded && now < lease ?? .distantFuture }

    var nextDeadline: MonotonicTime? {
        (pending.map(\.at) + [lease, drainedAt, lifecycle.nextDeadline].compactMap { $0 }).min()
    }

    mutating func post(_ event: PodLifecycle.Event, now: MonotonicTime) { pending.append((now, event)) }

    mutating func drain(now: MonotonicTime) { drainedAt = time(after: 0..<20, now) }

    /// Ends the pod's program.
    mutating func exit(isSuccess: Bool, now: MonotonicTime) {
        let run: Int = lifecycle.containers[0].runs
        post(.exited(0, run: run, code: isSuccess ? 0 : 137, reason: nil), now: now)
        isRunning = false
    }

    mutating func reportUnkillableProcess(now: MonotonicTime) {
        post(.unkillable(0, run: lifecycle.containers[0].runs), now: now)
    }

    mutating func releaseUnkillableProcess(now: MonotonicTime) {
        hasUnkillableProcess = false
        if let exit = heldExit.take() { post(exit, now: now) }
    }

    /// Continues from the checkpoint, as a new agent does. Probes and drains end with the agent that began them.
    mutating func resume(now: MonotonicTime) throws {
        guard
            let resumed = PodLifecycle(
                spec: lifecycle.spec, backoff: RestartBackoff(), epoch: 0, note: lifecycle.note, now: now)
        else { throw Violation("the checkpoint of \(record.name) cannot be read") }
        (lifecycle, drainedAt) = (resumed, nil)
        pending.removeAll {
            switch $0.event {
            case .probed, .change, .recheck, .delayReplacements, .stop: true
            default: false
            }
        }
    }

    /// Lets everything happen that is due.
    mutating func advance(now: MonotonicTime) {
        let due: [PodLifecycle.Event] = pending.filter { $0.at <= now }.map(\.event)
        pending.removeAll { $0.at <= now }
        for event in isAlive(now: now) ? due + [.tick] : [.sandboxLost(message: "its lease has ended")] {
            if case .exited = event, hasUnkillableProcess {
                heldExit = heldExit ?? event
                continue
            }
            for action in lifecycle.handle(event, now: now) { perform(action, now) }
            lifecycle.checkInvariants()
        }
        isRunning = lifecycle.status.phase == .running && heldExit == nil && lifecycle.containers[0].hasProcess
    }

    private mutating func perform(_ action: PodLifecycle.Action, _ now: MonotonicTime) {
        switch action {
        case .start(let container, let run):
            isFrozen = false
            images[container] = lifecycle.containers[container].spec.image
            pending.append((time(after: 5..<60, now), .started(container, run: run)))
            // The pods of a scatter job end when their programs do: see ``SimulatedRoot`` and ``SimulatedLeaf``.
            if case .gather = record.owner { return }
            guard record.spec.restartPolicy == .never else { return }
            pending.append((time(after: 100..<1_500, now), .exited(container, run: run, code: 0, reason: nil)))
        case .signal(let container, let run, let signal):
            guard !isFrozen || signal == SimulatedPod.killSignal else { return }
            pending.append((time(after: 5..<180, now), .exited(container, run: run, code: 128 + signal, reason: nil)))
        case .probe(let container, let run, let kind, _):
            // The result is that of the probe's beginning. Some answers take longer than a whole update.
            let works: Bool = !images.values.contains(SimulatedPod.brokenImage)
            let at: MonotonicTime = time(after: generator.chance(0.2) ? 1_000..<2_500 : 1..<50, now)
            pending.append((at, .probed(container, run: run, kind: kind, success: works, message: "")))
        case .checkListener(let container, let run):
            let at: MonotonicTime = time(after: 1..<5, now)
            pending.append(
                (at, .probed(container, run: run, kind: .startup, success: generator.chance(0.5), message: "")))
        case .tearDown: break
        }
    }

    private mutating func time(after milliseconds: Range<Int64>, _ now: MonotonicTime) -> MonotonicTime {
        now + .milliseconds(milliseconds.lowerBound + Int64(generator.next() % UInt64(milliseconds.count)))
    }
}
