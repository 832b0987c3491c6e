// Cuts a job's input into shards, stores it in segments, and commits them in order. A segment is one blob with a part
// of the input and the list of the shards that end in that part. To *seal* a segment is to end it and start its upload.
// Several segments are uploaded concurrently.
import EventLoop
import JobFiles
import Model
import Protocol
import ScatterCore
import ScatterJobs
import Wire

public final class JobFeeder {
    static let headerLimit: Int = Limit.headerBytes.maximum
    /// The first segment waits this long for the end of the input, so that the leaves of a small job know the number of shards.
    static let firstDelay = TimeSpan.milliseconds(100)
    /// While input arrives in bulk, a partial segment waits this long to fill up. Full segments do not depend on
    /// timing, so a later upload of the same input can reuse them.
    private static let bulkDelay = TimeSpan.milliseconds(400)
    /// Consecutive segments of one shard are stored on the same nodes, until they total this many bytes.
    private static let stripeBytes = 16 << 20

    /// An upper bound for what a shard with a held result adds to a segment.
    private static let heldShardBytes: Int = 48
    static let tooManyShards: CoterieError = CoterieError(
        .tooLarge, "the input has more than \(ScatterGatherSpec.shardLimit) shards", hint: "make them larger")

    let handle: JobHandle
    private let format: RecordFormat
    private let client: JobClient
    let files: [Blob]
    /// The shards whose cached results the job has already, with their keys. Set before the first write.
    var heldKeys: [Int: CacheKey] = [:]
    /// The input's header, if the caller has cut the input beforehand.
    private var givenHeader: [UInt8]?
    /// Set if the feeder runs in the job's root, which passes on another job's output as input. Each feed command
    /// starts as a copy of this value. Nil in a client.
    private let fromRoot: ScatterJobCommand.Feed?
    /// Whether the client sends only the job's files, because another job's output provides the input.
    private let sendsOnlyFiles: Bool
    /// Compares the input with the segments that the job already has; nil if no other feeder can have fed this job.
    private var replay: InputReplay?
    private var sharder: Sharder
    private var cutter: PieceCutter
    private var stripe = (number: 1, firstByte: 0)
    /// Whether the last segment was large, which means that input is arriving in bulk.
    private var isFlowing = false
    /// The beginning of the input, for its header and byte order mark.
    private var head: [UInt8] = []
    private var bytes: [UInt8] = []
    private var shards: [ShardRange] = []
    /// The byte and shard positions up to which the input has been packed into segments.
    private var sealed = InputSegment()
    private var sealedCount = 0
    private var lastByte: UInt8 = 0
    private var storing = FIFO<(number: Int, segment: InputSegment, blob: LoopFuture<Blob>)>()
    private var isCommitting = false
    private var isFinished = false
    private let progressed = LoopCondition()
    private let timer: LoopTimer
    private var committer: LoopFuture<Void>?
    private var failure: CoterieError?

    /// - Parameter isReplay: if true, the input is compared with what an earlier upload has already committed, and only
    ///   the rest is stored. Input that differs is refused with `conflict`.
    /// - Parameter fromRoot: the epoch of the root that feeds the job, and the shard size if the root has chosen it.
    /// - Parameter client: whose names of options the warnings use. A root does not know who has submitted its job.
    /// - Parameter isChecked: whether the job has ``JobChecks/checked``, if the handle has not read its record yet.
    public init(
        _ handle: JobHandle, format: RecordFormat = .lines, files: [Blob] = [], isReplay: Bool = false,
        fromRoot: ScatterJobCommand.Feed? = nil, client: JobClient = .commandLine, isChecked: Bool? = nil
    ) {
        sendsOnlyFiles = handle.job.chain.input != nil && fromRoot == nil
        (self.handle, self.format, self.files) = (handle, sendsOnlyFiles ? .lines : format, files)
        (self.fromRoot, self.client) = (fromRoot, client)
        replay = isReplay && !sendsOnlyFiles ? InputReplay() : nil
        let shardBytes: UInt64 = fromRoot?.shardBytes ?? 0
        sharder = Sharder(
            shardBytes > 0 ? .bytes(shardBytes) : handle.job.spec.sharder, format: self.format,
            isChecked: isChecked ?? (handle.job.rules == .checked))
        cutter = PieceCutter(handle.job.spec.shardsAreFiles ? .fileShard : .plain)
        timer = LoopTimer(loop: handle.loop)
        committer = LoopFuture(on: handle.loop) { () throws(CoterieError) in
            defer {
                self.timer.close()
                self.progressed.signal()
            }
            do throws(CoterieError) { try await self.commit() } catch {
                self.failure = error
                throw error
            }
        }
    }

