// `coterie adapter --filter CMD`: sends each record as a line to a command. Each process of the command gets the
// records of only one output, so everything that it prints belongs to that output. The number of processes is limited,
// and an idle process is ended when another output needs one.
import PatternKit
import EventLoop
import Model

final class RecordFilter: AdapterEngine {
    private let loop: EventLoop
    private let command: String
    private let isStrict: Bool
    private let grace: TimeSpan
    private let inputs: AdapterInputs
    private let history: FilterHistory = FilterHistory()
    private var sessions: [FilterSession] = []
    /// Where in the list of groups the next search for work begins, so that busy outputs cannot starve the others.
    private var turn: Int = 0
    private var hasWitness: Bool = false
    private var stopping: ((Bool) -> Void)?
    /// The outputs that are incomplete, because their last batch was given up while the adapter was stopping.
    private var unfinished: Set<String> = []
    private var hasPostponedAtStop: Bool = false

    private static let sessionLimit: Int = 8
    private static let batchBytes: Int = 1 << 20

    init(
        loop: EventLoop, options: RecordAdapterOptions, command: String, checkpoints: CheckpointFile,
        outputs: OutputHistory, findings: AdapterFindings, report: @escaping Report
    ) {
        self.loop = loop
        self.command = command
        isStrict = options.isStrict
        grace = options.grace
        var options = options
        options.reading.checksEncoding = false
        inputs = AdapterInputs(
            loop: loop, options: options, source: .lines, checkpoints: checkpoints, outputs: outputs,
            findings: findings, report: report)
    }

    func reconcile(_ found: [FoundFile]) {
        inputs.reconcile(found)
        pump()
    }

    func isUnchanged(_ file: FoundFile) -> Bool { inputs.isUnchanged(file) }
    func isReading(_ name: String) -> Bool { inputs.isReading(name) }
    var backlog: (waiting: Int, unreadBytes: Int) { inputs.backlog }

    func pump() {
        if !hasWitness && history.accepted != nil {
            // The filter has accepted its first record, so it works. Retry failed outputs now: records that still fail
            // can be blamed on the data and skipped.
            hasWitness = true
            for group in inputs.groups { group.retryAt = .zero }
        }
        for group in inputs.groups where loop.now >= group.retryAt {
            do throws(CoterieError) { try inputs.writeLateLines(of: group) } catch { postpone(group, after: error) }
        }
        var needsRoom: Bool
        repeat {
            removeEndedSessions()
            needsRoom = feed()
        } while sessions.contains(where: \.hasEnded) || (!needsRoom && inputs.openWaiting())
        let open: Set<ObjectIdentifier> = Set(inputs.groups.lazy.map { ObjectIdentifier($0) })
        for session in sessions {
            let isInTheWay: Bool = needsRoom || inputs.hasWaiting || !open.contains(ObjectIdentifier(session.group))
            let isAllRead: Bool = session.group.inputs.allSatisfy { $0.readStamp != nil }
            if isInTheWay || (inputs.isFinishing && (isAllRead || session.isIdle)) { session.finish() }
        }
        if sessions.isEmpty { finish() }
    }

    private func removeEndedSessions() {
        for session in sessions where session.hasEnded {
            session.close()
            guard inputs.isFinishing else { continue }
            if session.hasFailed {
                unfinished.insert(session.group.name)
            } else {
                unfinished.remove(session.group.name)
            }
        }
        sessions.removeAll(where: \.hasEnded)
    }

    /// Sends a batch for each output that is ready. Returns true if an output must wait because of `sessionLimit`.
    private func feed() -> Bool {
        let groups: [AdapterGroup] = inputs.groups
        for index in groups.indices.map({ ($0 + turn) % groups.count }) {
            let group: AdapterGroup = groups[index]
            let known: FilterSession? = sessions.first { $0.group.name == group.name }
            guard loop.now >= group.retryAt, known.map({ $0.isIdle && $0.group === group }) ?? true else { continue }
            guard let (input, records) = nextBatch(of: group) else { continue }
            guard known != nil || sessions.count < RecordFilter.sessionLimit else {
                input.rewind()
                turn = index
                return true
            }
            (known ?? startSession(for: group)).send(records, of: input)
        }
        return false
    }

    private func nextBatch(of group: AdapterGroup) -> (AdapterInput, [FilterSession.Record])? {
        for input in group.inputs {
            var records: [FilterSession.Record] = []
            var bytes: Int = 0
            while bytes < RecordFilter.batchBytes, let ending = inputs.read(input, in: group) {
                for taken in inputs.take(from: input, in: group, ending: ending) {
                    records.append(FilterSession.Record(text: taken.record.raw, line: taken.line, end: taken.end))
                    bytes += taken.record.raw.count + 1
                }
                do throws(CoterieError) {
                    try input.failed.write(to: group.failedPath)
                } catch {
                    input.rewind()
                    postpone(group, after: error)
                    return nil
                }
                if ending != .open { break }
            }
            if !records.isEmpty { return (input, records) }
            if input.position.offset != input.acknowledged.offset { inputs.acknowledgeAll(input, output: nil) }
        }
        return nil
    }

    /// Pauses a group for which a file could not be written.
    private func postpone(_ group: AdapterGroup, after error: CoterieError) {
        group.retryAt = inputs.isFinishing ? .distantFuture : loop.now + .seconds(1)
        hasPostponedAtStop = hasPostponedAtStop || inputs.isFinishing
        inputs.tell(error: error.message + (inputs.isFinishing ? "" : "; tried again"))
    }

    private func startSession(for group: AdapterGroup) -> FilterSession {
        let session = FilterSession(
            loop: loop, command: command, isStrict: isStrict, grace: grace, group: group, inputs: inputs,
            history: history)
        session.onChange = { [weak self] in self?.pump() }
        sessions.append(session)
        return session
    }

    func stop(after found: [FoundFile], _ done: @escaping (Bool) -> Void) {
        inputs.isFinishing = true
        stopping = done
        for group in inputs.groups { group.retryAt = .zero }
        reconcile(found)
    }

    func cancel() {
        for session in sessions {
            inputs.tell("\(session.group.path) is not complete: the adapter was stopped twice")
            unfinished.insert(session.group.name)
            session.close()
        }
        sessions = []
        finish()
    }

    private func finish() {
        guard let done = stopping.take() else { return }
        inputs.reportSuppressed()
        let hasLateLines: Bool = inputs.groups.contains { !$0.lateLines.isEmpty }
        done(unfinished.isEmpty && !hasPostponedAtStop && !hasLateLines && !inputs.hasUnreadable)
    }
}
