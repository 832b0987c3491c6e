// Stores log segments (files with batches of pods' log lines) on this node's disk, and removes them when they exceed
// the retention time or the size budget. Every call blocks.
import Content
import EventLoop
import Glibc
import Model
import Replicas
import Security
import Wire

public struct LogLimits: Sendable {
    public var budget = 1 << 30
    public var retention = TimeSpan.seconds(7 * 86_400)

    public init() {}
}

final class LogArchive {
    /// Segments below this size are merged into larger ones.
    static let smallBytes = 256 << 10
    /// A query returns a partial page once it has read this many bytes of segments.
    static let scanBytes = 16 << 20

    struct File {
        var index: LogIndex
        var size: Int

        var blocks: Int { (size + 4_095) & ~4_095 }
    }

    private(set) var files: [ContentDigest: File] = [:]
    private(set) var usage = 0
    private let store: ContentStore
    private let limits: LogLimits
    private let clock: () -> UInt64
    private let log: (String) -> Void
    /// Interns the log sources, so that the indexes of all segments share their strings.
    private var sources: Set<LogSource> = []
    private var lastStamp: UInt64 = 0
    private var hasWarnedOfBudget = false

    /// - Parameter clock: nanoseconds since 1970.
    init(directory: String, limits: LogLimits, clock: @escaping () -> UInt64, log: @escaping (String) -> Void) {
        store = ContentStore(directory: directory)
        self.limits = limits
        self.clock = clock
        self.log = log
        for entry in store.entries {
            guard let digest = ContentDigest(digits: entry.name) else {
                if entry.name.hasPrefix(".new-") { store.remove(entry.name) }
                continue
            }
            if let index = readIndex(digest) {
                note(digest, index, size: Int(clamping: entry.size))
            } else {
                log("the log segment \(store.path(digest)) cannot be read, and is ignored")
            }
        }
    }