    /// Warnings about the input that do not come from the sharder, such as those about a sample sheet.
    package var notes: [String] = []
    /// Collects the rows of shards that are files. Set it before the first write, if the cluster can store rows.
    package var rows: RowList?
    /// Says which nodes store the data to which a range of shards refers.
    package var homes: (Range<Int>) -> [ShardHome] = { _ in [] }
    public var warnings: [String] { sharder.warnings.map(text) + notes }
    /// Whether the input was refused before any shard could run.
    package private(set) var isRefusedAtStart: Bool = false
    private var hasRoom: Bool { storing.count < handle.uploadsInFlight }
    /// Whether the feeder's own sharder finds the shards. Otherwise the caller ends each with ``cut()``.
    private var cutsRecords: Bool { !handle.job.spec.shardsAreFiles && heldKeys.isEmpty }
    private var position: Int { sealed.endByte + bytes.count }

    /// Adds input. Waits while too many segments are being uploaded.
    public func write(_ input: [UInt8]) async throws(CoterieError) {
        guard !sendsOnlyFiles || input.isEmpty else {
            throw CoterieError(
                .badInput, "gather \(handle.id) takes its input from another job", hint: "send an empty body")
        }
        if position == 0, heldKeys.isEmpty {
            try refusing { () throws(CoterieError) in try format.check(beginning: input, for: client) }
        }
        if head.count < (format.headerLines > 0 ? JobFeeder.headerLimit : 3) {
            head += input.prefix(JobFeeder.headerLimit)
        }
        rows?.take(input)
        var rest: ArraySlice<UInt8> = input[...]
        while !rest.isEmpty {
            let start: Int = position
            let part: ArraySlice<UInt8> = rest.prefix(cutter.take(rest))
            rest = rest.dropFirst(part.count)
            bytes += part
            if cutsRecords {
                part.withUnsafeBytes { sharder.feed($0) { add($0, part, at: start) } }
            }
            lastByte = part.last ?? lastByte
            try refuseDoubts()
            if cutter.isAtBoundary { try await sealIfFull() }
        }
        try sealSoon()
    }

    /// Call this before the first bytes of input that comes from a file.
    public func note(fileName: String) { sharder.note(fileName: fileName) }

    /// Changes the size of the shards that are cut from now on.
    package func resizeShards(to bytes: Int) { sharder.resize(to: UInt64(bytes)) }

    private func refuseDoubts() throws(CoterieError) {
        guard handle.job.spec.strict, let doubt = sharder.doubt else { return }
        try refusing { () throws(CoterieError) in throw CoterieError(.badInput, text(of: doubt)) }
    }

    private func refusing(_ check: () throws(CoterieError) -> Void) throws(CoterieError) {
        do { try check() } catch {
            timer.stop()
            isRefusedAtStart = sealed.endShard == 0
            throw error
        }
    }

    private func text(of warning: InputWarning) -> String { warning.text(for: client, in: handle.job.spec) }

    /// The rest of the present shard is a tar archive. For jobs whose shards are files.
    package func beginArchive() { cutter.begin(.archive) }

    package func write(from source: InputSource) async throws(CoterieError) {
        while case let input = try await handle.loop.blocking({
            Result { () throws(CoterieError) in try source.read(limit: 1 << 20) }
        }).get(),
            !input.isEmpty
        {
            try await write(input)
        }
    }

