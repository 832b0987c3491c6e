// `coterie adapter --from F --to F`: converts records from one format to another, in batches. Each batch is one write
// to the output, followed by a checkpoint.
import PatternKit
import EventLoop
import Model
import Protocol

final class RecordConverter: AdapterEngine {
    /// What became of a record of the input, in which `--records` may find several.
    private typealias Outcome = (written: Int, rejections: [String])

    private let loop: EventLoop
    private let to: RecordForm
    private let series: SeriesOptions
    private let shape: RecordShape
    private let delimiter: UInt8?
    private let wanted: [String]
    private let inputs: AdapterInputs
    private let again: LoopTimer
    /// True if an output could not be written at the stop.
    private var hasFailed: Bool = false

    /// How many bytes are read in one turn of the event loop, so that other work gets its turn.
    private static let turnBytes = 2 << 20

    init(
        loop: EventLoop, options: RecordAdapterOptions, from: RecordSource, to: RecordForm, checkpoints: CheckpointFile,
        outputs: OutputHistory, findings: AdapterFindings, report: @escaping Report
    ) {
        self.loop = loop
        self.to = to
        series = options.series
        shape = options.shape
        delimiter = options.outDelimiter
        wanted = options.wantedFields
        inputs = AdapterInputs(
            loop: loop, options: options, source: from, checkpoints: checkpoints, outputs: outputs,
            findings: findings, report: report)
        again = LoopTimer(loop: loop)
    }

    func reconcile(_ found: [FoundFile]) {
        inputs.reconcile(found)
        pump()
    }

    func isUnchanged(_ file: FoundFile) -> Bool { inputs.isUnchanged(file) }
    func isReading(_ name: String) -> Bool { inputs.isReading(name) }
    var backlog: (waiting: Int, unreadBytes: Int) { inputs.backlog }

    func stop(after found: [FoundFile], _ done: @escaping (Bool) -> Void) {
        inputs.isFinishing = true
        for group in inputs.groups { group.retryAt = .zero }
        inputs.reconcile(found)
        while work() {}
        do throws(CoterieError) {
            try inputs.setAsideUnfinished()
        } catch {
            hasFailed = true
            inputs.tell(error: error.message)
        }
        inputs.reportSuppressed()
        again.close()
        done(!hasFailed && !inputs.hasUnreadable)
    }

    /// There is nothing to cancel, because ``stop(after:_:)`` finishes all work before it returns.
    func cancel() {}

    func pump() { work() }

    /// Converts a batch of each input. True if there is more to do at once.
    @discardableResult
    private func work() -> Bool {
        var left = RecordConverter.turnBytes
        for group in inputs.groups where loop.now >= group.retryAt {
            inputs: for input in group.inputs {
                while left > 0, let ending = inputs.read(input, in: group) ?? emptied(input) {
                    if ending == .open { left -= max(input.file.buffer.count, 1) }
                    do throws(CoterieError) {
                        try convert(input, group, ending: ending)
                    } catch {
                        hasFailed = inputs.isFinishing
                        inputs.tell(error: error.message + (hasFailed ? "" : "; tried again"))
                        group.retryAt = loop.now + .seconds(1)
                        group.output = nil
                        group.writer = nil
                        input.rewind()
                        // Do not go on with the group's newer inputs: records must keep their order.
                        break inputs
                    }
                    if ending != .open { break }
                }
            }
        }
        guard inputs.openWaiting() || left <= 0 else { return false }
        if !inputs.isFinishing { again.start(after: .zero) { [weak self] in self?.pump() } }
        return true
    }

    /// Treats an empty file that replaces an earlier input as settled. It has no record to read, but must still be
    /// converted, so that the old input's Prometheus series are removed.
    private func emptied(_ input: AdapterInput) -> AdapterInput.Ending? {
        input.isReplacement && RecordWriter.replaces(to) && input.file.size == 0 && !inputs.hasWriter(input.file)
            ? .settled : nil
    }

    private func convert(_ input: AdapterInput, _ group: AdapterGroup, ending: AdapterInput.Ending) throws(CoterieError)
    {
        let replaces = RecordWriter.replaces(to)
        if replaces {
            if group.writer == nil || input.isReplacement {
                let earlier: [UInt8] = try inputs.earlierSeries(of: group)
                let existing: [UInt8] = input.isReplacement ? [] : earlier
                group.writer = RecordWriter(form: to, existing: existing, options: series, wanted: wanted)
            }
        } else if try inputs.openOutput(of: group) || group.writer == nil {
            group.writer = RecordWriter(
                form: to, existing: to == .csv ? group.output?.head ?? [] : [], delimiter: delimiter, wanted: wanted)
        }
        guard var writer = group.writer.take() else { return }
        let taken: [TakenRecord] = inputs.take(from: input, in: group, ending: ending)
        let hasRecords: Bool = !taken.isEmpty
        var out: [UInt8] = []
        var outcomes: [Outcome] = encode(taken, with: &writer, to: &out)
        if writer.needsWiderHeader {
            if group.output?.length != 0 { try inputs.beginOutput(of: group, for: input, added: writer.omitted) }
            out = []
            writer.beginAgain(to: &out)
            outcomes = encode(taken, with: &writer, to: &out)
        }
        var rejected: Int = 0
        for (record, outcome) in zip(taken, outcomes) {
            if !outcome.rejections.isEmpty { inputs.reject(record, of: input, in: group, reasons: outcome.rejections) }
            rejected += outcome.rejections.count
            if outcome.written > 0 { input.converted = (record.end, record.skippedBefore + rejected) }
        }
        try input.failed.write(to: group.failedPath)
        for note in writer.notes.take() { inputs.tell("\(group.path): \(note)") }
        if hasRecords {
            inputs.findings.set(fault: writer.missingFields.map { "\(input.file.path): \($0)" }, of: group.name)
        }
        if replaces {
            if hasRecords || input.isReplacement { try ReplacedOutput.write(group.path, writer.whole) }
        } else if !out.isEmpty, let error = group.output?.append(out) {
            throw error
        }
        inputs.findings.account.delivered += outcomes.reduce(0) { $0 + $1.written }
        group.writer = writer
        input.isReplacement = false
        inputs.acknowledgeAll(input, output: group.output)
    }

    private func encode(_ taken: [TakenRecord], with writer: inout RecordWriter, to out: inout [UInt8]) -> [Outcome] {
        taken.map {
            let before: Int = writer.count
            var rejections: [String] = []
            shape.apply(to: $0.record, writer: &writer, out: &out) { rejections.append($0) }
            return (writer.count - before, rejections)
        }
    }
}
