// Where the input of `coterie scatter` comes from, and how it is cut if the user has not said so.
import API
import CommandKit
import Glibc
import JobFiles
import Model
import ScatterCore
import Wire

struct CommandLineInput: Sendable {
    /// The input file; nil for standard input.
    let path: String?
    /// How the input is split into shards; nil if that is still to be chosen from the input's size.
    let sharder: ScatterGatherSpec.Sharder?
    /// The files and folders of `--files`.
    let matches: [ShardFile]
    private let presumesDecompression: Bool
    private let files: [LocalShard]

    /// Checks the input as far as that is possible without reading it. Only a sample sheet (`--rows`) is read here.
    /// - Parameter finished: see ``InPlaceCommand/finished``.
    init(_ flags: SourceFlags, _ options: JobOptions, for spec: ScatterGatherSpec, without finished: FinishedWork?)
        throws(CoterieError)
    {
        (path, sharder) = (flags.input == "-" ? nil : flags.input, try options.sharder())
        presumesDecompression = options.sharders.isEmpty
        var doubts: [String] = []
        do {
            let patterns: [String] = spec.fromJob == nil ? flags.files : []
            matches = try FileGlob.expand(patterns, allowsNone: finished != nil) { doubts.append($0) }
                .filter { finished?.leavesOut($0) != true }
        } catch {
            doubts.forEach(writeWarning)
            throw error
        }
        if spec.strict, let doubt = doubts.first { throw CoterieError(doubt: doubt) }
        doubts.forEach(writeWarning)
        files =
            if let sheet = flags.rows { try LocalShard.list(sheet: sheet, for: spec, warn: writeWarning) } else {
                try LocalShard.list(matches, isStrict: spec.strict, warn: writeWarning)
                    .map { shard in finished.map { shard.without($0.hasAdded) } ?? shard }
            }
        if let path, access(path, R_OK) != 0 {
            throw CoterieError(errno == ENOENT ? .notFound : .failed, "cannot read \(path): \(errnoMessage())")
        }
    }

    /// Warns if the job would read a standard input that the user has probably not thought of.
    func checkStandardInput(_ options: JobOptions, for spec: ScatterGatherSpec) throws(CoterieError) {
        guard path == nil, !spec.takesInputFromJob, !spec.shardsAreFiles, Sharder.readsInput(spec.sharder) else {
            return
        }
        let remedy: String = "to run the command once, add --index 1"
        if isTerminal(0) {
            let advice: String = options.sharders.isEmpty ? " (\(remedy))" : ""
            return writeError("coterie: scatter: waiting for input from the terminal; Ctrl-D ends it" + advice)
        }
        var (input, null): (stat, stat) = (stat(), stat())
        let isAbsent: Bool =
            fstat(0, &input) != 0
            || input.st_mode & S_IFMT == S_IFCHR && stat("/dev/null", &null) == 0 && input.st_rdev == null.st_rdev
        guard isAbsent, options.sharders.isEmpty, spec.merge == nil else { return }
        let error = CoterieError(.badInput, "nothing ran, because standard input is /dev/null or closed", hint: remedy)
        guard !spec.strict else { throw error }
        writeWarning("\(error)")
    }

    /// Chooses the shard size from the size of the input. A pipe has no known size, so its beginning is read to see
    /// whether it ends soon. The bytes read are returned as `begun`. This call blocks.
    func chooseSharder(_ sizing: ShardSizing) -> (ScatterGatherSpec.Sharder, begun: [UInt8], hasPaused: Bool) {
        func sharder(for size: Int) -> ScatterGatherSpec.Sharder { .bytes(UInt64(sizing.shardBytes(ofInput: size))) }
        var info = stat()
        guard path.map({ stat($0, &info) }) ?? fstat(0, &info) == 0 else { return (.bytes(1 << 20), [], false) }
        if info.st_mode & S_IFMT == S_IFREG {
            let beginning: [UInt8] = beginningOfFile()
            return (sharder(for: CommandLineInput.plainSize(of: Int(info.st_size), beginning: beginning)), [], false)
        }
        var (begun, piece): ([UInt8], [UInt8]) = ([], Array(repeating: 0, count: 64 << 10))
        let pause = Int32(ShardGrowth.pause.milliseconds)
        var entry = pollfd(fd: 0, events: Int16(POLLIN), revents: 0)
        while path == nil, begun.count < 16 << 20,
            poll(&entry, 1, begun.isEmpty || sizing.isRepeatable ? -1 : pause) > 0
        {
            let count = read(0, &piece, piece.count)
            guard count > 0 else {
                return (sharder(for: CommandLineInput.plainSize(of: begun.count, beginning: begun)), begun, false)
            }
            begun += piece[..<count]
        }
        guard begun.count < 16 << 20 else { return (.bytes(UInt64(sizing.longPipeBytes)), begun, false) }
        return (.bytes(UInt64(ShardGrowth.smallestBytes)), begun, path == nil && !sizing.isRepeatable)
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

    func open(for request: inout SubmitRequest, begun: [UInt8]) throws(CoterieError) {
        let spec: ScatterGatherSpec = request.spec
        guard !spec.takesInputFromJob else { return }
        if spec.shardsAreFiles { return request.input = .files(files) }
        guard Sharder.readsInput(spec.sharder) else { return }
        try request.open(
            path.map { .file($0) } ?? .standardInput(begun: begun), presumingDecompression: presumesDecompression)
    }
}
