// Reads committed results from the content store. The client, `gather result` and the merge all use it.
import EventLoop
import Model
import ScatterCore
import ScatterJobs
import Wire

/// The result of one shard or merge, whose bytes can be fetched.
public struct StoredResult {
    public enum Part { case standardError, output, files }

    public let head: ShardResult
    fileprivate let handle: JobHandle
    fileprivate let blobs: [Blob]
    fileprivate let first: [UInt8]
    /// The offset of the result's body in its batch (a group of results that are stored together), not counting the
    /// prefixes of the batch's blobs.
    fileprivate let offset: Int
    fileprivate var failed: (result: ShardResult, offset: Int)?
    /// The further blobs of the results that the reader has next. Whoever reads this one's will probably read them too.
    fileprivate var following: [Blob] = []

    /// The end of the output, and the files, of a failed shard's last attempt. Nil if it wrote neither.
    public var failedAttempt: StoredResult? {
        failed.map { StoredResult(head: $0.result, handle: handle, blobs: blobs, first: first, offset: $0.offset) }
    }

    public func size(of part: Part) -> Int {
        switch part {
        case .standardError: head.facts.errorBytes
        case .output: head.facts.outputBytes
        case .files: head.facts.fileBytes
        }
    }

    /// Passes one part of the result to `take`, in pieces.
    /// - Parameter range: if set, only these bytes of the part.
    public func read(
        _ part: Part, range: Range<Int>? = nil, _ take: (ArraySlice<UInt8>) async throws(CoterieError) -> Void
    )
        async throws(CoterieError)
    {
        let facts = head.facts
        let start: Int =
            switch part {
            case .standardError: offset
            case .output: offset + facts.errorBytes
            case .files: offset + facts.errorBytes + facts.outputBytes
            }
        let wanted: Range<Int> = (range ?? 0..<Int.max).clamped(to: 0..<size(of: part))
        var (skip, left): (Int, Int) = (start + wanted.lowerBound, wanted.count)
        for (number, blob) in blobs.enumerated() where left > 0 {
            let size = blob.size - ResultBlob.prefixBytes
            defer { skip = max(0, skip - size) }
            guard skip < size else { continue }
            if left > size - skip || number > 0 && number == blobs.count - 1 {
                let ahead: Int = handle.isSpread ? ResultReader.blobsAhead : 3
                for next in (blobs[(number + 1)...].prefix(ahead) + following).prefix(ahead) { handle.prefetch(next) }
            }
            let bytes = number == 0 ? first : try await handle.fetch(blob, keeps: false)
            let piece = bytes.dropFirst(ResultBlob.prefixBytes + skip).prefix(left)
            left -= piece.count
            try await take(piece)
        }
        guard left == 0 else { throw CoterieError(.failed, "the stored result of shard \(head.shard) is incomplete") }
    }

    /// The size of the tar archive in the part `files`, without the ``FileList`` that may follow it.
    public func archiveBytes() async throws(CoterieError) -> Int {
        let size: Int = size(of: .files)
        guard size >= FileList.footerBytes else { return size }
        var footer: [UInt8] = []
        try await read(.files, range: size - FileList.footerBytes..<size) { footer += $0 }
        guard let list = FileList.size(endingWith: footer[...]) else { return size }
        return max(0, size - list - TarEntry.padding(after: UInt64(list)))
    }

    public func standardError() async throws(CoterieError) -> [UInt8] {
        var all: [UInt8] = []
        try await read(.standardError) { all += $0 }
        return all
    }
}

public final class ResultReader {
    /// Results are downloaded in groups called windows. The reader may always have two windows. It may have more while
    /// all windows together are smaller than this.
    private static let smallWindowBytes: Int = 256 << 10
    private static let smallWindowLimit: Int = 16
    /// The same from several nodes, where one stream alone does not fill the link.
    private static let spreadWindowBytes: Int = 16 << 20
    /// How many blobs of large results are fetched ahead from several nodes. The handle's cache must hold them.
    fileprivate static let blobsAhead: Int = 6

    /// The number of results that were skipped because the cluster had already deleted them to make room.
    public private(set) var releasedCount = 0
    /// See ``ResultCursor/position``.
    public private(set) var position: Int
    private let handle: JobHandle
    private let follows: Bool
    private var cursor: ResultCursor
    private var isOver = false
    /// The windows of results that are being downloaded. The first is read while the next ones arrive.
    private var windows: [ResultWindow] = []
    /// A result that was taken from the cursor, but is not in a window yet.
    private var unplanned: ResultWindow.Step?
    private var isDownloading: Bool = false
    private var plansAhead: Bool = false
    /// How many batches the job had when windows were last planned. Until the current window is used up, only a new
    /// batch is a reason to plan again.
    private var plannedBatches: Int = 0
    /// Whether the next window has a single result, and nothing is downloaded ahead of it.
    private var beginsWithOne: Bool = false

    /// A reader for a search among the results that have more than standard output. The first usually ends the search.
    package static func searchingNotes(of handle: JobHandle) -> ResultReader {
        let reader: ResultReader = ResultReader(handle, follows: false, onlyNotes: true)
        reader.beginsWithOne = true
        return reader
    }

    /// - Parameter follows: wait for results while the job runs, instead of passing over what is missing now.
    public init(_ handle: JobHandle, from position: Int = 0, follows: Bool, onlyNotes: Bool = false) {
        self.handle = handle
        self.follows = follows
        cursor = ResultCursor(handle.job, from: position, onlyNotes: onlyNotes)
        self.position = position
    }

