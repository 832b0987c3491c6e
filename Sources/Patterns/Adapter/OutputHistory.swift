// Remembers the layout of each log's output across restarts. An output that changed options or new columns would corrupt
// or overwrite is renamed to NAME.old-N, because its inputs may have been rotated away and cannot be converted again.
import EventLoop
import Glibc
import Model
import PatternKit

final class OutputHistory {
    private let options: RecordAdapterOptions
    private let layout: OutputLayout
    private let report: Report
    /// An entry for each output, keyed by its name, with the checksum of its layout in `headChecksum`.
    private let entries: CheckpointFile
    /// The number of entries at which those of removed outputs are dropped.
    private var pruneAt: Int = 0
    private static let misfit: String = "does not fit the adapter's options"

    /// `checkpoints` must still be those of the last run. They show whether it converted logs or whole files.
    init(options: RecordAdapterOptions, checkpoints: CheckpointFile, report: @escaping Report) throws(CoterieError) {
        self.options = options
        self.report = report
        layout = OutputLayout(options)
        let ofOtherMode: [Checkpoint] = checkpoints.checkpoints.values.filter {
            options.takesWholeFiles
                ? $0.output == fileIdentity(options.outputPath(for: $0.name)) : $0.file == FileIdentity(name: $0.name)
        }
        let path: String = options.out + "/.coterie-adapter.layouts"
        let isNeeded: Bool = !options.takesWholeFiles || !ofOtherMode.isEmpty || fileIdentity(path) != nil
        entries = try CheckpointFile(path: isNeeded ? path : nil)
        for name in ofOtherMode.map({ options.outputName(for: $0.name) }) where recorded(name) == nil {
            try record(options.takesWholeFiles ? OutputLayout.unknownLog : OutputLayout.wholeFile, of: name)
        }
    }

    /// Call this before records are added to the output of the log `input`. Returns true if it renamed that output.
    func prepareToContinue(outputOf input: String, head: [UInt8]) throws(CoterieError) -> Bool {
        let name: String = options.outputName(for: input)
        let fits: Bool = layout.canContinue(head, recorded: recorded(name))
        if !fits { try keep(name, because: OutputHistory.misfit) }
        try record(layout.checksum, of: name)
        return !fits
    }

    /// Call this before the conversion of the whole file `input` replaces its output.
    func prepareToReplace(outputOf input: String) throws(CoterieError) {
        let name: String = options.outputName(for: input)
        guard let recorded = recorded(name) else { return }
        if recorded != OutputLayout.wholeFile, exists(name) { try keep(name, because: OutputHistory.misfit) }
        entries.remove(FileIdentity(name: name))
    }

    private func recorded(_ name: String) -> UInt32? { entries.checkpoints[FileIdentity(name: name)]?.headChecksum }

    private func record(_ checksum: UInt32, of name: String) throws(CoterieError) {
        if entries.checkpoints.count >= pruneAt {
            for entry in entries.checkpoints.values.filter({ !exists($0.name) }) { entries.remove(entry.file) }
            pruneAt = 2 * entries.checkpoints.count + 64
        }
        let key = FileIdentity(name: name)
        let entry = Checkpoint(file: key, offset: 0, headLength: 0, headChecksum: checksum, name: name)
        guard let error = entries.save(entry) else { return }
        // An entry that stayed in memory would keep the next attempt from writing it.
        entries.remove(key)
        throw error
    }

    private func exists(_ name: String) -> Bool {
        var info = stat()
        return lstat("\(options.out)/\(name)", &info) == 0
    }

    /// Renames the output `name`, so that a new one can begin.
    func keep(_ name: String, because why: String) throws(CoterieError) {
        var number: Int = 1
        while exists("\(name).old-\(number)") { number += 1 }
        let path: String = "\(options.out)/\(name)"
        let kept: String = "\(path).old-\(number)"
        guard rename(path, kept) == 0 else {
            throw CoterieError(
                .failed, "\(path) \(why), and cannot be renamed: \(errnoText()); move it")
        }
        report("adapter: \(path) \(why), so it starts over; the earlier output is \(kept)")
    }
}

extension FileIdentity {
    /// The checkpoint key for a name: its FNV-1a hash as the inode number, with a device number that no real file has.
    init(name: String) {
        self.init(
            device: .max, inode: name.utf8.reduce(0xCBF2_9CE4_8422_2325) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 })
    }
}