    /// Makes a shard of what was written since the last call. For jobs whose shards are files, or that hold results.
    public func cut() async throws(CoterieError) {
        cutter.begin(handle.job.spec.shardsAreFiles ? .fileShard : .plain)
        rows?.endShard()
        shards.append(ShardRange(shards.last?.end ?? UInt64(sealed.cutByte), UInt64(position)))
        try await sealIfFull()
        try sealSoon()
    }

    /// Returns when all input is committed.
    public func finish() async throws(CoterieError) {
        cutter.begin(.plain)
        try await sealIfFull()
        if Sharder.readsInput(handle.job.spec.sharder), cutsRecords, !sendsOnlyFiles {
            sharder.finish { add($0, [], at: position) }
            try refuseDoubts()
            // A header without records still goes to a leaf, as it would without Coterie.
            if sharder.shardCount == 0, let header = sharder.header, header.count > 0 {
                shards = [ShardRange(header.end, header.end)]
            }
        }
        // The cluster checks a feed command's position only if the command has segments. A replay therefore ends with
        // an empty segment, so that the cluster checks that both uploads have the same length.
        if replay != nil, sealedCount > 0, bytes.isEmpty, shards.isEmpty { try await sealComparing() }
        while !bytes.isEmpty || !shards.isEmpty { try await sealWhenThereIsRoom() }
        try replay?.check(handle.job, isComplete: true)
        if fromRoot == nil {
            var forLaterStages = JobNotes()
            forLaterStages.warnings = warnings.map {
                // The text may quote the input, which the job's public document must not.
                StageWarning("its input or files caused a warning", labelled: $0)
            }
            try await handle.record(forLaterStages)
        }
        try await rows?.store(in: handle, inputBytes: position)
        isFinished = true
        progressed.signal()
        try await committer?.value()
        guard fromRoot == nil, !handle.job.chain.sources.isEmpty else { return }
        notes += (try? await handle.outline().sourceWarnings()) ?? []
    }

    private func add(_ range: ShardRange, _ input: ArraySlice<UInt8>, at start: Int) {
        var range = range
        if handle.job.spec.sharder == .arguments, format.records != .nulTerminated {
            if range.start == 0, range.count >= 3, head.starts(with: ByteOrderMark.bytes) { range.start = 3 }
            let last = Int(range.end) - 1 - start
            if range.count > 0, (last >= 0 ? input[input.startIndex + last] : lastByte) == 13 { range.end -= 1 }
        }
        shards.append(range)
    }

    /// Seals the segment if it is full. Called only at the boundaries that ``PieceCutter`` finds, so that a full
    /// segment does not depend on how its bytes arrived.
    private func sealIfFull() async throws(CoterieError) {
        let keyBytes: Int = heldKeys.isEmpty ? 0 : JobFeeder.heldShardBytes
        while bytes.count + shards.count * keyBytes >= Blob.usualBytes || shards.count >= InputBlob.shardLimit {
            try await sealWhenThereIsRoom()
        }
    }

    /// Schedules the sealing of a segment that is not full, so that complete shards do not wait for slow input.
    private func sealSoon() throws(CoterieError) {
        if let failure { throw failure }
        guard !shards.isEmpty, !timer.isActive, replay == nil else { return }
        let since: MonotonicTime = handle.loop.now
        sealLate(after: sealedCount == 0 ? JobFeeder.firstDelay : segmentDelay(after: sealedCount), since: since)
    }

    private func sealLate(after delay: TimeSpan, since: MonotonicTime) {
        timer.start(after: delay) { [weak self] in
            guard let self, !shards.isEmpty, sealed.endShard + shards.count <= ScatterGatherSpec.shardLimit else {
                return
            }
            let (now, isBulk): (MonotonicTime, Bool) = (
                handle.loop.now, isFlowing || bytes.count >= OutgoingBlob.offeredBytes
            )
            guard hasRoom, !isBulk || now - since >= JobFeeder.bulkDelay else {
                return sealLate(after: .milliseconds(10), since: since)
            }
            upload(seal(upTo: isBulk && cutter.boundary > sealed.endByte ? cutter.boundary : position))
            if !shards.isEmpty { sealLate(after: .milliseconds(10), since: now) }
        }
    }