    private func readIndex(_ digest: ContentDigest) -> LogIndex? {
        let descriptor: Int32 = open(store.path(digest), O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        func next(_ count: Int) -> ByteReader {
            var bytes = [UInt8](repeating: 0, count: count)
            let got: Int = Glibc.read(descriptor, &bytes, count)
            return ByteReader(bytes.prefix(max(0, got)))
        }
        var reader: ByteReader = next(LogIndex.prefixBytes)
        guard let size = try? LogIndex.size(after: &reader) else { return nil }
        reader = next(size)
        return try? LogIndex(decoding: &reader)
    }

    private func note(_ digest: ContentDigest, _ index: LogIndex, size: Int) {
        var file = File(index: index, size: size)
        file.index.sources = index.sources.map { (sources.insert($0.source).memberAfterInsert, $0.times) }
        usage += file.blocks - (files.updateValue(file, forKey: digest)?.blocks ?? 0)
        lastStamp = max(lastStamp, index.arrivals.upperBound)
    }

    /// The current time in nanoseconds, raised if necessary so that every call returns a larger value.
    private func stamp() -> UInt64 {
        lastStamp = max(lastStamp + 1, clock())
        return lastStamp
    }

    /// Lines that arrived before this have expired.
    private var horizon: UInt64 {
        let now: UInt64 = clock()
        return now - min(now, UInt64(clamping: limits.retention.nanoseconds))
    }

    // MARK: - Writing

    /// Writes the segment and syncs it to disk. Then removes the segments in `replaced`, and the oldest segments that
    /// exceed the budget.
    func add(_ segment: LogSegment, replacing replaced: [ContentDigest] = []) throws(CoterieError) {
        var segment = segment
        let now: UInt64 = stamp()
        for i in segment.chunks.indices where !(1...now).contains(segment.chunks[i].arrival) {
            segment.chunks[i].arrival = now
        }
        let bytes: [UInt8] = segment.encoded
        // On a nearly full disk the archive must not grow, so new segments displace old ones.
        let budget: Int = min(limits.budget, usage + max(0, DiskSpace.headroom(in: store.directory)))
        guard bytes.count <= min(budget, LogSegment.largestBytes) else {
            throw CoterieError(.tooLarge, "there is no room for logs in \(store.directory)", hint: "free disk space")
        }
        guard let digest = try? ContentHasher.digest(of: bytes) else {
            throw CoterieError(.failed, "cannot compute hashes")
        }
        try store.put(bytes, digest: digest)
        note(digest, LogIndex(segment), size: bytes.count)
        for old in replaced where old != digest { remove(old) }
        shrink(to: budget)
    }

    private func shrink(to budget: Int) {
        while usage > budget, let oldest = files.min(by: { $0.value.newest < $1.value.newest }) {
            remove(oldest.key)
            if !hasWarnedOfBudget { log("stored logs are removed early to make room; see --log-storage") }
            hasWarnedOfBudget = true
        }
    }

    private func remove(_ digest: ContentDigest) {
        guard let file = files.removeValue(forKey: digest) else { return }
        usage -= file.blocks
        store.remove(digest.digits)
    }

    /// Removes what has expired, and merges small segments.
    func tidy() throws(CoterieError) {
        let horizon: UInt64 = horizon
        for (digest, file) in files where file.newest < horizon { remove(digest) }
        shrink(to: limits.budget)
        if sources.count > 2 * files.count + 1_000 {
            sources = Set(files.values.flatMap { $0.index.sources.map(\.source) })
        }
        // A segment expires as a whole, so only segments within the same sixteenth of the retention time are merged.
        let period = UInt64(clamping: max(1, limits.retention.nanoseconds / 16))
        struct Group: Hashable {
            var holders: Set<NodeID>
            var period: UInt64
        }
        let small = files.filter { $0.value.size < LogArchive.smallBytes }.sorted { $0.value.newest < $1.value.newest }
        let groups = Dictionary(grouping: small) {
            Group(holders: Set($0.value.index.holders), period: $0.value.newest / period)
        }
        for (group, members) in groups where members.count >= (group.period < clock() / period ? 2 : 32) {
            var (merged, parts, size) = (LogSegment(holders: group.holders.sorted(), chunks: []), [ContentDigest](), 0)
            for (digest, file) in members where size < 4 * LogArchive.smallBytes {
                guard let segment = read(digest) else { continue }
                merged.chunks += segment.chunks
                parts.append(digest)
                size += file.size
            }
            if parts.count > 1 { try add(merged, replacing: parts) }
        }
    }

    // MARK: - Reading

    /// Nil if the segment is gone or damaged.
    func read(_ digest: ContentDigest, where isWanted: (LogSource) -> Bool = { _ in true }) -> LogSegment? {
        guard files[digest] != nil else { return nil }
        let bytes: [UInt8]? = store.get(digest, limit: LogSegment.largestBytes)
        if let bytes, let segment = try? LogSegment(decoding: bytes, where: isWanted) { return segment }
        // The store removes a damaged file, so one that is still there could not be opened or decoded.
        let isGone: Bool = access(store.path(digest), F_OK) != 0
        log(
            "the log segment \(store.path(digest)) "
                + (isGone || bytes != nil ? "is missing or damaged" : "cannot be opened now"))
        if isGone { remove(digest) }
        return nil
    }

    /// Returns one page of the lines that match `query` and arrived on this node after the time `mark`.
    func page(_ query: LogQuery, after mark: UInt64) -> LogPage {
        let oldest: UInt64 = max(mark, horizon)
        var candidates: [(start: LogKey, digest: ContentDigest, size: Int)] = []
        for (digest, file) in files where file.newest > oldest {
            let starts = file.index.sources.compactMap { query.selects($0.source) ? query.start(of: $0.times) : nil }
            if let start = starts.min(by: query.precedes) { candidates.append((start, digest, file.size)) }
        }
        var (page, scanned): (LogPage, Int) = (LogPage(), 0)
        page.mark = stamp()
        for (start, digest, size) in candidates.sorted(by: { query.precedes($0.start, $1.start) }) {
            if scanned > LogArchive.scanBytes, query.cursor.map({ query.precedes($0, start) }) ?? true {
                page.end(at: start, query)
            }
            if let bound = page.bound, !query.precedes(start, bound) { break }
            scanned += size
            for chunk in read(digest, where: query.selects)?.chunks ?? [] where chunk.arrival > oldest {
                guard query.start(of: chunk.times) != nil else { continue }
                var reader = ByteReader(chunk.entries)
                while !reader.isAtEnd, let entry = try? StoredLogLine(decoding: &reader) {
                    var line = LogPage.Line(pod: chunk.source.pod, node: chunk.source.node, entry: entry)
                    guard query.includes(line.key), query.container ?? entry.container == entry.container else {
                        continue
                    }
                    // Copy the text, because a slice would keep its whole segment in memory.
                    line.entry.text = Array(entry.text)[...]
                    page.add(line, query)
                }
            }
        }
        page.finish(query)
        return page
    }
}

extension LogArchive.File {
    fileprivate var newest: UInt64 { index.arrivals.upperBound }
}
