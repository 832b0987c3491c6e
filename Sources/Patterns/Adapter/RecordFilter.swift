// `coterie adapter --filter CMD`: sends each record as a line to one long-lived command, which answers each with a
// line. An empty line drops the record. If the command dies, a new one gets the lines that were not answered.
import PatternKit
import EventLoop
import Model

final class RecordFilter: AdapterEngine {
    /// A line that the command has not answered yet.
    private struct Asked {
        var group: AdapterGroup
        var input: AdapterInput
        var generation: Int
        /// How far the input is processed when this line has been answered.
        var offset: UInt64
        var line: UInt64
        /// Length of the line, with its line feed.
        var bytes: Int
    }

    private let loop: EventLoop
    private let command: String
    private let inputs: AdapterInputs
    private let report: Report
    private var child: ChildCommand?
    private let timer: LoopTimer
    private let stall: LoopTimer
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(10))
    private var generator: SeededGenerator
    private var asked = FIFO<Asked>()
    private var askedBytes = 0
    private var answer: [UInt8] = []
    private var isWaiting = false
    private var stopping: (() -> Void)?
    private var isStopping = false
    private var saidStalled = false
    private var saidUnasked = false

    private static let askedLimit = 256
    private static let askedBytesLimit = 256 << 10
    private static let answerLimit = 16 << 20

    init(
        loop: EventLoop, options: RecordAdapterOptions, command: String, checkpoints: CheckpointFile,
        report: @escaping Report
    ) {
        self.loop = loop
        self.command = command
        self.report = report
        var options = options
        options.reading.checksEncoding = false
        inputs = AdapterInputs(loop: loop, options: options, source: .lines, checkpoints: checkpoints, report: report)
        timer = LoopTimer(loop: loop)
        stall = LoopTimer(loop: loop)
        var system = SystemRandomNumberGenerator()
        generator = SeededGenerator(seed: system.next())
    }

    func reconcile(_ found: [FoundFile]) {
        inputs.reconcile(found)
        pump()
    }

    func isUnchanged(_ file: FoundFile) -> Bool { inputs.isUnchanged(file) }
    func isReading(_ name: String) -> Bool { inputs.isReading(name) }

    // MARK: - Asking

    func pump() {
        guard !isWaiting else { return }
        repeat {
            for group in inputs.groups {
                for input in group.inputs {
                    take(input, group, ending: .open)
                    while hasRoom, let ending = inputs.read(input, in: group, isFinishing: isStopping) {
                        take(input, group, ending: ending)
                        if ending != .open { break }
                    }
                }
            }
        } while hasRoom && inputs.openWaiting()
    }

    private var hasRoom: Bool {
        !isWaiting && asked.count < RecordFilter.askedLimit && askedBytes < RecordFilter.askedBytesLimit
    }

    /// Sends complete lines to the command, as long as there is room.
    private func take(_ input: AdapterInput, _ group: AdapterGroup, ending: AdapterInput.Ending) {
        guard !input.file.buffer.isEmpty, hasRoom else { return }
        var out: [UInt8] = []
        inputs.take(from: input, ending: ending) { record, offset, line in
            out.append(contentsOf: record.raw)
            out.append(10)
            askedBytes += record.raw.count + 1
            input.unanswered += 1
            asked.append(
                Asked(
                    group: group, input: input, generation: input.file.generation, offset: offset, line: line,
                    bytes: record.raw.count + 1))
            return hasRoom
        }
        if input.unanswered == 0 { inputs.acknowledgeAll(input, output: nil) }
        guard !out.isEmpty, start() else { return }
        child?.input?.write(out)
        if !saidStalled { stall.start(after: .seconds(10)) { [weak self] in self?.stalled() } }
    }

    private func start() -> Bool {
        if child != nil { return true }
        do throws(CoterieError) {
            let child = try ChildCommand(loop: loop, words: ["/bin/sh", "-c", command], input: .pipe, output: .pipe) {
                [weak self] code in
                self?.ended(code)
            }
            self.child = child
            child.output?.onBytes = { [weak self] bytes in self?.received(bytes) }
            child.output?.resumeReading()
            return true
        } catch {
            failed("cannot be started: \(error.message)")
            return false
        }
    }

    private func stalled() {
        guard !asked.isEmpty else { return }
        saidStalled = true
        report(
            "adapter: the filter has not answered for 10 s: it must write a line for each line at once (sed -u, stdbuf -oL)"
        )
    }

    // MARK: - Answers

    private func received(_ bytes: UnsafeRawBufferPointer) {
        answer.append(contentsOf: bytes)
        stall.stop()
        var start = 0
        var touched: [AdapterGroup] = []
        var outputs: [ObjectIdentifier: [UInt8]] = [:]
        var last: [ObjectIdentifier: [Asked]] = [:]
        while let end = indexOfLineFeed(answer, from: start) {
            let line = answer[start..<end]
            start = end + 1
            guard let question = asked.popFirst() else {
                if !saidUnasked { report("adapter: the filter writes more lines than it is given; they are dropped") }
                saidUnasked = true
                continue
            }
            askedBytes -= question.bytes
            question.input.unanswered -= 1
            let key = ObjectIdentifier(question.group)
            if !touched.contains(where: { $0 === question.group }) { touched.append(question.group) }
            if !line.isEmpty {
                outputs[key, default: []].append(contentsOf: line)
                outputs[key, default: []].append(10)
            }
            last[key, default: []].removeAll { $0.input === question.input }
            last[key, default: []].append(question)
        }
        answer.removeFirst(start)
        guard answer.count <= RecordFilter.answerLimit else {
            return failed("wrote a line of more than \(RecordFilter.answerLimit) bytes")
        }
        for group in touched {
            let key = ObjectIdentifier(group)
            do throws(CoterieError) {
                _ = try inputs.openOutput(of: group)
                if let bytes = outputs[key], let error = group.output?.append(bytes) { throw error }
            } catch {
                return failed("is stopped: \(error.message)")
            }
            for question in last[key] ?? [] where question.generation == question.input.file.generation {
                inputs.acknowledge(question.input, offset: question.offset, line: question.line, output: group.output)
                if question.input.unanswered == 0 { inputs.acknowledgeAll(question.input, output: group.output) }
            }
        }
        backOff.reset()
        if !asked.isEmpty { stall.start(after: .seconds(10)) { [weak self] in self?.stalled() } }
        pump()
        finishIfDone()
    }

    // MARK: - Ends

    private func ended(_ code: Int32) {
        child = nil
        if isStopping && asked.isEmpty { return finish() }
        failed("ended with \(code)")
    }

    /// Ends the command. A new one starts a little later and gets all lines that were not answered.
    private func failed(_ why: String) {
        child?.kill()
        child?.forget()
        child = nil
        stall.stop()
        answer = []
        asked = FIFO()
        askedBytes = 0
        for group in inputs.groups { for input in group.inputs { input.rewind() } }
        if isStopping { return finish() }
        isWaiting = true
        report("adapter: the filter \(why); started again")
        timer.start(after: backOff.next(using: &generator)) { [weak self] in
            self?.isWaiting = false
            self?.pump()
        }
    }

    func stop(_ done: @escaping () -> Void) {
        isStopping = true
        stopping = done
        pump()
        // Some commands keep back their last answers until their input ends.
        if hasRoom && inputs.isAllRead { child?.input?.shutdown() }
        timer.start(after: .seconds(5)) { [weak self] in self?.finish() }
        finishIfDone()
    }

    private func finishIfDone() {
        guard isStopping, stopping != nil else { return }
        if asked.isEmpty && inputs.isAllRead {
            finish()
        } else if hasRoom && inputs.isAllRead {
            child?.input?.shutdown()
        }
    }

    private func finish() {
        guard let done = stopping else { return }
        stopping = nil
        child?.kill()
        child?.forget()
        child = nil
        timer.close()
        stall.close()
        inputs.reportSuppressed()
        done()
    }
}