    /// Tells the reader that no more results will be committed, although the job has not ended.
    public func end() {
        isOver = true
        handle.changed.signal()
    }

    /// The next result, successful or not; nil at the end.
    /// - Parameter beforeWaiting: called when no result is ready.
    public func next(beforeWaiting: () async throws(CoterieError) -> Void = {}) async throws(CoterieError)
        -> StoredResult?
    {
        var isIdle = false
        while true {
            let isComplete: Bool = isOver || !follows || handle.job.state.isTerminal
            if windows.first?.steps.isEmpty != false || handle.job.results.count != plannedBatches {
                planWindows(isComplete: isComplete)
            }
            guard !windows.isEmpty, let (step, download) = windows[0].next() else {
                position = cursor.position
                guard !isComplete else { return nil }
                if isIdle { try await handle.nextChange() } else { try await beforeWaiting() }
                isIdle = true
                continue
            }
            position = step.position
            if !isComplete, !download.isReady { planDuringDownloads() }
            isDownloading = true
            defer { isDownloading = false }
            do {
                let index: ResultIndex = try await download.value()
                var result = try result(of: step.shard, in: handle.job.results[step.batch].blobs, index: index)
                if result.blobs.count > 1, handle.isSpread { result.following = followingBlobs() }
                return result
            } catch {
                try handle.checkOpen()
                guard error.code == .notFound, handle.job.results[step.batch].blobs.contains(where: \.isReleased) else {
                    throw error
                }
                releasedCount += 1
            }
        }
    }

    private func followingBlobs() -> [Blob] {
        let steps: [ResultWindow.Step] = windows.flatMap { window in (0..<window.steps.count).map { window.steps[$0] } }
        let blobs: [Blob] = steps.prefix(ResultReader.blobsAhead).flatMap {
            handle.job.results[$0.batch].blobs.dropFirst().prefix(ResultReader.blobsAhead)
        }
        return Array(blobs.prefix(ResultReader.blobsAhead))
    }

    /// Keeps planning windows in the background, so that a batch that is committed during a download is fetched without
    /// waiting for that download.
    private func planDuringDownloads() {
        guard !plansAhead else { return }
        plansAhead = true
        handle.loop.spawn { [weak self, handle] in
            while (try? await handle.nextChange()) != nil, let self {
                if isDownloading, hasOnlySmallWindows { planWindows(isComplete: false) }
            }
        }
    }

    private var hasOnlySmallWindows: Bool {
        windows.count < ResultReader.smallWindowLimit
            && windows.reduce(0) { $0 + $1.bytes }
                < (handle.isSpread ? ResultReader.spreadWindowBytes : ResultReader.smallWindowBytes)
    }

    private func planWindows(isComplete: Bool) {
        let job: ScatterJob = handle.job
        plannedBatches = job.results.count
        func nextStep() -> ResultWindow.Step? {
            guard case .result(let shard, let batch) = cursor.next(job, isOver: isComplete) else { return nil }
            return ResultWindow.Step(shard: shard, batch: batch, position: cursor.position)
        }
        if !isDownloading, windows.first?.steps.isEmpty == true { windows.removeFirst() }
        while windows.count < 2 || hasOnlySmallWindows {
            var window = ResultWindow()
            unplanned = unplanned ?? nextStep()
            while let step = unplanned, !beginsWithOne || window.steps.isEmpty, window.add(step, of: job) {
                unplanned = nextStep()
            }
            guard !window.steps.isEmpty else { return }
            window.startDownloads(from: handle)
            windows.append(window)
            if exchange(&beginsWithOne, with: false) { return }
        }
    }

    /// The result of one shard; nil if the shard has none.
    public func result(of shard: Int) async throws(CoterieError) -> StoredResult? {
        guard let batch = handle.job.batch(ofShard: shard).map({ handle.job.results[$0] }) else { return nil }
        // Fetch a small blob whole, because the handle caches it for the neighbouring shards.
        guard batch.blobs.first?.size ?? 0 > 256 << 10 else { return try await result(of: shard, in: batch.blobs) }
        let index = ResultIndex(try await handle.fetch(shard..<shard + 1, of: batch))
        return try result(of: shard, in: batch.blobs, index: index)
    }

    /// The result of the merge; nil if no merge has run.
    public func merged() async throws(CoterieError) -> StoredResult? {
        guard let blobs = handle.job.end.merged?.blobs else { return nil }
        return try await result(of: 0, in: blobs)
    }

    private func result(of shard: Int, in blobs: [Blob]) async throws(CoterieError) -> StoredResult {
        var bytes: [UInt8] = []
        if let first = blobs.first { bytes = try await handle.fetch(first) }
        return try result(of: shard, in: blobs, index: ResultIndex(bytes))
    }

    private func result(of shard: Int, in blobs: [Blob], index: ResultIndex) throws(CoterieError) -> StoredResult {
        guard let (head, offset) = index.results[shard] else {
            throw CoterieError(
                .failed, "the stored result of shard \(shard) cannot be read",
                hint: "use the release that the nodes run")
        }
        return StoredResult(
            head: head, handle: handle, blobs: blobs, first: index.bytes, offset: offset,
            failed: head.state == .done ? nil : index.results[ResultBlob.failedAttemptKey(shard)])
    }
}
