// Where the input of `coterie scatter` comes from, what its records are, and how it is cut if the user has not said so.
import API
import ArgumentParser
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterClient
import ScatterCore

struct ScatterInputFlags: ParsableArguments {
    @Option(help: ArgumentHelp("The input; - is standard input (default).", valueName: "file"), completion: .file())
    var input: String?
    @Option(
        parsing: .upToNextOption,
        help: ArgumentHelp("One shard for each file that matches, passed as $1; may be repeated.", valueName: "pattern")
    )
    var files: [String] = []
    @Option(
        help: ArgumentHelp(
            "NAME=A,B or NAME=1..5: one shard for each combination, in $NAME; may be repeated.", valueName: "axis"))
    var grid: [String] = []
    @Flag(
        name: [.customLong("csv"), .customLong("tsv")],
        help: "Records are rows of CSV or TSV, and every shard gets the header.")
    var csv = false
    @Option(
        help: ArgumentHelp("So many lines are a header that every shard gets.", valueName: "number"),
        transform: parseNumber(in: 0...10_000))
    var header: Int?
    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("A record begins at a line with this prefix, as > in FASTA.", valueName: "text"))
    var recordStart: String?
    @Option(
        help: ArgumentHelp("A record has so many lines, as 4 in FASTQ.", valueName: "number"),
        transform: parseNumber(in: 1...1_000_000))
    var recordLines: Int?
    @Flag(name: [.customShort("0"), .customLong("null")], help: "Records end with a zero byte, as from find -print0.")
    var null = false
    @Flag(
        help:
            "Decompress gzip, zstd, xz or bzip2. This is the default unless plain lines are cut with --lines, --shards, --bytes or --args."
    )
    var decompress = false

    /// Checks the options, and everything about the input that needs no reading.
    func plan(_ flags: GatherFlags) throws(CoterieError) -> ScatterInput {
        let kinds: [RecordFormat.Records?] = [
            csv ? .csv(delimiter: nil) : nil, recordStart.map { .startingWith(Array($0.utf8)) },
            recordLines.map { .lineGroups($0) },
            null ? .nulTerminated : nil,
        ]
        let records = kinds.compactMap { $0 }
        guard records.count <= 1, recordStart != "" else {
            throw CoterieError(
                .badInput, "give one kind of record", hint: "--csv, --record-start TEXT, --record-lines or -0")
        }
        var plan = ScatterInput(
            path: input == "-" ? nil : input,
            format: RecordFormat(records.first ?? .lines, headerLines: header ?? (csv ? 1 : 0)),
            sharder: try flags.sharder())
        plan.format.isHeaderAssumed = csv && header == nil
        plan.decompresses = decompress || plan.sharder == nil || plan.format != .lines
        let isOwnInput = !files.isEmpty || !grid.isEmpty
        guard [plan.sharder != nil, !files.isEmpty, !grid.isEmpty].count(where: \.self) <= 1 else {
            throw CoterieError(
                .badInput, "only one sharder may be given",
                hint: "--lines, --shards, --bytes, --index, --args, --files or --grid")
        }
        if flags.index != nil || isOwnInput, input != nil || plan.format != .lines {
            throw CoterieError(
                .badInput,
                "scatter: \(flags.index != nil ? "--index" : files.isEmpty ? "--grid" : "--files") takes no input")
        }
        if isOwnInput, flags.streamLeaf {
            throw CoterieError(
                .badInput, "--stream-leaf does not go with --files or --grid", hint: "list the work as lines of input")
        }
        if plan.format.headerLines > 0, flags.args || flags.streamLeaf && !flags.frames {
            throw CoterieError(
                .badInput, "a header cannot precede an argument or a line of a stream leaf",
                hint: "remove it with: tail -n +2")
        }
        if !grid.isEmpty { plan.sharder = .index(try Grid(grid).count) }
        if !files.isEmpty { (plan.sharder, plan.files) = (.arguments, try ScatterInputFlags.expand(files)) }
        if flags.streamLeaf { plan.sharder = plan.sharder ?? .lines(1) }
        if let path = plan.path, access(path, R_OK) != 0 {
            throw CoterieError(errno == ENOENT ? .notFound : .failed, "cannot read \(path): \(errnoMessage())")
        }
        return plan
    }

    private static func expand(_ patterns: [String]) throws(CoterieError) -> [ShardFile] {
        let files = try FileGlob.expand(patterns) { writeError("coterie: scatter: \($0)") }
        for path in files.map(\.path) where access(path, R_OK) != 0 {
            throw CoterieError(.badInput, "cannot read \(path): \(errnoMessage())")
        }
        return files
    }
}

