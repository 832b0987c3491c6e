// What a node records about usage in the background: the history, throttled containers, and the sums of scatter jobs.
import EventLoop
import Model
import NodeFiles
import NodePods
import Pods

final class UsageController {
    private static let ledgerBytes: Int = 1 << 20

    let meter: UsageMeter
    var history: UsageHistory = UsageHistory()
    private(set) var jobs: JobUsageLedger
    /// Connections to the nodes that were asked lately.
    let peers: PeerClients
    private let loop: EventLoop
    private let ledgerPath: String
    private var isLedgerSaved: Bool = true
    private var isSaving: Bool = false
    private var throttles: ThrottleWatch = ThrottleWatch()
    private var machine: (cpuSeconds: Double?, time: Double)?
    private var due: MonotonicTime = .zero

    init(loop: EventLoop, directory: DataDirectory, sources: @escaping () -> [UsageSource]) {
        self.loop = loop
        peers = PeerClients(loop: loop, origin: "another node", timeout: .seconds(1))
        meter = UsageMeter(loop: loop, directory: directory.path, sources: sources)
        ledgerPath = directory.jobUsagePath
        jobs = JobUsageLedger(text: textFile(ledgerPath, limit: UsageController.ledgerBytes) ?? "")
    }

    /// Returns true if the next reading for the history is due, and then schedules the following one.
    func takeTurn() -> Bool {
        guard loop.now >= due else { return false }
        due = loop.now + UsageHistory.interval
        return true
    }

    /// Adds the machine's CPU and memory use to the history, and checks for throttling. Reads two files for the
    /// machine, and one for each container with a CPU limit.
    ///
    /// - Parameter note: gets the pod, the container and the text of a throttling notice. An empty text ends the
    /// notice.
    func record(_ sources: [UsageSource], note: @escaping (String, String, String) -> Void) {
        save()
        loop.blocking {
            (UsageMeter.seconds, MachineCounters.read(), sources.flatMap(UsageController.throttling(of:)))
        } then: { [weak self] time, counters, readings in
            guard let self else { return }
            let cpu: Double? = machine.flatMap {
                rate(from: $0.cpuSeconds, to: counters.cpuSeconds, in: time - $0.time)
            }
            machine = (counters.cpuSeconds, time)
            history.add(cpu: cpu, memoryBytes: counters.memoryBytes, at: loop.now)
            for (pod, container, text) in throttles.take(readings, at: time) { note(pod, container, text) }
        }
    }

    private static func throttling(of source: UsageSource) -> [ThrottleWatch.Reading] {
        source.containers.compactMap { container in
            guard container.isRunning, let limit = container.limits.cpuMilli,
                let seconds = source.throttledSeconds(of: container)
            else { return nil }
            return ThrottleWatch.Reading(
                key: source.key, pod: source.name, container: container.name, limitMilli: limit,
                throttledSeconds: seconds)
        }
    }

    func add(_ leaf: JobUsage, toJob key: UInt64) {
        jobs.add(leaf, to: key)
        isLedgerSaved = false
    }

    /// Writes the job totals to disk if they have changed. A failed write, as on a full disk, is repeated at the next
    /// reading.
    private func save() {
        guard !isLedgerSaved, !isSaving else { return }
        isLedgerSaved = true
        isSaving = true
        loop.blocking { [ledgerPath, jobs] in
            replaceFile(ledgerPath, jobs.text)
        } then: { [weak self] isWritten in
            self?.isSaving = false
            if !isWritten { self?.isLedgerSaved = false }
        }
    }

    func stop() {
        peers.close()
        if !isLedgerSaved, !isSaving { _ = replaceFile(ledgerPath, jobs.text) }
    }
}
