// Turns a tar archive into the shards of a job as it arrives: its files, its folders, or the rows of the sample sheet at its start.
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
    private let hasAttributes: Bool

    /// What the open shard needs at its end; nil if none is open.
    private var ending: [UInt8]?
    /// The zeros that follow the content of the last entry of a bundle.
    private var padding: Int = 0
    /// The folder that is arriving, and the paths that it has so far. One that comes again belongs to the next file or folder.
    private var folder: (prefix: [UInt8], paths: Set<[UInt8]>)?

    /// The sheet while it arrives, and then its rows that have not begun, and the paths that the open row still needs.
    private var sheet: [UInt8]?
    private var rows: SampleSheet.Rows?
    private var awaited: ArraySlice<SampleSheet.NamedPath> = []
    private var line: Int = 0

    /// - Parameters:
    ///   - takesFolders: a directory is one shard with all that follows below it, instead of being passed over.
    ///   - hasAttributes: single files keep their modes and times.
    init(_ feeder: JobFeeder, for spec: ScatterGatherSpec, takesFolders: Bool, hasAttributes: Bool) {
        (self.feeder, self.spec, combinations) = (feeder, spec, spec.shardsPerInput)
        (self.takesFolders, self.hasAttributes) = (takesFolders, hasAttributes)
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
        if hasAttributes { (head.mode, head.modified) = (entry.mode & 0o777, entry.modified) }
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
        (self.ending, padding) = (nil, 0)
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

    /// Begins rows until one needs a file, or none is left.
    private mutating func advanceToRowWithPaths() async throws(CoterieError) {
        if let bytes = sheet.take() {
            let parsed = try SampleSheet(bytes, for: spec)
            feeder.notes += parsed.warnings.map(InputWarning.sampleSheet)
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
