// Remembers the records that each log has had skipped since its last converted one, so that an adapter whose `--from`
// was corrected reads them again. The log's checkpoint moves past them as usual, so a bad record never holds up a log.
import Model
import PatternKit
import Wire

final class SkippedRuns {
    private let path: String
    /// The checksum of the options that decide how records are read.
    private let reading: UInt64
    /// An entry is the checkpoint at the start of a run, with `reading` in `output.device`. `outputOffset` and
    /// `output.inode` hold the offset and the checksums at the run's end. The file is created for the first run.
    private var entries: CheckpointFile?

    init(options: RecordAdapterOptions, source: RecordSource) {
        path = options.out + "/.coterie-adapter.skipped"
        reading = UInt64(CRC32C.checksum("\(source) \(options.reading) \(options.shape.path)".utf8))
    }

    /// Moves checkpoints back to the start of the runs that other options have skipped. Returns their files.
    func rewind(_ checkpoints: CheckpointFile) throws(CoterieError) -> Set<FileIdentity> {
        guard fileIdentity(path) != nil else { return [] }
        let entries: CheckpointFile = try open()
        var rewound: Set<FileIdentity> = []
        for entry in entries.checkpoints.values.filter({ $0.output.device != reading }) {
            if let end = checkpoints.checkpoints[entry.file], var start = start(ofRunTo: end) {
                (start.name, start.output, start.outputOffset) = (end.name, end.output, end.outputOffset)
                if let error = checkpoints.save(start) { throw error }
                rewound.insert(entry.file)
            }
            entries.remove(entry.file)
        }
        return rewound
    }

    /// Nil unless a run ends exactly at `end`. After any other run, records may have been converted.
    func start(ofRunTo end: Checkpoint) -> Checkpoint? {
        guard let entry = entries?.checkpoints[end.file] else { return nil }
        return entry.outputOffset == end.offset && entry.output.inode == end.modified ? entry : nil
    }

    /// With `start` nil, records that no run ends at `end`.
    func record(from start: Checkpoint?, to end: Checkpoint) throws(CoterieError) {
        guard var entry = start else {
            entries?.remove(end.file)
            return
        }
        entry.output = FileIdentity(device: reading, inode: end.modified)
        entry.outputOffset = end.offset
        if let error = try open().save(entry) { throw error }
    }

    func remove(where isGone: (FileIdentity) -> Bool) { entries?.remove(where: isGone) }

    private func open() throws(CoterieError) -> CheckpointFile {
        if let entries { return entries }
        let opened = try CheckpointFile(path: path)
        entries = opened
        return opened
    }
}