    private func sealWhenThereIsRoom() async throws(CoterieError) {
        guard sealed.endShard + shards.count <= ScatterGatherSpec.shardLimit else { throw JobFeeder.tooManyShards }
        while !hasRoom, failure == nil { await progressed.wait() }
        if let failure { throw failure }
        if !bytes.isEmpty || !shards.isEmpty { try await sealComparing() }
    }

    /// Seals all input so far. In a replay, a segment that the job has already is only compared.
    private func sealComparing() async throws(CoterieError) {
        let segment: OutgoingBlob = seal(upTo: position)
        guard try replay?.addSegment(to: handle.job) == false else { return upload(segment) }
        let digest: ContentDigest = try await segment.name(on: handle.loop).digest
        try replay?.note(digest, ofSegment: sealedCount - 1, in: handle.job)
    }

    private func seal(upTo end: Int) -> OutgoingBlob {
        timer.stop()
        let size: Int = end - sealed.endByte
        let cut = Array(shards.prefix(InputBlob.shardLimit).prefix { $0.end <= end })
        let blob: [UInt8] = encodeSegment(of: size, with: cut)
        let offset: Int = InputBlob.offset(firstByte: sealed.endByte, firstShard: sealed.endShard, count: size)
        let outgoing = OutgoingBlob(
            bytes: blob, pieces: cutter.takePieces(in: sealed.endByte..<end, at: offset), stripe: stripe.number)
        if !cut.isEmpty || end - stripe.firstByte >= JobFeeder.stripeBytes { stripe = (stripe.number + 1, end) }
        isFlowing = size >= ContentPiece.largestBytes
        bytes.removeFirst(size)
        shards.removeFirst(cut.count)
        sealed.homes = homes(sealed.endShard..<sealed.endShard + cut.count)
        (sealed.endByte, sealed.endShard) = (end, sealed.endShard + cut.count)
        sealed.cutByte = cut.last.map { Int($0.end) } ?? sealed.cutByte
        sealedCount += 1
        return outgoing
    }

    private func encodeSegment(of size: Int, with cut: [ShardRange]) -> [UInt8] {
        var blob = InputBlob(
            firstByte: sealed.endByte, firstShard: sealed.endShard, bytes: bytes.prefix(size), shards: cut)
        for shard in sealed.endShard..<sealed.endShard + (heldKeys.isEmpty ? 0 : cut.count) {
            blob.heldKeys[shard] = heldKeys[shard]
        }
        return blob.encoded
    }

    /// Starts to store the segment that was sealed last.
    private func upload(_ outgoing: OutgoingBlob) {
        let number: Int = sealedCount - 1
        let stored = LoopFuture(on: handle.loop) { [self] () throws(CoterieError) -> Blob in
            try await handle.store(outgoing) { () throws(CoterieError) in try await awaitTurn(of: number) }
        }
        storing.append((number, sealed, stored))
        progressed.signal()
    }

    /// While storage is short, waits until all earlier segments are committed. Otherwise a later segment could take the
    /// space that an earlier one needs. Segments are committed in order, so neither could then be committed, processed
    /// and freed.
    private func awaitTurn(of number: Int) async throws(CoterieError) {
        while let refused = handle.refusedAt, handle.loop.now - refused < JobHandle.quietWait,
            isCommitting || storing.first?.number ?? number < number
        {
            if let failure { throw failure }
            try handle.checkOpen()
            await progressed.wait(atMost: .seconds(1), on: handle.loop)
        }
    }

