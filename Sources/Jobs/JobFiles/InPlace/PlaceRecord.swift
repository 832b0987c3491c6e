// Where the files of an in-place job belong on this machine, and how far their delivery has come. It is a ``LineLog`` beside
// the job's ``UploadedFiles``:
//
//     job TAG | root PATH | time NANOSECONDS     written at the submission
//     begun SHARD | applied SHARD                before a shard's first change, and after its last if all went well
//     repeatable SHARD                           the shard changes or deletes no file that it was given
//     ended                                      the job has ended, and a client has gone through all its results
import EventLoop
import Glibc
import Model

/// Calls block. Make them on any thread, one at a time.
package final class PlaceRecord: @unchecked Sendable {
    /// The absolute path without links.
    package private(set) var root: String = ""
    /// Tells the job from another one with its id.
    package private(set) var tag: String = ""
    package private(set) var begun: Set<Int> = []
    package private(set) var repeatable: Set<Int> = []
    package private(set) var hasEnded: Bool = false
    private(set) var applied: Set<Int> = []
    private(set) var time: Int64 = 0
    private let path: String
    private var log: LineLog?

    /// Nil if this machine has no such record.
    /// - Parameter tag: if set, the record of another job with the same id does not count.
    package init?(of id: String, tag wanted: String?, in folder: String) throws(CoterieError) {
        path = PlaceRecord.path(of: id, in: folder)
        try read()
        guard !root.isEmpty, wanted ?? tag == tag else { return nil }
    }

    package static func create(of id: String, tag: String, root: String, in folder: String) throws(CoterieError) {
        var now: timespec = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        try LineLog.replace(path(of: id, in: folder), with: ["job \(tag)", "root \(root)", "time \(now.nanoseconds)"])
    }

    /// The folder below which all these files have the paths that their shards see. Without files, the current one.
    package static func root(of files: [ShardFile]) throws(CoterieError) -> String {
        var roots: [[UInt8]: String] = [:]
        for file in files {
            let names: [String] = file.path.pathComponents().filter { $0 != "." }
            let above: String = names.dropLast(file.head.path.pathComponents().count).joined(separator: "/")
            let folder: String = (file.path.isAbsolutePath ? "/" : "./") + above
            if roots[Array(folder.utf8)] == nil { roots[Array(folder.utf8)] = try realFolder(folder) }
        }
        let all: [String] = try roots.isEmpty ? [realFolder(".")] : roots.values.sorted(by: precedes)
        guard let other = all.first(where: { !$0.utf8.elementsEqual(all[0].utf8) }) else { return all[0] }
        throw CoterieError(
            .badInput, "files come back in place below one folder, but the inputs start in \(all[0]) and \(other)",
            hint: "name them by relative paths from a common folder")
    }

    /// Makes this object the only one that delivers the job.
    package func lock() throws(CoterieError) {
        let opened: LineLog = try LineLog(path)
        guard opened.lock() else {
            throw CoterieError(
                .busy, "another client is putting the files of this job into \(root)", hint: "wait for it, or end it")
        }
        log = opened
        try read()
    }

    package func unlock() { log = nil }

    func begin(_ shard: Int, isRepeatable: Bool) throws(CoterieError) {
        guard begun.insert(shard).inserted else { return }
        if isRepeatable { repeatable.insert(shard) }
        try log?.append((isRepeatable ? ["repeatable \(shard)"] : []) + ["begun \(shard)"], durably: begun.count == 1)
    }

    func finish(_ shard: Int) throws(CoterieError) {
        if applied.insert(shard).inserted { try log?.append(["applied \(shard)"]) }
    }

    package func end() throws(CoterieError) {
        if !hasEnded { try log?.append(["ended"]) }
        hasEnded = true
    }

    private func read() throws(CoterieError) {
        for case let fields in try LineLog.lines(of: path).map({ $0.fields(2) }) {
            let value: String = fields[fields.count - 1]
            switch fields[0] {
            case "job": tag = value
            case "root": root = value
            case "time": time = Int64(value) ?? 0
            case "begun": if let shard = Int(value) { begun.insert(shard) }
            case "repeatable": if let shard = Int(value) { repeatable.insert(shard) }
            case "applied": if let shard = Int(value) { applied.insert(shard) }
            case "ended": hasEnded = true
            default: break
            }
        }
    }

    private static func path(of id: String, in folder: String) -> String { "\(folder)/\(id)+place" }

    private static func realFolder(_ path: String) throws(CoterieError) -> String {
        guard let real = realPath(path) else { throw cannotRead(path) }
        return real
    }
}
