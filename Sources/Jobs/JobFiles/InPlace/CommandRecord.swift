// The last in-place job of one command line, by which the same command finds a delivery that was interrupted. It is a ``LineLog``:
//
//     id ID | job TAG     see ``PlaceRecord``
//     input PATH          for each shard of `--files`, in their order
//     done PATH           what the interrupted jobs before it have processed or written
import Glibc
import Model

/// Calls block.
package struct CommandRecord: Sendable {
    package private(set) var id: String = ""
    package private(set) var tag: String = ""
    package private(set) var done: Set<[UInt8]> = []
    private var inputs: [[UInt8]] = []
    private let path: String

    /// - Parameter words: what the command does, and where it runs.
    package init(of words: [String], in folder: String) throws(CoterieError) {
        path = "\(folder)/command+\(Fingerprint.of(text: words.joined(separator: "\0")).prefix(32))"
        for case let fields in try LineLog.lines(of: path).map({ $0.fields(2) }) where fields.count == 2 {
            switch fields[0] {
            case "id": id = fields[1]
            case "job": tag = fields[1]
            case "input": inputs.append(Array(fields[1].utf8))
            case "done": done.insert(Array(fields[1].utf8))
            default: break
            }
        }
    }

    /// The paths that the command must not take as inputs when it continues.
    /// - Parameter written: the files that the job has written, whose folders may be new too.
    package func finishedPaths(shards begun: Set<Int>, written: [[UInt8]]) -> Set<[UInt8]> {
        var paths: Set<[UInt8]> = Set(written)
        for path in written { for end in path.indices where path[end] == 47 { paths.insert(Array(path[..<end])) } }
        for (shard, input) in inputs.enumerated() {
            if begun.contains(shard) { paths.insert(input) } else { paths.remove(input) }
        }
        return paths.union(done)
    }

    package func replace(id: String, tag: String, inputs: [ShardFile], done: Set<[UInt8]>) throws(CoterieError) {
        let finished: [String] = done.map { "done " + String(decoding: $0, as: UTF8.self) }
        try LineLog.replace(path, with: ["id \(id)", "job \(tag)"] + inputs.map { "input " + $0.head.path } + finished)
    }
}
