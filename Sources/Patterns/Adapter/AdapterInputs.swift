// The input files of the record adapter (`coterie adapter`). Several inputs can go into one output, for example a log
// file and its rotated predecessors, so inputs are grouped by output. ``RecordConverter`` and ``RecordFilter`` share
// this code.
import PatternKit
import EventLoop
import Glibc
import Model

/// An input file and how far it has been processed.
final class AdapterInput {
    let file: TailedFile
    let source: RecordSource
    let recordLimit: Int
    var reader: RecordReader
    /// Number of lines before `file.acknowledged`.
    var acknowledgedLine: UInt64

    init(file: TailedFile, source: RecordSource, recordLimit: Int) {
        self.file = file
        self.source = source
        self.recordLimit = recordLimit
        acknowledgedLine = file.line
        reader = RecordReader(
            source: source, limit: recordLimit,
            head: file.bufferOffset > 0 ? file.head(Int(min(file.bufferOffset, 65_536))) : [])
    }

    /// Reads again from the last acknowledged offset.
    func rewind() {
        file.rewind(to: file.acknowledged, line: acknowledgedLine)
        reader = RecordReader(
            source: source, limit: recordLimit,
            head: file.acknowledged > 0 ? file.head(Int(min(file.acknowledged, 65_536))) : [])
    }

    /// Reads the file from its start, because its content was replaced.
    func restart() {
        file.restart()
        acknowledgedLine = 0
        reader = RecordReader(source: source, limit: recordLimit)
    }
}

/// An output file and the input files that go into it, oldest first.
final class AdapterGroup {
    let name: String
    let path: String
    var inputs: [AdapterInput] = []
    private(set) var output: AppendedOutput?
    /// The time of the next attempt after a failure.
    var retryAt = MonotonicTime.zero

    init(name: String, directory: String) {
        self.name = name
        path = directory + "/" + name
    }

    /// Opens the output if it is not open, and opens it again if its path now leads to another file or none. True if it
    /// opened a file.
    func open(_ checkpoints: CheckpointFile) throws(CoterieError) -> Bool {
        if let output, output.isInPlace { return false }
        output = nil
        output = try AppendedOutput(path: path) { identity in
            checkpoints.checkpoints.values.lazy.filter { $0.output == identity }.map(\.outputOffset).max()
        }
        return true
    }

    func close() { output = nil }
}

/// All input files, grouped by output.
final class AdapterInputs {
    private let options: RecordAdapterOptions
    private let source: RecordSource
    private let loop: EventLoop
    let checkpoints: CheckpointFile
    private let report: Report
    private(set) var groups: [AdapterGroup] = []
    private var lastReport = MonotonicTime.zero
    private var unreported = 0

    init(
        loop: EventLoop, options: RecordAdapterOptions, source: RecordSource, checkpoints: CheckpointFile,
        report: @escaping Report
    ) {
        self.loop = loop
        self.options = options
        self.source = source
        self.checkpoints = checkpoints
        self.report = report
    }

    /// Updates the inputs after a scan of the watched directories.
    func reconcile(_ found: [FoundInput]) {
        for group in groups {
            for input in group.inputs {
                input.file.isGone = true
                input.file.isCurrent = false
            }
        }
        for item in found {
            let group: AdapterGroup
            if let known = groups.first(where: { $0.name == item.name }) {
                group = known
            } else {
                group = AdapterGroup(name: item.name, directory: options.out)
                groups.append(group)
            }
            if let input = groups.lazy.flatMap(\.inputs).first(where: { $0.file.identity == item.identity }) {
                input.file.isGone = false
                input.file.path = item.path
                input.file.isCurrent = lastComponent(item.path) == input.file.name
                if !input.file.headIsUnchanged() { begunAnew(input) }
            } else if let file = TailedFile(
                path: item.path, name: item.name, identity: item.identity,
                checkpoint: checkpoints.checkpoints[item.identity])
            {
                file.isCurrent = item.isCurrent
                group.inputs.append(AdapterInput(file: file, source: source, recordLimit: options.recordLimit))
            }
        }
        let present = Set(found.map(\.identity))
        for group in groups { group.inputs.removeAll { $0.file.isGone && $0.file.acknowledged >= $0.file.size } }
        groups.removeAll { $0.inputs.isEmpty }
        let held = Set(groups.lazy.flatMap(\.inputs).map(\.file.identity))
        checkpoints.remove { !present.contains($0) && !held.contains($0) }
    }

    func begunAnew(_ input: AdapterInput) {
        report("adapter: \(input.file.path) was cut; reading from its start")
        input.restart()
    }

    /// Reads up to 64 KiB more of a file. Nil if there is nothing to do now. `isLast` is true if nothing will follow
    /// the bytes in the buffer.
    func read(_ input: AdapterInput, in group: AdapterGroup, isFinishing: Bool) -> (didRead: Bool, isLast: Bool)? {
        let file = input.file
        switch file.read(limit: 65_536) {
        case .read:
            file.grown = loop.now
            return (true, false)
        case .end:
            guard !file.buffer.isEmpty else { return nil }
            let quiet = loop.now - file.grown
            // After a rename, the writer may still write to the old file for a moment. So wait until it has been quiet
            // for a second.
            let isOld = file.isGone || (!file.isCurrent && group.inputs.last !== input)
            if isOld && (isFinishing || quiet > .seconds(1)) { return (false, true) }
            // A multi-line record ends where the next one begins. The last record ends when nothing has followed for
            // `settle`, but never in the middle of a line.
            if case .multiline = source, file.buffer.last == 10, isFinishing || quiet >= options.settle {
                return (false, true)
            }
            return nil
        case .truncated:
            begunAnew(input)
            return nil
        case .failed(let why):
            report("adapter: cannot read \(file.path): \(why)")
            return nil
        }
    }

    /// Saves that `input` is processed up to `offset`, and how long the output is at this point.
    func acknowledge(_ input: AdapterInput, offset: UInt64, line: UInt64, output: AppendedOutput?) {
        input.file.acknowledged = offset
        input.acknowledgedLine = line
        var checkpoint = input.file.checkpoint(offset: offset, line: line)
        if let output {
            checkpoint.output = output.identity
            checkpoint.outputOffset = output.length
        }
        if let error = checkpoints.save(checkpoint) { report("adapter: \(error)") }
    }

    /// Reports a bad record, but at most one a second.
    func tell(_ error: RecordError, _ input: AdapterInput, line: UInt64) {
        guard loop.now - lastReport >= .seconds(1) else {
            unreported += 1
            return
        }
        let more = unreported > 0 ? "; \(unreported) more before it" : ""
        report("adapter: \(input.file.path):\(line): passed over: \(error.message)\(more)")
        lastReport = loop.now
        unreported = 0
    }
}

/// Number of line feeds in the first `end` bytes.
func lineFeeds(_ bytes: [UInt8], before end: Int) -> Int {
    var count = 0
    for i in 0..<end where bytes[i] == 10 { count += 1 }
    return count
}
