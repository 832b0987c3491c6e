// Handles results at the root. The accepted result of each shard is kept until its turn. It then goes to the output, or
// to the merge command, whose own output becomes the job's output. Memory is bounded; the rest is on disk.
//
//     accepted ─▶ kept by shard ── in order ──▶ output ─▶ clients
//                                      └─▶ merge ──▲
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import ScatterCore

final class GatherResults {
    private let loop: EventLoop
    private let options: GatherRootOptions
    private let scratch: String
    private var order: ResultOrder
    private var kept: [Int: ResultBuffer] = [:]
    private var memory = 0
    /// The shard whose result is being passed on, and the position in it.
    private var current: (shard: Int, buffer: ResultBuffer, offset: UInt64)?
    private let output: SegmentedSpool
    /// The output of the merge command.
    private let merged: SpoolFile?
    /// The number of output bytes that clients may receive. The output of a merge counts only after the merge has
    /// succeeded.
    private(set) var available: UInt64 = 0
    private var merge: ChildProcess?
    private var mergeErrors: CommandErrors?
    /// The last part of the standard error of a failed merge.
    private(set) var mergeStandardError = ""
    /// The merge has ended with success, perhaps before it had read everything.
    private var mergeSucceeded = false
    private var mergeDirectory: String?
    private var filesDirectory: String?
    /// The number of shards, once all of them are final.
    private var total: Int?
    private var isDone = false

    /// Puts the job's files into the working directory of the merge.
    var furnish: ((String) throws(CoterieError) -> Void)?
    /// Called when more output is available.
    var onOutput: (() -> Void)?
    /// Called once: with nil when the result is complete, or with the reason why it never will be.
    var onDone: ((String?) -> Void)?

    init(loop: EventLoop, options: GatherRootOptions, scratch: String) throws(CoterieError) {
        self.loop = loop
        self.options = options
        self.scratch = scratch
        order = ResultOrder(ordered: !options.unordered, skipsMissing: options.unordered || options.plan.minSuccess < 1)
        output = SegmentedSpool(in: scratch)
        merged = options.merge == nil ? nil : try SpoolFile(in: scratch)
        if options.mergeFiles {
            let directory = scratch + "/results"
            mkdir(directory, 0o755)
            filesDirectory = directory
        }
    }

    func newBuffer() -> ResultBuffer { ResultBuffer(directory: scratch) }

    func read(at offset: UInt64, limit: Int) throws(CoterieError) -> [UInt8] {
        let limit = Int(min(UInt64(limit), available > offset ? available - offset : 0))
        if let merged { return try merged.read(at: offset, limit: limit) }
        return try output.read(at: offset, limit: limit)
    }

    /// Drops the output before `offset`, because the client has passed it on.
    func forget(before offset: UInt64) { output.forget(before: offset) }

    // MARK: - Results in

    func accept(_ shard: Int, _ buffer: ResultBuffer) throws(CoterieError) {
        if let filesDirectory {
            let digits = String(shard)
            try buffer.write(
                to: filesDirectory + "/" + String(repeating: "0", count: max(0, 6 - digits.count)) + digits)
        }
        if memory + buffer.bytesInMemory > options.resultMemory { try buffer.spill() }
        memory += buffer.bytesInMemory
        kept[shard] = buffer
    }

    /// Marks a shard as final. If the shard has a result, call ``accept(_:_:)`` first.
    func settled(_ shard: Int, hasResult: Bool) {
        order.settled(shard, hasResult: hasResult)
        if !options.mergeFiles { pump() }
    }

    /// Called when all shards are final. A job that has failed or was cancelled has no merge.
    func finish(total: Int, state: GatherState) {
        guard self.total == nil else { return }
        self.total = total
        if options.merge != nil && (state == .failed || state == .cancelled) {
            killMerge()
            return done(nil)
        }
        pump()
    }

    // MARK: - Results out