    private func commit() async throws(CoterieError) {
        var isOpen: Bool = false
        while true {
            while storing.isEmpty, !isFinished {
                try handle.checkOpen()
                await progressed.wait(atMost: .seconds(1), on: handle.loop)
            }
            var feed: ScatterJobCommand.Feed = fromRoot ?? .absent
            if !isOpen { (feed.opens, feed.files, feed.header, isOpen) = (true, files, try await storeHeader(), true) }
            feed.position = storing.first?.number ?? sealedCount
            while var next = storing.first, next.number == feed.position + feed.segments.count,
                feed.segments.isEmpty || next.blob.isReady
            {
                next.segment.blob = try await next.blob.value()
                try replay?.note(next.segment.blob.digest, ofSegment: next.number, in: handle.job)
                feed.segments.append(next.segment)
                storing.popFirst()
            }
            feed.isLast = isFinished && storing.isEmpty
            if feed.isLast { feed.rows = rows?.blobs ?? [] }
            if feed.isLast, fromRoot != nil { feed.warnings = warnings }
            isCommitting = true
            progressed.signal()
            if replay == nil { try await handle.send(.feed(feed)) } else { try await sendComparing(feed) }
            isCommitting = false
            progressed.signal()
            if feed.isLast { return }
        }
    }

    /// Sends a feed command during a replay. Another upload may meanwhile have committed some of these segments, or
    /// different ones, so the command is compared with the record and trimmed.
    private func sendComparing(_ whole: ScatterJobCommand.Feed) async throws(CoterieError) {
        var feed: ScatterJobCommand.Feed = whole
        while true {
            var refusal: CoterieError?
            do {
                if try await handle.send(.feed(feed)) == .done, !feed.isLast, !feed.opens { return }
            } catch {
                guard error.code == .badInput else { throw error }
                refusal = error
            }
            try await handle.refresh()
            try replay?.check(handle.job, isComplete: isFinished)
            if handle.job.isOpen { try InputReplay.check(header: try header(), of: handle.job) }
            let known: Int = min(handle.job.input.count - feed.position, feed.segments.count)
            if known == feed.segments.count, !feed.isLast || handle.job.inputEnded { return }
            guard known > 0 else {
                throw refusal ?? CoterieError(.conflict, "gather \(handle.id) takes no more input")
            }
            feed.segments.removeFirst(known)
            feed.position += known
        }
    }

    private func header() throws(CoterieError) -> [UInt8] {
        if let givenHeader { return givenHeader }
        return try JobFeeder.header(of: sharder, format: format, in: head)
    }

    /// - Parameter head: the beginning of the input.
    static func header(of sharder: Sharder, format: RecordFormat, in head: [UInt8]) throws(CoterieError) -> [UInt8] {
        guard format.headerLines > 0 else { return [] }
        guard let header = sharder.header, header.end <= min(head.count, JobFeeder.headerLimit) else {
            throw CoterieError(
                .tooLarge, "the input's header is longer than \(JobFeeder.headerLimit >> 20) MiB",
                hint: "check its line endings")
        }
        return Array(head[Int(header.start)..<Int(header.end)])
    }

    func store(givenHeader header: [UInt8]) async throws(CoterieError) -> [Blob] {
        givenHeader = header
        return try await storeHeader()
    }

    private func storeHeader() async throws(CoterieError) -> [Blob] {
        guard !sendsOnlyFiles else { return [] }
        let header: [UInt8] = try header()
        guard !handle.job.isOpen else {
            try InputReplay.check(header: header, of: handle.job)
            return []
        }
        return header.isEmpty ? [] : [try await handle.store(header, as: .input)]
    }
}

extension JobHandle {
    /// Sends empty feed commands as a heartbeat until the job has all its input, so that the cluster knows that this
    /// client is alive.
    public func keepFeeding() {
        loop.spawn { [self] in
            do throws(CoterieError) {
                repeat {
                    await loop.sleep(ScatterJobMachine.clientTimeout / 6)
                } while try await send(.feed(.absent)) == .done
            } catch {
                // Uploads have no deadline of their own.
                if error.cause == .networkLost || error.code == .deadline && resumesJob { close(error) }
            }
        }
    }
}
