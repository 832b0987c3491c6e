// Sends the logs of a pod to one target (a log server, or the cluster's log store). Each target has a pipeline of its
// own, which reads the files and keeps its own checkpoints (the file positions up to which the target has the lines).
// So a target that is down does not delay the others. A batch has "arrived" once the sink, which is the connection to
// the target, has confirmed it.
import PatternKit
import EventLoop
import Glibc
import Model
import Protocol

/// A log file that the sidecar found.
struct FoundLog: Equatable {
    /// Name of the container, or of the file for plain text files.
    var container: String
    var path: String
    var identity: FileIdentity
    /// True for the CRI format, false for plain lines.
    var isCRI: Bool
    /// 0 for the file that is being written, and more for rotated ones.
    var age: Int
    /// Whether the file was truncated or rewritten. If log rotation copied the file first, `copy` identifies that copy,
    /// which has taken over the file's checkpoint. See ``FoundFile``.
    var isRewritten: Bool = false
    var copy: FileIdentity?
}

final class LogPipeline {
    /// The files of one container, oldest first.
    private final class Source {
        let container: String
        let isCRI: Bool
        var files: [TailedFile] = []
        var joiner = CRIJoiner()
        var multiline: MultilineJoiner?

        init(container: String, isCRI: Bool, multiline: MultilineJoiner?) {
            self.container = container
            self.isCRI = isCRI
            self.multiline = multiline
        }

        var hasOpenRecords: Bool { !joiner.open.isEmpty || multiline?.isEmpty == false }
    }

    /// A position in a file. The checkpoint moves there when the batch that ends at this position has arrived.
    private struct Position {
        var file: TailedFile
        var generation: Int
        var offset: UInt64
    }

    /// A batch that was sent but has not arrived yet.
    private struct Batch {
        var positions: [Position]
        var records: Int
        /// The path of a file that was truncated without a copy, so that this batch cannot be read again.
        var cutFile: String?
    }

    let target: LogTarget
    private let loop: EventLoop
    private let sink: any LogSink
    private let checkpoints: CheckpointFile
    private let pod: String
    private let spoolLimit: UInt64
    private let multiline: MultilineJoiner?
    private let report: Report
    /// Counts the records that have arrived, and those that were given up before they were read.
    private var account: FlowAccount
    /// The number of records in the batch that is being filled.
    private var encoded: Int = 0
    /// Why a file could not be read at the last scan, or since.
    private var unreadable: String?
    private var sources: [Source] = []
    private var inFlight = FIFO<Batch>()
    /// Log rotation may copy a log and then truncate it. For each such copy that is not open yet, this holds the offset
    /// up to which the original was already sent.
    private var sentOfCopies: [FileIdentity: UInt64] = [:]
    /// The sizes of the open files at the last scan that found them unchanged.
    private var sizes: [FileIdentity: UInt64] = [:]
    private var isFinishing = false
    /// From this time on, a stopping pipeline reads to the end of the files only once more. An application that keeps
    /// writing, as while its sidecar is replaced, would otherwise keep the sidecar from ever finishing.
    private var followUntil: MonotonicTime = .distantFuture
    private var hasStoppedReading: Bool = false
    private var isPumping = false
    private var hasScanned = false
    private var unclaimed: UnclaimedCheckpoints = UnclaimedCheckpoints([])
    private var problems = LastingProblems()

    private static let readBytes = 64 << 10
    /// Longer lines are sent in pieces.
    private static let lineLimit = 1 << 20

    /// Called after ``finish()``, when everything in the files has arrived.
    var onFinished: (() -> Void)?
    /// Called when a batch has arrived.
    var onProgress: (() -> Void)?

    /// True if some lines were dropped, and so will never reach the target.
    var hasLoss: Bool { account.failed > 0 || sink.dropped != nil }
    var flow: FlowAccount {
        var flow: FlowAccount = account
        flow.waiting = (0..<inFlight.count).reduce(0) { $0 + inFlight[$1].records }
        if let dropped = sink.dropped {
            // A sink learns of a refusal before the rest of the batch has arrived.
            let ofArrived: Int = min(dropped.count, flow.delivered)
            flow.delivered -= ofArrived
            flow.waiting = max(0, flow.waiting - (dropped.count - ofArrived))
            flow.fail(dropped.why, count: dropped.count)
        }
        flow.unreadBytes = sources.flatMap(\.files).reduce(0) { $0 + $1.unreadBytes }
        flow.lastError = sink.failure ?? flow.lastError
        flow.blocker = unreadable
        return flow
    }
    var failure: String? { sink.failure.map { "\(target): \($0)" } }
    var isAwaitingAnswer: Bool { sink.isAwaitingAnswer }
    /// While the sidecar is stopping and lines are still outstanding, the checkpoints that show how much of each file
    /// has arrived. Otherwise nil.
    var unfinished: [FileIdentity: Checkpoint]? { onFinished == nil ? nil : checkpoints.checkpoints }

