// What in-place jobs have written below one folder. It is a ``LineLog``, in which a later line for the same path counts:
//
//     JOB SHARD result|unique FINGERPRINT PATH
//
// A missing line only makes a delivery keep more.
import Model

/// Calls block.
struct DeliveredFiles {
    struct File {
        /// See ``PlaceRecord/tag``.
        let job: String
        let shard: Int
        /// Whether the file has taken the place of an input, so that it cannot be made again.
        let isUnique: Bool
        let fingerprint: String

        fileprivate func line(_ path: [UInt8]) -> String {
            "\(job) \(shard) \(isUnique ? "unique" : "result") \(fingerprint) \(String(decoding: path, as: UTF8.self))"
        }
    }

    /// By relative path.
    private(set) var files: [[UInt8]: File] = [:]
    private let log: LineLog

    init(below root: String, in folder: String) throws(CoterieError) {
        let path: String = "\(folder)/folder+\(Fingerprint.of(text: root).prefix(32))"
        let lines: [ArraySlice<UInt8>] = try LineLog.lines(of: path)
        var files: [[UInt8]: File] = [:]
        for case let fields in lines.lazy.map({ $0.fields(5) }) {
            guard fields.count == 5, let shard = Int(fields[1]) else { continue }
            files[Array(fields[4].utf8)] = File(
                job: fields[0], shard: shard, isUnique: fields[2] != "result", fingerprint: fields[3])
        }
        if lines.count > 2 * files.count + 1_000 { try LineLog.replace(path, with: files.map { $1.line($0) }) }
        (self.files, log) = (files, try LineLog(path))
    }

    mutating func add(_ file: File, at path: String) throws(CoterieError) {
        files[Array(path.utf8)] = file
        try log.append([file.line(Array(path.utf8))])
    }
}
