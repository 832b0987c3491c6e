// What the interrupted jobs of one in-place command have done, and what the next job therefore leaves out.
//
// An input whose shard has changed or deleted a file is never taken again, because that would apply the command twice. One
// whose shard has only added files is repeatable: it runs again if its result may be outdated (``InputEdits``).
import Model

/// Paths are relative to the root. Calls block.
package struct FinishedWork: Sendable {
    /// The inputs that are not repeatable, and the written files with their folders, which may be new too.
    var done: Set<[UInt8]> = []
    /// The repeatable inputs whose results still hold.
    var repeatable: Set<[UInt8]> = []
    /// The files that have replaced nothing that their shard was given.
    var added: Set<[UInt8]> = []
    /// The edited file that a result which cannot be made again may depend on.
    package private(set) var missedEdit: String?
    /// The files of the inputs in ``repeatable``, whose edits the next job's record must show too.
    package private(set) var watched: [String] = []
    /// The absolute paths of ``added``.
    private var addedPlaces: Set<[UInt8]> = []

    package init() {}

    /// - Parameter record: that of the command's last job, after its delivery.
    package init(of command: CommandRecord, _ record: PlaceRecord, _ edits: InputEdits, in folder: String)
        throws(CoterieError)
    {
        var processed: Set<[UInt8]> = []
        for (path, file) in try DeliveredFiles(below: record.root, in: folder).files where file.job == record.tag {
            done.insert(path)
            for end in path.indices where path[end] == 47 { done.insert(Array(path[..<end])) }
            if !file.isUnique { added.insert(path) }
        }
        repeatable = command.earlier.repeatable
        for (shard, input) in command.inputs.enumerated() {
            done.remove(input)
            if record.repeatable.contains(shard) {
                repeatable.insert(input)
            } else if record.begun.contains(shard) {
                processed.insert(input)
            }
        }
        done.formUnion(processed.union(command.earlier.done.subtracting(command.inputs)))
        added.formUnion(command.earlier.added)
        // A folder that is an input may have got a result, and is then among the folders of the written files.
        done.subtract(repeatable)
        repeatable = repeatable.filter { !edits.outdates($0) }
        missedEdit = processed.lazy.compactMap(edits.edit).min()
        watched = edits.files(of: repeatable)
        addedPlaces = Set(added.flatMap { UploadedFiles.places(of: $0, below: record.root) })
    }

    package var isEmpty: Bool { done.isEmpty && repeatable.isEmpty }

    package func leavesOut(_ input: ShardFile) -> Bool {
        let path: [UInt8] = Array(input.head.path.utf8)
        return done.contains(path) || repeatable.contains(path)
    }

    /// Whether the file is a result in a shipped folder or an input folder. A shard that runs again must not be given its
    /// own result, which it might extend.
    package func hasAdded(_ file: TreeFile) -> Bool {
        file.localPath.map { addedPlaces.contains(Array($0.utf8)) } ?? false
    }
}