    private func pump() {
        guard !isDone else { return }
        if mergeSucceeded {
            discardRest()
            if total != nil { mergeDone() }
            return
        }
        do throws(CoterieError) {
            if options.merge != nil, merge == nil, total != nil || current != nil || peek() { try startMerge() }
            while peek(), let (_, buffer, offset) = current {
                if let input = merge?.input, input.isCongested { return }
                let bytes = try buffer.read(at: offset, limit: 256 << 10)
                current?.offset += UInt64(bytes.count)
                if options.merge == nil {
                    try output.append(bytes)
                    available = output.count
                } else {
                    merge?.input?.write(bytes)
                }
                if offset + UInt64(bytes.count) >= buffer.count {
                    memory -= buffer.bytesInMemory
                    current = nil
                }
            }
        } catch {
            return done(error.message)
        }
        if options.merge == nil { onOutput?() }
        guard total != nil else { return }
        if options.merge == nil { done(nil) } else { closeMergeInput() }
    }

    /// Closes the merge's stdin once all queued bytes are written. A pipe cannot be shut down for writing alone.
    private func closeMergeInput() {
        guard let input = merge?.input, !input.isClosed else { return }
        if input.queuedBytes == 0 { return input.close() }
        input.onDrain = { [weak self] in self?.closeMergeInput() }
        input.lowWater = 0
    }

    /// Makes `current` the next result to pass on. False if none is ready.
    private func peek() -> Bool {
        if current != nil { return true }
        guard let shard = order.take(), let buffer = kept.removeValue(forKey: shard) else { return false }
        current = (shard, buffer, 0)
        return true
    }

    // MARK: - The merge

    private func startMerge() throws(CoterieError) {
        guard let command = options.merge, mergeDirectory == nil else { return }
        let directory = try makeScratch(in: options.scratch)
        mergeDirectory = directory
        try furnish?(directory)
        var child = ChildProcess.Options(program: "/bin/sh", arguments: ["-c", command])
        var added = ["COTERIE_JOB": options.gather, "COTERIE_NODE": options.node]
        if let total { added["COTERIE_SHARDS"] = "\(total)" }
        added["COTERIE_RESULTS"] = filesDirectory
        child.environment = gatherEnvironment(home: environmentVariable("HOME") ?? directory, added)
        child.directory = directory
        child.input = .pipe
        child.error = .pipe
        if let merged { child.output = .descriptor(merged.descriptor) }
        child.newSession = true
        child.parentDeathSignal = SIGKILL
        do throws(UVError) {
            let merge = try ChildProcess(loop: loop, options: child) { [weak self] status in self?.mergeEnded(status) }
            self.merge = merge
            mergeErrors = CommandErrors(loop: loop, stream: merge.error)
            // A merge that has read enough may close its stdin early. Its exit code tells whether it succeeded.
            merge.input?.onClose = { _ in }
            merge.input?.onDrain = { [weak self] in self?.pump() }
        } catch {
            throw CoterieError(.failed, "cannot run the merge: \(error)")
        }
    }

    private func mergeEnded(_ status: ChildProcess.ExitStatus) {
        guard !isDone else { return }
        merge?.killGroup(SIGKILL)
        takeMergeErrors()
        guard status == .exited(0) else { return done("the merge ended with \(status)") }
        merged?.adoptSize()
        available = merged?.count ?? 0
        mergeSucceeded = true
        pump()
    }

    private func mergeDone() {
        onOutput?()
        done(nil)
    }

    /// Drops all further results, because the merge succeeded without reading them.
    private func discardRest() {
        current = nil
        kept = [:]
        memory = 0
    }

    private func takeMergeErrors() {
        guard let errors = mergeErrors?.finish() else { return }
        mergeErrors = nil
        mergeStandardError = String(ending: errors, limit: GatherFailure.standardErrorBytes)
    }

    private func killMerge() {
        merge?.input?.close()
        merge?.killGroup(SIGKILL)
        merge = nil
        takeMergeErrors()
    }

    /// Ends the merge because the job's time is over.
    func endMerge(_ why: String) {
        guard !isDone else { return }
        killMerge()
        done(why)
    }

    private func done(_ why: String?) {
        guard !isDone else { return }
        isDone = true
        if why != nil { killMerge() }
        let report = onDone
        onDone = nil
        report?(why)
    }

    func close() {
        isDone = true
        onDone = nil
        onOutput = nil
        killMerge()
        if let mergeDirectory { removeScratch(mergeDirectory) }
        mergeDirectory = nil
    }
}
