// The last in-place job of one command line, by which the same command finds a delivery that was interrupted. It is a ``LineLog``:
//
//     id ID | job TAG     see ``PlaceRecord``
//     input PATH          for each shard of `--files`, in their order
//     done PATH           what the interrupted jobs before it have changed or written
//     repeatable PATH     an input for which they have only added files
//     added PATH          such a file
import Glibc
import Model

/// Calls block.
package struct CommandRecord: Sendable {
    package private(set) var id: String = ""
    package private(set) var tag: String = ""
    package private(set) var earlier: FinishedWork = FinishedWork()
    private(set) var inputs: [[UInt8]] = []
    private let path: String

    /// - Parameter words: what the command does, and where it runs.
    package init(of words: [String], in folder: String) throws(CoterieError) {
        path = "\(folder)/command+\(Fingerprint.of(text: words.joined(separator: "\0")).prefix(32))"
        for case let fields in try LineLog.lines(of: path).map({ $0.fields(2) }) where fields.count == 2 {
            switch fields[0] {
            case "id": id = fields[1]
            case "job": tag = fields[1]
            case "input": inputs.append(Array(fields[1].utf8))
            case "done": earlier.done.insert(Array(fields[1].utf8))
            case "repeatable": earlier.repeatable.insert(Array(fields[1].utf8))
            case "added": earlier.added.insert(Array(fields[1].utf8))
            default: break
            }
        }
    }

    package func replace(id: String, tag: String, inputs: [ShardFile], after work: FinishedWork) throws(CoterieError) {
        let sets: [(String, Set<[UInt8]>)] = [
            ("done", work.done), ("repeatable", work.repeatable), ("added", work.added),
        ]
        let finished: [String] = sets.flatMap { name, paths in
            paths.map { "\(name) \(String(decoding: $0, as: UTF8.self))" }
        }
        try LineLog.replace(path, with: ["id \(id)", "job \(tag)"] + inputs.map { "input " + $0.head.path } + finished)
    }
}
