// A shard that is made of files of this machine: a file or folder of `--files`, or a row of `--rows` with the files that it names.
import Glibc
import Model
import ScatterCore
import Transport

/// The functions block.
package enum LocalShard: Sendable {
    case file(ShardFile)
    case bundle(ShardBundle, [TreeFile])
    /// A shard for each row, and the files of each path that the rows name.
    indirect case rows(SampleSheet, [SampleSheet.NamedPath.Key: [TreeFile]])

    /// The number of shards that this value stands for. In a job with a parameter grid, each of them runs once for
    /// every combination of parameters.
    package var count: Int { if case .rows(let sheet, _) = self { sheet.rowCount } else { 1 } }

    /// The files of this machine that the shard is made of.
    package var localPaths: [String] {
        switch self {
        case .file(let file): [file.path]
        case .bundle(_, let files): files.compactMap(\.localPath)
        case .rows(let sheet, let trees): [sheet.name] + trees.values.joined().compactMap(\.localPath)
        }
    }

    package func without(_ isLeftOut: (TreeFile) -> Bool) -> LocalShard {
        if case .bundle(let bundle, let files) = self { .bundle(bundle, files.filter { !isLeftOut($0) }) } else { self }
    }

    /// Lists the contents of the folders among the files.
    /// - Parameter warn: is told what is left out of a folder.
    package static func list(_ files: [ShardFile], isStrict: Bool, warn: (String) -> Void) throws(CoterieError)
        -> [LocalShard]
    {
        try files.map { file throws(CoterieError) in
            guard access(file.path, R_OK) == 0 else { throw cannotRead(file.path) }
            guard fileStatus(file.path, followingLinks: true)?.kind == S_IFDIR else { return .file(file) }
            guard !file.head.path.isEmpty else {
                throw CoterieError(.badInput, "the folder \(file.path) cannot be a shard", hint: "give it by its name")
            }
            let tree = try ProjectTree(file.path, at: file.head.path, isStrict: isStrict)
            tree.warnings.forEach(warn)
            return .bundle(ShardBundle(folder: file.head.path), tree.files)
        }
    }

    /// Reads a sample sheet, and lists the files that its rows name. Their paths start in the current directory.
    /// - Parameter path: `-` for standard input.
    package static func list(sheet path: String, for spec: ScatterGatherSpec, warn: (String) -> Void)
        throws(CoterieError) -> [LocalShard]
    {
        let bytes: [UInt8] = try readFile(path == "-" ? "/dev/stdin" : path, limit: SampleSheet.byteLimit)
        let sheet = try SampleSheet(bytes, name: path == "-" ? "standard input" : path, for: spec)
        sheet.warnings.forEach(warn)
        var trees: [SampleSheet.NamedPath.Key: [TreeFile]] = [:]
        var rows: SampleSheet.Rows = sheet.rows
        while sheet.hasFileColumns, let row = rows.next() {
            for named in row.paths where trees[named.key] == nil {
                let tree: ProjectTree = try tree(of: named, in: sheet, line: row.line, isStrict: spec.strict)
                tree.warnings.forEach(warn)
                trees[named.key] = tree.files
            }
        }
        return [.rows(sheet, trees)]
    }

    private static func tree(of named: SampleSheet.NamedPath, in sheet: SampleSheet, line: Int, isStrict: Bool)
        throws(CoterieError)
        -> ProjectTree
    {
        do { return try ProjectTree(named.path, at: named.place, isStrict: isStrict) } catch {
            let isMissing: Bool = !named.path.isAbsolutePath && fileStatus(named.path) == nil
            throw CoterieError(
                error.code, "\(sheet.name), line \(line), column \(named.column): \(error.message)",
                hint: isMissing ? "paths start in the current directory" : error.hint)
        }
    }

    /// Checks the shards' files against the files that are shipped to every leaf. Throws if a shard's file would
    /// replace a shipped file with different content. Records the mode and modification time in the header of each
    /// shard that is a single file.
    package static func prepare(_ shards: [LocalShard], beside shipped: [TreeFile])
        throws(CoterieError) -> [LocalShard]
    {
        let taken: [[UInt8]: TreeFile] = Dictionary(shipped.map { (Array($0.entry.path.utf8), $0) }) { $1 }
        return try shards.map { shard throws(CoterieError) in
            switch shard {
            case .file(var file):
                guard let info = fileStatus(file.path, followingLinks: true) else { throw cannotRead(file.path) }
                try file.requireFreePlace(among: taken)
                (file.head.mode, file.head.modified) = (info.permissions, info.modified)
                return .file(file)
            case .bundle(_, let files): try requireFreePlaces(for: files, among: taken)
            case .rows(_, let trees): for files in trees.values { try requireFreePlaces(for: files, among: taken) }
            }
            return shard
        }
    }

    private static func requireFreePlaces(for files: [TreeFile], among taken: [[UInt8]: TreeFile]) throws(CoterieError)
    {
        for file in files where !taken.isEmpty {
            guard case .file = file.entry.kind, case .path(let source) = file.source else { continue }
            try ShardFile(source, at: file.entry.path).requireFreePlace(among: taken)
        }
    }
}
