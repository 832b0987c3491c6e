// Passes the records of one output through the `--filter` command, in batches. An answer reaches the output only when
// it is complete. A batch that fails is halved until one record is left. The filter is then tested with another record,
// called a witness. If it accepts the witness, the failing record is set aside in a `.failed` file. Otherwise the
// filter itself is at fault, and the input does not advance.
import EventLoop
import Model
import PatternKit
import Protocol

/// What is known about the `--filter` command's behaviour. All sessions of one adapter share it.
final class FilterHistory {
    /// The last record that the filter accepted.
    var accepted: [UInt8]?
    /// True if the filter does not answer each line promptly with one line, so that each batch needs its own process.
    var isIrregular: Bool = false
}

final class FilterSession {
    struct Record {
        var text: [UInt8]
        var line: UInt64
        var end: InputPosition
    }

    private struct Batch {
        let input: AdapterInput
        let records: [Record]
        /// The ranges of `records` that are not in the output yet. This is a stack: the last element is sent next.
        var pieces: [Range<Int>]
        /// Why the filter last failed; nil if it has not.
        var failure: String?
        /// True if the filter has once exited with 0 before reading all its input. After that, exit code 0 does not
        /// prove success, so the filter must also print a line for every record.
        var needsAllAnswers: Bool = false
        /// How often the filter has failed on the next piece, once that piece is down to a single record.
        var attempts: Int = 0
        /// The witnesses that remain to be tried, once a single failing record has used up its attempts.
        var witnesses: [[UInt8]]?
    }

    let group: AdapterGroup
    private let loop: EventLoop
    private let command: String
    private let isStrict: Bool
    private let grace: TimeSpan
    private let inputs: AdapterInputs
    private let history: FilterHistory
    private let timer: LoopTimer
    private var process: FilterProcess?
    private var batch: Batch?
    /// True if the last batch was given up.
    private(set) var hasFailed: Bool = false
    /// Called when the session has become idle or has ended.
    var onChange: (() -> Void)?

    private static let attemptLimit: Int = 3
    /// After this many consecutive records were set aside, the last accepted record no longer serves as a witness,
    /// because the input's format has probably changed.
    private static let setAsideLimit: Int = 10

    init(
        loop: EventLoop, command: String, isStrict: Bool, grace: TimeSpan, group: AdapterGroup, inputs: AdapterInputs,
        history: FilterHistory
    ) {
        self.loop = loop
        self.command = command
        self.isStrict = isStrict
        self.grace = grace
        self.group = group
        self.inputs = inputs
        self.history = history
        timer = LoopTimer(loop: loop)
        group.hasFilter = true
    }

    var isIdle: Bool { batch == nil && process?.isIdle != false }
    var hasEnded: Bool { batch == nil && process == nil }

    func send(_ records: [Record], of input: AdapterInput) {
        input.unanswered = records.count
        batch = Batch(input: input, records: records, pieces: [records.indices])
        ask()
    }

    /// Lets the process end after its present batch.
    func finish() { process?.closeInput() }

    func close() {
        process?.kill()
        process = nil
        timer.close()
        group.hasFilter = false
    }

    private func ask() {
        guard let batch, let piece = batch.pieces.last else { return }
        if process == nil {
            do throws(CoterieError) {
                process = try FilterProcess(loop: loop, command: command, isStrict: isStrict, grace: grace)
            } catch {
                return giveUp("the filter cannot be started: \(error.message)")
            }
            process?.onOutcome = { [weak self] outcome in self?.handle(outcome) }
        }
        process?.ask(batch.witnesses.map { Array($0.prefix(1)) } ?? batch.records[piece].map(\.text))
        if batch.failure != nil || history.isIrregular { process?.closeInput() }
    }

    private func handle(_ outcome: FilterProcess.Outcome) {
        let answered: Int = process?.answered ?? 0
        if process?.isIrregular == true && !history.isIrregular {
            history.isIrregular = true
            inputs.tell("the filter does not answer each line with one line at once, so it is started for each batch")
        }
        if process?.hasEnded == true { process = nil }
        defer { if batch == nil { onChange?() } }
        guard let batch, let piece = batch.pieces.last else { return handleUnasked(outcome) }
        guard !batch.input.isStale else {
            // The next scan opens the file again, and continues at its checkpoint.
            batch.input.unanswered = 0
            self.batch = nil
            return
        }
        switch outcome {
        case .failed(let why, let quit): failed(why, quit: quit)
        case .answered where batch.needsAllAnswers && answered < (batch.witnesses == nil ? piece.count : 1):
            failed("ended with 0 too early", quit: true)
        case .answered where batch.witnesses != nil: setAside(batch.records[piece.lowerBound], of: batch)
        case .answered(let lines):
            history.accepted = batch.records[piece.upperBound - 1].text
            group.setAsideInRow = 0
            group.stalls.reset()
            advance(appending: lines, isSetAside: false)
        }
    }