    init(
        loop: EventLoop, target: LogTarget, sink: any LogSink, checkpoints: CheckpointFile, pod: String,
        spoolLimit: UInt64, multiline: MultilineJoiner?, report: @escaping Report
    ) {
        self.loop = loop
        self.target = target
        self.sink = sink
        // The name leaves out the URL's path, which may hold a token.
        let name: String = "\(target)".split(separator: "/", omittingEmptySubsequences: false).prefix(3)
            .joined(separator: "/")
        account = FlowAccount(name, unit: "lines", policy: .lossless)
        self.checkpoints = checkpoints
        self.pod = pod
        self.spoolLimit = spoolLimit
        // Do not join lines for the cluster's log store. It stores single lines, so that it can recognize duplicates
        // when the node sends a failed pod's lines again.
        self.multiline = target.kind == .cluster ? nil : multiline
        self.report = report
        sink.onReady = { [weak self] in self?.pump() }
        sink.onArrived = { [weak self] count in self?.arrived(count) }
        sink.onLost = { [weak self] in self?.lost() }
    }

    /// Returns true if every line has arrived.
    func close() -> Bool {
        let unsent: UInt64 = sources.flatMap(\.files).reduce(0) { $0 + max($1.size, $1.acknowledged) - $1.acknowledged }
        if onFinished != nil && unsent > 0 { report("sidecar: \(unsent) bytes of logs have not reached \(target)") }
        let isComplete: Bool = (onFinished == nil || unsent == 0) && !hasLoss && unreadable == nil
        onFinished = nil
        sink.close()
        sources = []
        return isComplete
    }

    /// Finds the plain text files to read. Each pipeline searches for itself, because its own checkpoints determine
    /// which rotated files still have unsent lines.
    func findFiles(with search: inout FileSearch) -> [FoundLog] {
        let rewritten: [FileIdentity] = sources.filter { !$0.isCRI }.flatMap(\.files).filter { !$0.isUnchanged }
            .map(\.identity)
        return search.filesWithRotated(checkpoints, rewritten: Set(rewritten)).map {
            FoundLog(
                container: $0.name, path: $0.path, identity: $0.identity, isCRI: false, age: $0.isCurrent ? 0 : 1,
                isRewritten: $0.isRewritten, copy: $0.copy)
        }
    }

    /// Updates the list of files after a scan. `found` is sorted by container, with the oldest files first.
    /// `covers` tells whether the options select the log of a name, even if it has no file.
    func reconcile(_ found: [FoundLog], covers: (String) -> Bool = { _ in true }) {
        problems.beginScan()
        unreadable = nil
        let present = Set(found.map(\.identity))
        if !hasScanned {
            let names: Set<String> = Set(found.map(\.container))
            let others: [Checkpoint] = checkpoints.checkpoints.values.filter {
                !present.contains($0.file) && !names.contains($0.name) && !covers($0.name)
            }
            unclaimed = UnclaimedCheckpoints(others)
            reportMissing(found, except: others.map(\.name))
        }
        for file in unclaimed.claim(found.lazy.map { ($0.identity, $0.container) }) { checkpoints.remove(file) }
        hasScanned = true
        for source in sources {
            for file in source.files {
                file.isGone = true
                file.isCurrent = false
            }
        }
        for log in found {
            let source: Source
            if let known = sources.first(where: { $0.container == log.container && $0.isCRI == log.isCRI }) {
                source = known
            } else {
                source = Source(container: log.container, isCRI: log.isCRI, multiline: multiline)
                sources.append(source)
            }
            guard let file = source.files.first(where: { $0.identity == log.identity }) ?? open(log) else { continue }
            file.isGone = false
            file.isCurrent = log.age == 0
            file.path = log.path
            if log.isRewritten && !file.isUnchanged { begunAgain(file, source, copy: log.copy) }
            // Move each file to the end to keep the scan's order: the copy of a truncated file is new in this list, but
            // must be read before that file.
            source.files.removeAll { $0 === file }
            source.files.append(file)
        }
        var sizes: [FileIdentity: UInt64] = [:]
        for source in sources {
            for file in source.files {
                // If a plain file was truncated after the search, do not restart it yet. The next search must first
                // look for a rotated copy of its old content.
                if (source.isCRI || file.isGone) && !file.isUnchanged { begunAgain(file, source, copy: nil) }
                let size: UInt64 = file.size
                sizes[file.identity] = file.isUnchanged ? size : self.sizes[file.identity]
                if let sent = sentOfCopies.removeValue(forKey: file.identity), sent > file.acknowledged {
                    file.rewind(to: min(sent, size), line: 0)
                    // Make the next batch carry this position, so that it is checkpointed once the earlier batches have
                    // arrived.
                    file.reported = file.acknowledged
                }
                // Save a checkpoint even if none of the file has arrived, because the search needs one to recognize the
                // file after its rotation.
                if !source.isCRI { save(file) }
            }
            giveUp(source)
        }
        self.sizes = sizes
        sources.removeAll { $0.files.isEmpty && !$0.hasOpenRecords }
        let held = Set(sources.flatMap { $0.files.map(\.identity) })
        sentOfCopies = sentOfCopies.filter { present.contains($0.key) }
        checkpoints.remove { !present.contains($0) && !held.contains($0) && !unclaimed.contains($0) }
        pump()
    }

