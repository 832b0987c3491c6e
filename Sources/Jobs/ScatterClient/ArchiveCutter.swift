// Cuts a tar archive into blobs, so that an edit changes only the blobs around it. Most cuts are between two entries,
// and are chosen by a hash of the entry's name, so they stay in place when an earlier file grows. Jobs then share the
// unchanged blobs, and a node unpacks only the changed ones. The content of a large file gets its own blobs, which stay
// the same even if the file's modification time changes.
import Model
import ScatterJobs
import Wire

struct ArchiveCutter {
    /// A *stretch* is a run of whole entries between two cuts. Its minimum length is `stretchBytes`, and its average
    /// length is `stretchBytes` plus `meanGap`.
    private static let stretchBytes: Int = 512 << 10
    private static let meanGap: UInt64 = 384 << 10
    /// The minimum length of a stretch that consists of large files. It is longer than `stretchBytes`, because each cut
    /// between large files creates two small blobs.
    private static let largeStretchBytes: Int = 4 * Blob.largestBytes

    private var cutter: PieceCutter = PieceCutter(.archive)
    /// The bytes that have not been put into a blob yet.
    private var bytes: [UInt8] = []
    private var blobCount: Int
    private var isInLargeFile: Bool = false
    private var stretchStart: Int = 0
    private var lastEntry: (start: Int, isLarge: Bool) = (0, false)

    /// A cutter that begins with a stretch makes the blobs that it would make in the whole archive.
    /// - Parameter blobCount: the number of blobs before this one's first.
    init(after blobCount: Int = 0) { self.blobCount = blobCount }

    /// The entries of each stretch.
    static func stretches(of entries: [TarEntry]) -> [Range<Int>] {
        var cutter = ArchiveCutter()
        var (starts, position): ([Int], Int) = ([], 0)
        for (number, entry) in entries.enumerated() {
            if cutter.begin(entry, at: position) || number == 0 { starts.append(number) }
            position += entry.header.count + entry.paddedBytes
        }
        return zip(starts, starts.dropFirst() + [entries.count]).map { $0..<$1 }
    }

    /// Consumes a prefix of `input`, and returns the blobs that these bytes complete.
    mutating func take(_ input: inout ArraySlice<UInt8>) -> [OutgoingBlob] {
        let count: Int = cutter.take(input)
        bytes += input.prefix(count)
        input = input.dropFirst(count)
        guard cutter.isAtBoundary else { return [] }
        var blobs: [OutgoingBlob] = []
        if let (entry, start) = cutter.begun, begin(entry, at: start) { blobs += seal(upTo: start) }
        let wasInLargeFile: Bool = isInLargeFile
        isInLargeFile = cutter.restOfFile >= (wasInLargeFile ? 1 : Blob.largestBytes)
        if bytes.count >= Blob.usualBytes || isInLargeFile != wasInLargeFile { blobs += seal(upTo: cutter.position) }
        return blobs
    }

    mutating func finish() -> [OutgoingBlob] {
        cutter.begin(.plain)
        return seal(upTo: cutter.position)
    }

    /// Returns whether the entry begins a stretch.
    private mutating func begin(_ entry: TarEntry, at start: Int) -> Bool {
        let isLarge: Bool = if case .file(let size) = entry.kind { size >= Blob.largestBytes } else { false }
        let begins: Bool = beginsStretch(entry, at: start, isLarge: isLarge)
        if begins { stretchStart = start }
        lastEntry = (start, isLarge)
        return begins
    }

    private func beginsStretch(_ entry: TarEntry, at start: Int, isLarge: Bool) -> Bool {
        guard isLarge == lastEntry.isLarge else { return true }
        let length: Int = start - stretchStart
        guard !isLarge else { return length >= ArchiveCutter.largeStretchBytes }
        guard length >= ArchiveCutter.stretchBytes else { return false }
        // The chance of a cut grows with the size of the entry before it.
        var generator = SeededGenerator(seed: entry.path.utf8.reduce(0) { $0 &* 257 &+ UInt64($1) })
        return generator.next() % ArchiveCutter.meanGap < start - lastEntry.start
    }

    private mutating func seal(upTo end: Int) -> [OutgoingBlob] {
        let start: Int = cutter.position - bytes.count
        guard end > start else { return [] }
        let rest: [UInt8] = Array(bytes.dropFirst(end - start))
        bytes.removeLast(rest.count)
        blobCount += 1
        defer { bytes = rest }
        return [OutgoingBlob(bytes: bytes, pieces: cutter.takePieces(in: start..<end, at: 0), stripe: blobCount)]
    }
}
