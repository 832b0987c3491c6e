// Records where each known piece is on this node's disk. A piece is a byte range of a blob that later uploads can
// reuse. The index is only a hint: a piece is checked against its digest whenever it is read.
import Model
import Protocol

/// One file on the disk, under the same name in the directories of one or more jobs of one owner.
final class StoredBlob {
    let name: String
    let size: Int
    /// The keys of the jobs that have a link to the file. Its size is charged to the first job.
    var jobs: [UInt64] = []
    /// The file's checksum, known only if this process wrote the file. It detects damage much more cheaply than the
    /// digest.
    var checksum: UInt32?
    /// The keys of this blob's pieces in the ``PieceIndex``.
    fileprivate(set) var pieces: [UInt64] = []

    init(name: String, size: Int, checksum: UInt32? = nil) {
        self.name = name
        self.size = size
        self.checksum = checksum
    }
}

struct PieceIndex {
    struct Place {
        let blob: StoredBlob
        let range: Range<Int>
    }

    /// Once the index has this many entries, only large pieces are added. An entry takes about 120 bytes of memory.
    private static let smallLimit = 300_000

    /// The locations of each piece, keyed by the first 64 bits of its digest.
    private var places: [UInt64: [Place]] = [:]
    private var count = 0

    mutating func add(_ pieces: [ContentPiece], of blob: StoredBlob) {
        guard blob.pieces.isEmpty, !blob.jobs.isEmpty, pieces.fit(into: blob.size) else { return }
        for piece in pieces where count < PieceIndex.smallLimit || piece.count >= ContentPiece.indexedBytes {
            let word: UInt64 = piece.digest.word(0)
            // Index a piece only once per blob. Repeats are common, because an archive often contains equal files.
            guard places[word]?.last?.blob !== blob else { continue }
            places[word, default: []].append(Place(blob: blob, range: piece.range))
            blob.pieces.append(word)
            count += 1
        }
    }

    mutating func remove(_ blob: StoredBlob) {
        for word in blob.pieces {
            places[word]?.removeAll { $0.blob === blob }
            if places[word]?.isEmpty == true { places[word] = nil }
        }
        count -= blob.pieces.count
        blob.pieces = []
    }

    /// The most recently added location of a piece in a usable blob.
    func place(of digest: ContentDigest, where isUsable: (StoredBlob) -> Bool) -> Place? {
        places[digest.word(0)]?.last { isUsable($0.blob) }
    }
}