    private func open(_ log: FoundLog) -> TailedFile? {
        let checkpoint: Checkpoint? = checkpoints.checkpoints[log.identity]
        if !log.isCRI, log.age == 0, !log.isRewritten, checkpoint?.isOutdated(by: log.path) == true { return nil }
        do throws(CoterieError) {
            return try TailedFile(
                path: log.path, name: log.container, identity: log.identity, checkpoint: checkpoint)
        } catch {
            unreadable = error.message
            if problems.isNew(error.message) { report("sidecar: \(error.message)") }
            return nil
        }
    }

    /// Warns about each log that has checkpoints from the last run but no file that matches them, since lines may have
    /// been lost.
    private func reportMissing(_ found: [FoundLog], except uncovered: [String]) {
        var missing = Set(checkpoints.checkpoints.values.map(\.name)).subtracting(uncovered)
        for name in Set(uncovered).sorted() {
            report("sidecar: no file of \(name) is found with these options; its last lines wait until one is")
        }
        for log in found {
            if let checkpoint = checkpoints.checkpoints[log.identity], checkpoint.describes(log.path) {
                missing.remove(checkpoint.name)
            }
        }
        for name in missing.sorted() {
            report(
                "sidecar: the last file of \(name) was removed, moved or compressed while the sidecar was down; "
                    + "its last lines may not have reached \(target)")
        }
    }

    /// Drops deleted files whose content has arrived. If more than `spoolLimit` bytes of deleted files are waiting, the
    /// oldest of these files are given up.
    private func giveUp(_ source: Source) {
        var held: UInt64 = 0
        for file in source.files.reversed() where file.isGone {
            let size = file.size
            // A file that is sent and only awaits its confirmation is no backlog.
            if max(file.acknowledged, file.reported) >= size { continue }
            held += size - file.acknowledged
            if held > spoolLimit {
                report(
                    "sidecar: \(size - file.acknowledged) bytes of \(file.path) are given up for \(target): over the spool limit"
                )
                account.fail("\(file.path) was deleted, and is over the spool limit", count: unsentLines(of: file))
                file.acknowledged = size
                file.rewind(to: size, line: 0)
            }
        }
        source.files.removeAll { $0.isGone && $0.acknowledged >= $0.size }
    }

    private func unsentLines(of file: TailedFile) -> Int {
        let step: Int = LogPipeline.readBytes
        let lines: Int = stride(from: file.acknowledged, to: file.size, by: step).reduce(0) { count, offset in
            count + file.bytes(at: offset, length: step).count { $0 == 10 }
        }
        return max(lines, 1)
    }

    // MARK: - Reading

