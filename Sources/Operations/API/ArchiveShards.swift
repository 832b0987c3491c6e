// Turns a tar archive into the shards of a job while the archive arrives. A shard is one file, one folder, or one row
// of a sample sheet (a CSV or TSV table whose cells may name files). The sheet is the archive's first entry. A shard of
// several files is stored as a bundle, which is itself a tar archive.
import JobFiles
import Model
import ScatterClient
import ScatterCore
import Wire

struct ArchiveShards {
    private let feeder: JobFeeder
    private let spec: ScatterGatherSpec
    private let combinations: Int
    private let takesFolders: Bool

    /// The bytes to write at the end of the current shard; nil if no shard is open.
    private var ending: [UInt8]?
    /// The number of zero bytes still to write after the latest entry of the open bundle, to fill its tar block.
    private var padding: Int = 0
    /// The folder that is arriving, and the paths seen in it so far. A repeated path starts the next shard.
    private var folder: (prefix: [UInt8], paths: Set<[UInt8]>)?

    /// The sample sheet's bytes while it arrives. Once it is parsed, `rows` has the rows that have not begun, and
    /// `awaited` the paths that the current row still needs.
    private var sheet: [UInt8]?
    private var rows: SampleSheet.Rows?
    private var awaited: ArraySlice<SampleSheet.NamedPath> = []
    private var line: Int = 0

    /// - Parameters:
    ///   - takesFolders: makes each directory, with the entries below it, one shard. Otherwise directory entries are
    ///     skipped.
    init(_ feeder: JobFeeder, for spec: ScatterGatherSpec, takesFolders: Bool) {
        (self.feeder, self.spec, combinations) = (feeder, spec, spec.shardsPerInput)
        self.takesFolders = takesFolders
    }

    mutating func take(_ event: TarReader.Event) async throws(CoterieError) {
        switch event {
        case .content(let bytes):
            if sheet != nil { sheet? += bytes } else { try await feeder.write(bytes) }
        case .entry(var entry):
            guard entry.kind != .directory || takesFolders || spec.shardsAreRows else { return }
            entry.path = entry.path.pathComponents().filter { $0 != "." }.joined(separator: "/")
            if entry.path.isEmpty, entry.kind == .directory { return }
            let path = Array(entry.path.utf8)
            if let prefix = folder?.prefix, path.starts(with: prefix), folder?.paths.insert(path).inserted == true {
                return try await add(entry)
            }
            try ArchiveShards.check(entry)
            folder = entry.kind == .directory ? (path + [UInt8(ascii: "/")], []) : nil
            if spec.shardsAreRows { try await addToRow(entry) } else { try await beginShard(with: entry) }
        }
    }

    mutating func finish() async throws(CoterieError) {
        if spec.shardsAreRows {
            try await advanceToRowWithPaths()
            if let missing = awaited.first { throw mismatch("ends", missing) }
        }
        try await endShard()
    }

    private static func check(_ entry: TarEntry) throws(CoterieError) {
        switch entry.kind {
        case .file, .directory: break
        default:
            throw CoterieError(
                .badInput, "\(entry.path.debugDescription) in the archive is not a regular file with a name in UTF-8",
                hint: "put the content of symbolic and hard links into it")
        }
        let path: String = entry.path
        guard path.isPlainRelativePath, path.utf8.count <= GatherLimits.pathBytes, !path.utf8.contains(0) else {
            throw ClusterAPI.invalidArchive(
                "\(path.debugDescription) is not a path of 1 to \(GatherLimits.pathBytes) bytes")
        }
    }

    private mutating func beginShard(with entry: TarEntry) async throws(CoterieError) {
        if entry.kind == .directory {
            try await begin(ShardBundle(folder: entry.path).encoded)
            return try await add(entry)
        }
        var head = FileShardHead(path: entry.path)
        (head.mode, head.modified) = (entry.mode & 0o777, entry.modified)
        try await begin(head.encoded)
    }

    private mutating func begin(_ head: [UInt8]) async throws(CoterieError) {
        try await endShard()
        try await feeder.write(head)
        ending = []
    }

    /// Adds an entry to the archive of the open bundle.
    private mutating func add(_ entry: TarEntry) async throws(CoterieError) {
        guard entry.kind != .special, entry.kind != .misnamed else { return try ArchiveShards.check(entry) }
        if ending == [] { feeder.beginArchive() }
        try await feeder.write([UInt8](repeating: 0, count: padding) + entry.header)
        padding = if case .file(let bytes) = entry.kind { TarEntry.padding(after: bytes) } else { 0 }
        ending = TarEntry.end
    }

    private mutating func endShard() async throws(CoterieError) {
        guard let ending else { return }
        if !ending.isEmpty { try await feeder.write([UInt8](repeating: 0, count: padding) + ending) }
        try await feeder.cut(times: combinations)
        self.ending = nil
        padding = 0
    }

    // MARK: - Rows

    private mutating func addToRow(_ entry: TarEntry) async throws(CoterieError) {
        if sheet == nil, rows == nil, case .file(let bytes) = entry.kind {
            guard bytes <= SampleSheet.byteLimit else { throw SampleSheet.tooLarge(entry.path) }
            return sheet = []
        }
        try await advanceToRowWithPaths()
        guard let wanted = awaited.popFirst() else {
            throw CoterieError(
                .badInput, "the archive has \(entry.path.debugDescription) after the files of the last row",
                hint: ArchiveShards.order)
        }
        guard wanted.place.utf8.elementsEqual(entry.path.utf8) else {
            throw mismatch("has \(entry.path.debugDescription)", wanted)
        }
        try await add(entry)
    }

    /// Starts a shard for each of the next rows of the sample sheet, and stops at the first row that needs a file.
    private mutating func advanceToRowWithPaths() async throws(CoterieError) {
        if let bytes = sheet.take() {
            let parsed = try SampleSheet(bytes, for: spec)
            feeder.notes += parsed.warnings
            rows = parsed.rows
        }
        guard rows != nil else {
            throw CoterieError(.badInput, "the archive does not begin with the sample sheet", hint: ArchiveShards.order)
        }
        while awaited.isEmpty, let row = rows?.next() {
            try await begin(row.bundle.encoded)
            (awaited, line) = (row.paths[...], row.line)
        }
    }

    private static let order: String =
        "it needs the sheet, and then the file or folder of each cell, row by row, also if an earlier row had it"

    private func mismatch(_ event: String, _ wanted: SampleSheet.NamedPath) -> CoterieError {
        CoterieError(
            .badInput,
            "the archive \(event) where line \(line) of the sample sheet needs \(wanted.place.debugDescription)",
            hint: ArchiveShards.order)
    }
}