struct ScatterInput: Sendable {
    /// Nil for standard input.
    var path: String?
    var format: RecordFormat
    /// Nil if it is still to be chosen.
    var sharder: ScatterGatherSpec.Sharder?
    var decompresses = false
    var files: [ShardFile] = []

    /// Aims at 64 shards of at most 16 MiB. The size of a pipe is unknown unless it ends soon, so its beginning is read and
    /// returned. Blocks.
    func chooseSharder() -> (ScatterGatherSpec.Sharder, begun: [UInt8]) {
        func sharder(for size: Int) -> ScatterGatherSpec.Sharder { .bytes(UInt64(min(max(size / 64, 1), 16 << 20))) }
        var info = stat()
        guard path.map({ stat($0, &info) }) ?? fstat(0, &info) == 0 else { return (.bytes(1 << 20), []) }
        if info.st_mode & S_IFMT == S_IFREG {
            let beginning: [UInt8] = beginningOfFile()
            return (sharder(for: ScatterInput.plainSize(of: Int(info.st_size), beginning: beginning)), [])
        }
        var (begun, piece): ([UInt8], [UInt8]) = ([], Array(repeating: 0, count: 64 << 10))
        var entry = pollfd(fd: 0, events: Int16(POLLIN), revents: 0)
        while path == nil, begun.count < 16 << 20, poll(&entry, 1, begun.isEmpty ? -1 : 500) > 0 {
            let count = read(0, &piece, piece.count)
            guard count > 0 else {
                return (sharder(for: ScatterInput.plainSize(of: begun.count, beginning: begun)), begun)
            }
            begun += piece[..<count]
        }
        return (.bytes(begun.count < 16 << 20 ? 64 << 10 : 1 << 20), begun)
    }

    /// Up to 1 MiB of a regular file. Standard input keeps its position.
    private func beginningOfFile() -> [UInt8] {
        let descriptor: Int32 = path.map { Glibc.open($0, O_RDONLY | O_CLOEXEC) } ?? 0
        defer { if path != nil, descriptor >= 0 { close(descriptor) } }
        var bytes = [UInt8](repeating: 0, count: 1 << 20)
        let count: Int = pread(descriptor, &bytes, 1 << 20, max(0, lseek(descriptor, 0, SEEK_CUR)))
        return Array(bytes.prefix(max(0, count)))
    }

    /// Estimates the size after decompression, which for a log in xz can be a thousand times as much.
    private static func plainSize(of size: Int, beginning: [UInt8]) -> Int {
        guard Compression(beginning: beginning) != nil else { return size }
        let source = InputSource(bytes: beginning, decompress: true)
        var plain = 0
        while plain < 16 << 20, let piece = try? source.read(), !piece.isEmpty { plain += piece.count }
        return max(size, plain * min(max(size / beginning.count, 1), 1 << 20))
    }

    /// Whether the input can be opened again, so that a second submission needs no copy.
    var isRegularFile: Bool {
        var info = stat()
        return path.map { stat($0, &info) == 0 && info.st_mode & S_IFMT == S_IFREG } ?? false
    }

    func open(_ spec: ScatterGatherSpec, begun: [UInt8], keepsCopy: Bool, on loop: EventLoop) throws(CoterieError)
        -> SubmitRequest.Input
    {
        if spec.shardsAreFiles { return .files(files) }
        guard Sharder.readsInput(spec.sharder) else { return .inline }
        let source =
            if let path { try InputSource(path: path, decompress: decompresses) } else {
                InputSource(descriptor: 0, name: "standard input", begun: begun, decompress: decompresses)
            }
        // Coterie's own image has no /tmp.
        let scratch = environment("TMPDIR") ?? (access("/tmp", W_OK) == 0 ? "/tmp" : "/dev/shm")
        return .stream(try JobInput(source, loop: loop, copyIn: keepsCopy ? scratch : nil), format)
    }
}