    /// Sends batches as long as the sink accepts them.
    func pump() {
        guard !isPumping else { return }
        isPumping = true
        defer { isPumping = false }
        while sink.isReady, !hasStoppedReading {
            var bytes: [UInt8] = []
            encoded = 0
            bytes.reserveCapacity(sink.batchBytes + LogPipeline.readBytes)
            for source in sources where bytes.count < sink.batchBytes { read(source, into: &bytes) }
            let positions = takePositions()
            if bytes.isEmpty {
                // All lines read were empty, so there is nothing to send. The new positions are checkpointed as soon as
                // the earlier batches have arrived.
                if inFlight.isEmpty {
                    for position in positions { acknowledge(position) }
                } else {
                    inFlight[inFlight.count - 1].positions += positions
                }
                break
            }
            inFlight.append(Batch(positions: positions, records: encoded))
            sink.send(bytes)
        }
        checkFinished()
    }

    /// Returns the new position of each file that was read further since the last call. A position never passes the
    /// start of a record that is still incomplete.
    private func takePositions() -> [Position] {
        var positions: [Position] = []
        for source in sources {
            for file in source.files {
                let safe: UInt64 = min(
                    file.bufferOffset, source.joiner.firstOpen(in: file.identity.inode) ?? .max,
                    source.multiline?.firstOpen(in: file.identity.inode) ?? .max)
                guard safe != file.reported else { continue }
                file.reported = safe
                positions.append(Position(file: file, generation: file.generation, offset: safe))
            }
        }
        return positions
    }

    private func read(_ source: Source, into out: inout [UInt8]) {
        for (i, file) in source.files.enumerated() {
            reading: while out.count < sink.batchBytes {
                switch file.read(limit: LogPipeline.readBytes) {
                case .read(let count):
                    // Save the checksum of the first bytes at once. It identifies a copy of the file, even if no line
                    // has reached the target yet.
                    if !source.isCRI && file.readOffset - UInt64(count) < Checkpoint.headBytes { save(file) }
                    file.grown = loop.now
                    if !source.isCRI { skipHole(in: file) }
                    takeLines(file, source, into: &out)
                case .end:
                    // The last line of a file that is no longer written may lack its line feed. After a rename, the
                    // writer may still write to the file for a moment, so wait until it has been quiet for a second.
                    let isOld = (!file.isCurrent && i + 1 < source.files.count) || file.isGone
                    let isOver = isFinishing || (isOld && loop.now - file.grown > .seconds(1))
                    if isOver && !file.buffer.isEmpty {
                        takeLine(0..<file.buffer.count, file, source, into: &out)
                        file.consume(file.buffer.count, lines: 0)
                    }
                    break reading
                case .truncated: break reading
                case .failed(let why):
                    let problem = "sidecar: cannot read \(file.path): \(why)"
                    unreadable = "cannot read \(file.path): \(why)"
                    if problems.isNew(problem) { report(problem) }
                    break reading
                }
            }
        }
        guard out.count < sink.batchBytes else { return }
        for record in source.multiline?.takeComplete(now: loop.now, isFinishing: isFinishing) ?? [] {
            encode(record, at: 0, into: &out)
        }
        if isFinishing {
            let offsets: [UInt64] = source.joiner.open.map(\.offset)
            for (record, offset) in zip(source.joiner.finish(container: source.container), offsets) {
                encode(record, at: offset, into: &out)
            }
        }
    }

    private func begunAgain(_ file: TailedFile, _ source: Source, copy: FileIdentity?) {
        report("sidecar: \(file.path) was cut; reading from its start")
        if let copy {
            sentOfCopies[copy] = file.reported
        } else if !source.isCRI, let size = sizes[file.identity], size > file.readOffset {
            report(
                "sidecar: at least \(size - file.readOffset) bytes of \(file.path) are lost for \(target): "
                    + "no uncompressed copy is beside it")
            // The number of lines is unknown, because they are gone.
            account.fail("\(file.path) was cut before its last \(size - file.readOffset) bytes were read")
        }
        for index in 0..<inFlight.count
        where copy == nil && inFlight[index].positions.contains(where: { $0.file === file }) {
            inFlight[index].cutFile = file.path
        }
        file.restart()
        source.multiline?.forget(file: file.identity.inode)
        source.joiner.clear()
    }

    /// Drops the NUL bytes at the start of a file. They are the hole that remains if a log is truncated while its writer,
    /// lacking `O_APPEND`, keeps its position.
    private func skipHole(in file: TailedFile) {
        let offset: UInt64 = file.bufferOffset
        guard file.buffer.first == 0, offset == 0 || file.bytes(at: offset - 1, length: 1) == [0] else { return }
        file.consume(file.buffer.firstIndex { $0 != 0 } ?? file.buffer.count, lines: 0)
    }