    /// Handles an outcome that arrives when no batch is open. A filter that adds records may print more lines after its
    /// answer seemed complete. ``RecordFilter`` writes them in its next turn.
    private func handleUnasked(_ outcome: FilterProcess.Outcome) {
        switch outcome {
        case .failed(let why, _): inputs.tell("the filter for \(group.path) \(why)")
        case .answered(let lines):
            group.lateLines += lines
        }
    }

    private func append(_ lines: [UInt8]) -> CoterieError? {
        do throws(CoterieError) {
            try inputs.writeLateLines(of: group)
            _ = try inputs.openOutput(of: group)
        } catch {
            return error
        }
        return group.output?.append(lines)
    }

    /// Appends the filter's answer for the current piece to the output, saves a checkpoint, and sends the next piece.
    private func advance(appending lines: [UInt8], isSetAside: Bool) {
        if let error = append(lines) { return giveUp(error.message) }
        guard var batch, let piece = batch.pieces.popLast() else { return }
        if isSetAside {
            batch.input.skipped += 1
        } else {
            // A record for which the filter prints no line is dropped on purpose.
            let printed: Int = min(lines.count { $0 == 10 }, piece.count)
            inputs.findings.account.delivered += printed
            inputs.findings.account.filtered += piece.count - printed
        }
        batch.input.unanswered -= piece.count
        inputs.acknowledge(batch.input, to: batch.records[piece.upperBound - 1].end, output: group.output)
        batch.attempts = 0
        batch.witnesses = nil
        guard batch.pieces.isEmpty else {
            self.batch = batch
            return ask()
        }
        self.batch = nil
        batch.input.unanswered = 0
        inputs.acknowledgeAll(batch.input, output: group.output)
    }

    // MARK: - Failures

    private func failed(_ why: String, quit: Bool) {
        guard var batch, let piece = batch.pieces.last else { return }
        let record: Record = batch.records[piece.lowerBound]
        let path: String = batch.input.file.path
        if batch.failure == nil && group.stalls.failures == 0 {
            inputs.tell("\(path): the filter \(why); started again")
        }
        if quit { batch.needsAllAnswers = true }
        if batch.witnesses == nil { batch.failure = why }
        var pause: TimeSpan = .zero
        if piece.count > 1 {
            let middle: Int = piece.lowerBound + piece.count / 2
            batch.pieces.removeLast()
            batch.pieces += [middle..<piece.upperBound, piece.lowerBound..<middle]
        } else if batch.attempts + 1 < FilterSession.attemptLimit {
            batch.attempts += 1
            pause = .milliseconds(50)
        } else {
            batch.witnesses = batch.witnesses.map { Array($0.dropFirst()) } ?? witnesses(after: piece, in: batch)
            guard batch.witnesses?.isEmpty == false else {
                return giveUp(
                    "\(path):\(record.line): the filter fails for every record that was tried "
                        + "(it \(batch.failure ?? why)), so this file does not advance; correct the command or the file"
                )
            }
        }
        self.batch = batch
        timer.start(after: pause) { [weak self] in
            guard let self else { return }
            ask()
            if self.batch == nil { onChange?() }
        }
    }

    /// The records with which to test the filter: the last accepted record, and a sample of the batch's later records.
    private func witnesses(after piece: Range<Int>, in batch: Batch) -> [[UInt8]] {
        let later: ArraySlice<Record> = batch.records[piece.upperBound...]
        let distances: [Int] = Set([later.count - 1, later.count / 2, 0, 1, 3, 15]).sorted(by: >)
        let earlier: [UInt8]? = group.setAsideInRow < FilterSession.setAsideLimit ? history.accepted : nil
        return (earlier.map { [$0] } ?? [])
            + distances.filter { (0..<later.count).contains($0) }.map { later[later.startIndex + $0].text }
    }

    private func setAside(_ record: Record, of batch: Batch) {
        do throws(CoterieError) {
            try FailedRecords.append(record.text + [10], to: group.failedPath)
        } catch {
            return giveUp(error.message)
        }
        inputs.tell(
            error: "\(batch.input.file.path):\(record.line): the filter keeps failing for this record "
                + "(it \(batch.failure ?? "failed")); set aside in \(group.failedPath)")
        group.setAsideInRow += 1
        advance(appending: [], isSetAside: true)
    }

    /// Leaves the rest of the batch in the input, to be tried again at growing intervals.
    private func giveUp(_ problem: String) {
        process?.kill()
        process = nil
        batch?.input.rewind()
        batch = nil
        hasFailed = true
        let delay: TimeSpan = group.stalls.next()
        group.retryAt = inputs.isFinishing ? .distantFuture : loop.now + delay
        inputs.tell(error: problem + (inputs.isFinishing ? "" : "; tried again in \(delay)"))
    }
}
