// Records the host's files that the attempts of a cached job's leaf use. The ``Observer`` sees them, and the
// ``HostFileLedger`` reads them on another thread, one step after another.
import Client
import EventLoop
import Model
import ScatterCore
import ScatterJobs

final class HostFileWatch {
    struct Record: Sendable {
        var text: String = ""
        var lists: [HostFileList] = []
    }

    private let loop: EventLoop
    private let observer: Observer?
    private let unobserved: HostFileRecord.Unobserved?
    private let ledger: HostFileLedger
    /// The work for the ledger that has not begun.
    private var steps: [@Sendable (HostFileLedger) -> Void] = []
    private var waiting: FIFO<() -> Void> = FIFO()
    private var isBusy: Bool = false
    /// The record of all that was seen up to the last call of ``afterRecording(_:)``.
    private(set) var record: Record = Record()

    static func isNeeded(for job: ScatterJob) -> Bool {
        job.spec.cache && job.rules == .checked && environmentVariable(ContainerSpec.hostFilesVariable) != nil
    }

    /// - Parameters:
    ///   - unobserved: why an earlier process of this leaf has given up observing.
    ///   - onConflict: see ``Observer/onConflict``.
    init(
        for job: ScatterJob, scratch: String, unobserved: HostFileRecord.Unobserved?, loop: EventLoop,
        onConflict: @escaping (HostFileRecord.Unobserved, Int32?) -> Void
    ) {
        self.loop = loop
        observer = unobserved == nil ? Observer(loop: loop) : nil
        observer?.onConflict = onConflict
        self.unobserved = observer == nil ? unobserved ?? .forbidden : nil
        let variables: [String: String] = CommandProcess.inherited.merging(job.spec.environment) { $1 }
        // Without a sandbox, the pod's socket and its `coterie` are beside its logs.
        let pod: String? = environmentVariable("COTERIE_LOGS").flatMap { RawPath($0).parentAndName?.parent.text }
        let named: [String?] = [scratch, pod, variables["TMPDIR"], variables["XDG_CACHE_HOME"]]
        let folders: [String] = named.compactMap { $0 }.filter(\.isAbsolutePath)
        let own: String = environmentVariable(ContainerSpec.ownDirectoryVariable) ?? ""
        let paths = HostPaths(
            scratch: folders + folders.compactMap(realPath), sharesTemporary: !HostPaths.temporaryFolders.contains(own))
        ledger = HostFileLedger(paths: paths, isObserving: observer != nil)
    }

    /// Begins a command's record, and observes the processes that `start` starts.
    /// - Parameter isLasting: whether they may serve later shards.
    func watch<Value>(_ command: HostFileLedger.Command, isLasting: Bool, _ start: () throws(CoterieError) -> Value)
        throws(CoterieError) -> Value
    {
        takeEvents()
        steps.append { $0.begin(command, isLasting: isLasting, isRun: true) }
        guard let observer else { return try start() }
        return try observer.observe(isLasting: isLasting, start)
    }

    /// For a setup whose result comes from the node's cache.
    func assume(_ setup: HostFileLedger.Command) { steps.append { $0.begin(setup, isLasting: true, isRun: false) } }

    private func takeEvents() {
        guard let events = observer?.takeEvents(), !events.isEmpty else { return }
        steps.append { $0.add(events) }
    }

    /// Calls back once ``record`` covers all that has happened so far; perhaps at once. Callbacks keep their order.
    func afterRecording(_ then: @escaping () -> Void) {
        takeEvents()
        waiting.append(then)
        advance()
    }

    /// Whether ``afterRecording(_:)`` would call back at once.
    func isCurrent() -> Bool {
        takeEvents()
        return steps.isEmpty && waiting.isEmpty && !isBusy
    }

    /// All files of the running command so far, as stored lists.
    func lists() async -> [[UInt8]] {
        while isBusy { await withCheckedContinuation { continuation in afterRecording { continuation.resume() } } }
        takeEvents()
        isBusy = true
        let lists: [[UInt8]] = await loop.blocking { [ledger, steps = exchange(&steps, with: [])] in
            for step in steps { step(ledger) }
            return ledger.allFiles().lists
        }
        isBusy = false
        // The record lacks these steps.
        steps.append { _ in }
        advance()
        return lists
    }

    private func advance() {
        guard !isBusy, !waiting.isEmpty else { return }
        isBusy = true
        let count: Int = waiting.count
        loop.blocking { [ledger, unobserved, steps = exchange(&steps, with: [])] () -> Record in
            for step in steps { step(ledger) }
            var (record, lists) = ledger.record()
            record.unobserved = unobserved
            return Record(text: record.text, lists: lists)
        } then: { [self] new in
            record = new
            for _ in 0..<count { waiting.popFirst()?() }
            isBusy = false
            advance()
        }
    }
}

extension ShardTask.Result {
    mutating func note(_ record: HostFileWatch.Record?) {
        guard let record, outcome == .exited(0) else { return }
        (facts.hostFiles, hostLists) = (record.text, record.lists)
    }
}

extension HostFileWatch? {
    /// Like ``HostFileWatch/watch(_:isLasting:_:)``, and without a watch only starts the processes.
    func watch<Value>(
        _ command: @autoclosure () -> HostFileLedger.Command, isLasting: Bool, _ start: () throws(CoterieError) -> Value
    ) throws(CoterieError) -> Value {
        guard let self else { return try start() }
        return try self.watch(command(), isLasting: isLasting, start)
    }
}