    private func takeLines(_ file: TailedFile, _ source: Source, into out: inout [UInt8]) {
        var start = 0
        let count = file.buffer.count
        while start < count, let end = indexOfLineFeed(file.buffer, from: start) {
            takeLine(start..<end, file, source, into: &out)
            start = end + 1
        }
        if count - start > LogPipeline.lineLimit {
            takeLine(start..<count, file, source, into: &out)
            start = count
        }
        if start > 0 { file.consume(start, lines: 0) }
    }

    private func takeLine(_ line: Range<Int>, _ file: TailedFile, _ source: Source, into out: inout [UInt8]) {
        let lineStart: UInt64 = file.bufferOffset + UInt64(line.lowerBound)
        var offset: UInt64 = lineStart
        var record: LogRecord? = file.buffer.withUnsafeBytes { bytes in
            if source.isCRI, let entry = CRIEntry(bytes, line) {
                defer { offset = source.joiner.lastStart }
                return source.joiner.add(
                    entry, in: bytes, file: file.identity.inode, offset: offset, container: source.container)
            }
            var text = line
            if let last = text.last, bytes[last] == 13 { text = text.lowerBound..<last }
            if source.isCRI && text.isEmpty { return nil }
            return LogRecord(
                time: LogRecord.now(), container: source.container, stream: source.isCRI ? "stdout" : "file",
                message: Array(UnsafeRawBufferPointer(rebasing: bytes[text])))
        }
        if source.multiline != nil, let whole = record {
            // If the line's offset lies beyond the current part, the line began in the previous log file. Use the start
            // of this file then.
            let start: UInt64 = offset <= lineStart ? offset : 0
            record = source.multiline?.add(whole, file: file.identity.inode, offset: start, now: loop.now)
        }
        if let record { encode(record, at: offset, into: &out) }
    }

    private func encode(_ record: LogRecord, at offset: UInt64, into out: inout [UInt8]) {
        encoded += 1
        switch target.kind {
        case .syslog: record.appendSyslog(pod: pod, to: &out)
        case .lines, .http: record.appendJSON(pod: pod, to: &out)
        case .cluster: record.appendEntry(offset: offset, to: &out)
        case .otlp: OTLP.append(record, to: &out)
        }
    }

    // MARK: - Arrival

    private func arrived(_ count: Int) {
        // Thousands of batches may arrive together, so save only the last position in each file.
        var latest: [FileIdentity: Position] = [:]
        for _ in 0..<count {
            guard let batch = inFlight.popFirst() else { break }
            account.delivered += batch.records
            for position in batch.positions { latest[position.file.identity] = position }
        }
        for position in latest.values { acknowledge(position) }
        onProgress?()
        checkFinished()
    }

    private func acknowledge(_ position: Position) {
        guard position.generation == position.file.generation else { return }
        position.file.acknowledged = position.offset
        save(position.file)
    }

    private func save(_ file: TailedFile) {
        if let error = checkpoints.save(file.checkpoint(offset: file.acknowledged, line: 0)) {
            report("sidecar: \(error)")
        }
    }

    /// The connection broke: reads everything again that has not arrived.
    private func lost() {
        for path in Set(inFlight.takeAll().compactMap(\.cutFile)).sorted() {
            report("sidecar: the last lines before \(path) was cut may not have reached \(target)")
            account.fail("\(path) was cut before its last lines were confirmed")
        }
        hasStoppedReading = false
        sentOfCopies = [:]
        for source in sources {
            source.joiner.clear()
            source.multiline?.clear()
            for file in source.files { file.rewind(to: file.acknowledged, line: 0) }
        }
    }

    // MARK: - The end

    /// Sends everything that is left, including unfinished lines. ``onFinished`` is called when all of it has arrived.
    func finish(followingFor span: TimeSpan) {
        isFinishing = true
        followUntil = loop.now + span
        pump()
    }

    private func checkFinished() {
        guard isFinishing, let onFinished else { return }
        let isAll = sources.allSatisfy { source in
            !source.hasOpenRecords
                && source.files.allSatisfy { $0.buffer.isEmpty && $0.readOffset >= $0.size && $0.isUnchanged }
        }
        guard isAll || hasStoppedReading else { return }
        hasStoppedReading = loop.now >= followUntil
        guard inFlight.isEmpty else { return sink.flush() }
        self.onFinished = nil
        onFinished()
    }
}
