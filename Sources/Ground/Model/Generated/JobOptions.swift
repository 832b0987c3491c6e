// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The options of a scatter job as its user gave them, and their rules.
// swift-format-ignore-file

public enum JobOption: Sendable {
    case leaf
    case merge
    case mergeFiles
    case lines
    case shards
    case bytes
    case index
    case args
    case parallel
    case shardTimeout
    case deadline
    case retries
    case checkpoint
    case failFast
    case hedge
    case okExit
    case minSuccess
    case outputHeader
    case unordered
    case streamLeaf
    case frames
    case tagged
    case strict
    case setup
    case cacheSetup
    case shell
    case env
    case copies
    case keep
    case input
    case shardFiles
    case rows
    case fileColumns
    case cache
    case refresh
    case fromJob
    case fromFiles
    case fileFrom
    case each
    case after
    case grid
    case csv
    case header
    case recordStart
    case recordLines
    case nulTerminated
    case decompress
    case workdir
    case files
    case copyFiles
    case here
    case inPlace
    case out
    case summary
    case propagate
    case name
    case image
    case template
    case on
    case cpus
    case memory
    case gpus
    case detach
    case intermediate
    case open

    /// In the order of ``JobClient``; nil if that client does not have the option.
    var names: [String?] {
        switch self {
        case .leaf: ["--leaf", "leaf", "leaf", "scatter(leaf, …)"]
        case .merge: ["--merge", "merge", "merge", "merge"]
        case .mergeFiles: ["--merge-files", "mergeFiles", "mergeFiles", "mergeFiles"]
        case .lines: ["--lines", "lines", "lines", ".lines(n)"]
        case .shards: ["--shards", "shards", "shards", ".shards(n)"]
        case .bytes: ["--bytes", "bytes", "bytes", ".bytes(n)"]
        case .index: ["--index", "index", "index", ".count(n)"]
        case .args: ["--args", "args", "args", ".arguments(list)"]
        case .parallel: ["--parallel", "parallel", "parallel", "parallel"]
        case .shardTimeout: ["--shard-timeout", "shardTimeout", "shardTimeout", "shardTimeout"]
        case .deadline: ["--deadline", "deadline", "deadline", "deadline"]
        case .retries: ["--retries", "retries", "retries", "retries"]
        case .checkpoint: ["--checkpoint", "checkpoint", "checkpoint", "checkpoint"]
        case .failFast: ["--fail-fast", "failFast", "failFast", "failFast"]
        case .hedge: ["--hedge", "hedge", "hedge", "hedge"]
        case .okExit: ["--ok-exit", "okExit", "okExit", "okExit"]
        case .minSuccess: ["--min-success", "minSuccess", "minSuccess", "minSuccess"]
        case .outputHeader: ["--output-header", "outputHeader", "outputHeader", "outputHeader"]
        case .unordered: ["--unordered", "unordered", "unordered", "unordered"]
        case .streamLeaf: ["--stream-leaf", "streamLeaf", "streamLeaf", "streamLeaf"]
        case .frames: ["--frames", "frames", "frames", "frames"]
        case .tagged: ["--tagged", "tagged", "tagged", "tagged"]
        case .strict: ["--strict", "strict", "strict", "strict"]
        case .setup: ["--setup", "setup", "setup", "setup"]
        case .cacheSetup: ["--cache-setup", "cacheSetup", "cacheSetup", "cacheSetup"]
        case .shell: ["--shell", "shell", "shell", "shell"]
        case .env: ["--env", "env", "env", "environment"]
        case .copies: ["--copies", "copies", "copies", "copies"]
        case .keep: ["--keep", "keep", "keep", "keep"]
        case .input: ["--input", "input", "input", ".text, .data, .file"]
        case .shardFiles: ["--files", nil, "shardFiles", ".files(paths)"]
        case .rows: ["--rows", "rows", "rows", "scatter(leaf, rows:)"]
        case .fileColumns: ["--file-column", nil, "fileColumns", "fileColumns"]
        case .cache: ["--cache", "cache", "cache", "cache"]
        case .refresh: ["--refresh", "refresh", "refresh", "refresh"]
        case .fromJob: ["--from", "fromJob", "fromJob", "scatter(leaf, from:)"]
        case .fromFiles: ["--files", "fromFiles", "fromFiles", "scatter(leaf, from:, files:)"]
        case .fileFrom: ["--file-from", "fileFrom", "fileFrom", "fileFrom"]
        case .each: ["--each", "each", "each", "scatter(leaf, each:)"]
        case .after: ["--after", "after", "after", "after"]
        case .grid: ["--grid", "grid", "grid", "scatter(leaf, grid:)"]
        case .csv: ["--csv", "csv", "records=csv", "format: .csv"]
        case .header: ["--header", "header", "header=N", "header"]
        case .recordStart: ["--record-start", "recordStart", "records=start:PREFIX", "recordStart"]
        case .recordLines: ["--record-lines", "recordLines", "records=lines:N", "recordLines"]
        case .nulTerminated: ["--null", nil, "records=nul", "nulTerminated"]
        case .decompress: ["--decompress", nil, "decompress=1", "decompress"]
        case .workdir: ["--workdir", nil, "PUT …/files", "workdir"]
        case .files: ["--file", "files", "files", "files"]
        case .copyFiles: ["--copy-files", "copyFiles", "copyFiles", "copyFiles"]
        case .here: ["--here", "here", "here", "here"]
        case .inPlace: ["--in-place", "inPlace", "inPlace", "inPlace"]
        case .out: ["--out", nil, "GET …/out", "job.saveFiles(to:)"]
        case .summary: ["--summary", nil, "GET …/wait", "job.wait()"]
        case .propagate: ["--propagate", nil, nil, nil]
        case .name: ["--name", "metadata.name", "name", "name"]
        case .image: ["--image", "image", "image", "image"]
        case .template: ["--template", "template", "template", "template"]
        case .on: ["--on", "on", "nodeSelector", "nodeSelector"]
        case .cpus: ["--cpus", "cpus", "cpuMilli", "milliCPUs"]
        case .memory: ["--memory", "memory", "memoryBytes", "memory"]
        case .gpus: ["--gpus", "gpus", "gpus", "gpus"]
        case .detach: ["--detach", nil, nil, nil]
        case .intermediate: ["--intermediate", "intermediate", "intermediate", "intermediate"]
        case .open: [nil, nil, "open", nil]
        }
    }
}

/// Each client fills this in. Of an option whose value only the client can use, such as a local path, it says whether it is given.
public struct JobOptions: Sendable {
    public let client: JobClient
    public var leaf: String? = nil
    public var merge: String? = nil
    public var mergeFiles: Bool = false
    public var lines: Int? = nil
    public var shards: Int? = nil
    public var bytes: UInt64? = nil
    public var index: Int? = nil
    public var args: Bool = false
    public var parallel: Int? = nil
    public var shardTimeout: TimeSpan? = nil
    public var deadline: TimeSpan? = nil
    public var retries: Int? = nil
    public var checkpoint: String? = nil
    public var failFast: Bool = false
    public var hedge: ScatterGatherSpec.Hedge? = nil
    public var okExit: [Int32] = []
    public var minSuccess: Double? = nil
    public var outputHeader: Int? = nil
    public var unordered: Bool = false
    public var streamLeaf: Bool = false
    public var frames: Bool = false
    public var tagged: Bool = false
    public var strict: Bool? = nil
    public var setup: String? = nil
    public var cacheSetup: Bool = false
    public var shell: String? = nil
    public var env: [String: String] = [:]
    public var copies: Int? = nil
    public var keep: TimeSpan? = nil
    public var hasInput: Bool = false
    public var hasShardFiles: Bool = false
    public var hasRows: Bool = false
    public var fileColumns: [String] = []
    public var cache: Bool = false
    public var refresh: Bool = false
    public var fromJob: String? = nil
    public var fromFiles: [String] = []
    public var fileFrom: [String] = []
    public var each: [String] = []
    public var after: [String] = []
    public var grid: [String] = []
    public var csv: Bool = false
    public var header: Int? = nil
    public var recordStart: String? = nil
    public var recordLines: Int? = nil
    public var nulTerminated: Bool = false
    public var decompress: Bool? = nil
    public var hasWorkdir: Bool = false
    public var hasFiles: Bool = false
    public var copyFiles: Bool = false
    public var here: String? = nil
    public var inPlace: Bool = false
    public var hasOut: Bool = false
    public var hasSummary: Bool = false
    public var propagate: Bool = false
    public var name: String? = nil
    public var image: String? = nil
    public var hasTemplate: Bool = false
    public var on: [String: String] = [:]
    public var cpus: UInt64? = nil
    public var memory: UInt64? = nil
    public var gpus: Int? = nil
    public var detach: Bool = false
    public var intermediate: Bool = false
    public var open: Bool = false

    public init(of client: JobClient) { self.client = client }

    var defaultSharder: ScatterGatherSpec.Sharder? {
        switch client {
        case .commandLine: nil
        case .manifest: nil
        case .http: hasInput || open || fromJob != nil ? .lines(1) : .index(1)
        case .swift: nil
        }
    }

    func copy(into spec: inout ScatterGatherSpec) {
        if let leaf { spec.leaf = leaf }
        if let merge { spec.merge = merge }
        spec.mergeFiles = mergeFiles
        if let parallel { spec.parallel = parallel }
        if let shardTimeout { spec.shardTimeout = shardTimeout }
        if let deadline { spec.deadline = deadline }
        if let retries { spec.retries = retries }
        if let checkpoint { spec.checkpoint = checkpoint }
        spec.failFast = failFast
        if let hedge { spec.hedge = hedge }
        spec.okExit = Set(okExit).sorted()
        if let minSuccess { spec.minSuccess = minSuccess }
        if let outputHeader { spec.outputHeader = outputHeader }
        spec.unordered = unordered
        spec.streamLeaf = streamLeaf
        spec.streamFrames = frames
        spec.streamTagged = tagged
        if let strict { spec.strict = strict }
        if let setup { spec.setup = setup }
        spec.cacheSetup = cacheSetup
        if let shell { spec.shell = shell }
        spec.environment = env
        if let copies { spec.copies = copies }
        if let keep { spec.keep = keep }
        spec.shardsAreRows = hasRows
        spec.fileColumns = fileColumns
        spec.cache = cache
        spec.refresh = refresh
        if let fromJob { spec.fromJob = fromJob }
        spec.fromFiles = fromFiles
        spec.fileFrom = fileFrom
        spec.eachJobs = each
        spec.afterJobs = after
        spec.grid = grid
        spec.csv = csv
        if let header { spec.header = header }
        if let recordStart { spec.recordStart = recordStart }
        if let recordLines { spec.recordLines = recordLines }
        spec.nulTerminated = nulTerminated
        if let decompress { spec.decompress = decompress }
        spec.copyFiles = copyFiles
        if let here { spec.here = here }
        spec.inPlace = inPlace
        if let image { spec.image = image }
        spec.nodeSelector = on
        if let cpus { spec.resources.cpuMilli = cpus }
        if let memory { spec.resources.memoryBytes = min(memory, 1 << 50) }
        if let gpus { spec.resources.gpus = UInt64(gpus) }
        spec.intermediate = intermediate
    }

    /// What is refused, and what gets a warning.
    public var findings: [Finding] {
        var findings: [Finding] = []
        func report(_ option: JobOption?, _ message: String, _ hint: String?, isWarning: Bool) {
            findings.append(Finding(option: option.map { names([$0]) }, message: message, hint: hint, isWarning: isWarning))
        }
        if [.swift].contains(client), let value = lines, value < 1 {
            report(.lines, "must be at least 1", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = shards, !(1...1_000_000).contains(value) {
            report(.shards, "must be from 1 to 1000000", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = bytes, value < 1 {
            report(.bytes, "must be at least 1", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = index, !(1...1_000_000).contains(value) {
            report(.index, "must be from 1 to 1000000", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = parallel, !(1...1_000).contains(value) {
            report(.parallel, "must be from 1 to 1000", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = shardTimeout, value <= .zero {
            report(.shardTimeout, "must be positive", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = deadline, value <= .zero {
            report(.deadline, "must be positive", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = retries, !(0...100).contains(value) {
            report(.retries, "must be from 0 to 100", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = minSuccess, !(0...1).contains(value) {
            report(.minSuccess, "must be from 0 to 1", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = outputHeader, !(0...10_000).contains(value) {
            report(.outputHeader, "must be from 0 to 10000", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = copies, !(1...7).contains(value) {
            report(.copies, "must be from 1 to 7", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = keep, value <= .zero {
            report(.keep, "must be positive", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = header, !(0...10_000).contains(value) {
            report(.header, "must be from 0 to 10000", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = recordLines, !(1...1_000_000).contains(value) {
            report(.recordLines, "must be from 1 to 1000000", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = cpus, !(1...4_294_967_295).contains(value) {
            report(.cpus, "must be from 1 to 4294967295", nil, isWarning: false)
        }
        if [.swift].contains(client), let value = gpus, !(1...64).contains(value) {
            report(.gpus, "must be from 1 to 64", nil, isWarning: false)
        }
        if sharders.count > 1 {
            report(nil, "more than one sharder is given: \(names(sharders))", "give only one of \(names(JobOptions.allSharders))", isWarning: false)
        }
        if [.manifest].contains(client), sharders.isEmpty {
            report(nil, "no sharder is given", "give one of \(names(JobOptions.allSharders))", isWarning: false)
        }
        if recordKinds.count > 1 {
            report(nil, "more than one kind of record is given: \(names(recordKinds))", "give only one", isWarning: false)
        }
        if leaf == "" {
            report(.leaf, "is an empty command", nil, isWarning: false)
        }
        if merge == "" {
            report(.merge, "is an empty command", nil, isWarning: false)
        }
        if setup == "" {
            report(.setup, "is an empty command", nil, isWarning: strict == false && [.manifest].contains(client))
        }
        if JobOptions.isBlank(leaf) {
            report(.leaf, "is an empty command", nil, isWarning: strict == false && [.commandLine, .http, .swift].contains(client))
        }
        if JobOptions.isBlank(merge) {
            report(.merge, "is an empty command", nil, isWarning: strict == false && [.commandLine, .http, .swift].contains(client))
        }
        if shell == "" || shell?.utf8.contains(0) == true {
            report(.shell, "needs the name of a program", nil, isWarning: false)
        }
        if [.swift].contains(client), case .after(let time) = hedge, time <= .zero {
            report(.hedge, "must be positive", nil, isWarning: false)
        }
        if recordStart == "" {
            report(.recordStart, "needs a prefix", nil, isWarning: false)
        }
        if unordered && merge != nil {
            report(.unordered, "does not go with \(names([.merge])), which gets results in shard order", nil, isWarning: false)
        }
        if mergeFiles && merge == nil {
            report(.mergeFiles, "needs \(names([.merge]))", nil, isWarning: false)
        }
        if cacheSetup && setup == nil {
            report(.cacheSetup, "needs \(names([.setup]))", nil, isWarning: false)
        }
        if refresh && !cache {
            report(.refresh, "needs \(names([.cache]))", nil, isWarning: false)
        }
        if !fromFiles.isEmpty && fromJob == nil {
            report(.fromFiles, "needs \(names([.fromJob]))", nil, isWarning: false)
        }
        if fromJob == "" {
            report(.fromJob, "needs the id of a job", nil, isWarning: false)
        }
        if fileFrom.contains("") {
            report(.fileFrom, "needs the id of a job", nil, isWarning: false)
        }
        if each.contains("") {
            report(.each, "needs the id of a job", nil, isWarning: false)
        }
        if after.contains("") {
            report(.after, "needs the id of a job", nil, isWarning: false)
        }
        if !each.isEmpty && !grid.isEmpty {
            report(.each, "does not go with \(names([.grid]))", "give the grid to the first job, whose variables this one gets", isWarning: false)
        }
        if fromJob != nil && hasInput {
            report(.fromJob, "does not go with \(names([.input]))", "give only one", isWarning: false)
        }
        if fromJob != nil && !takesRecords && fromFiles.isEmpty {
            report(.fromJob, "does not go with \(names(sharders))", "to give every shard that job's files, use \(names([.fileFrom]))", isWarning: false)
        }
        if here != nil && !(fromFiles + fileFrom + each).isEmpty {
            report(.here, "ships nothing, so it cannot take the files of another job", nil, isWarning: false)
        }
        if checkpoint.map(ScatterGatherSpec.isCheckpointPath) == false {
            report(.checkpoint, "needs a relative path inside the shard's directory, without . or ..", nil, isWarning: false)
        }
        if checkpoint != nil && hedge ?? .off != .off {
            report(.checkpoint, "does not go with \(names([.hedge])), because two attempts would replace each other's file", nil, isWarning: false)
        }
        if checkpoint != nil && here != nil {
            report(.checkpoint, "does not go with \(names([.here])), where all shards have one directory", "let each shard keep a file of its own there, which every node sees", isWarning: false)
        }
        if checkpoint != nil && streamLeaf {
            report(.checkpoint, "does not go with \(names([.streamLeaf])), whose one program answers many shards", nil, isWarning: false)
        }
        if inPlace && here != nil {
            report(.inPlace, "does not go with \(names([.here])), where shards work on the directory itself", "give only one", isWarning: false)
        }
        if inPlace && streamLeaf {
            report(.inPlace, "does not go with \(names([.streamLeaf])), which cannot return files", nil, isWarning: false)
        }
        if inPlace && strict == false {
            report(.inPlace, "needs a strict job, in which every shard starts from the same files", nil, isWarning: false)
        }
        if frames && !streamLeaf {
            report(.frames, "needs \(names([.streamLeaf]))", nil, isWarning: false)
        }
        if tagged && !streamLeaf {
            report(.tagged, "needs \(names([.streamLeaf]))", nil, isWarning: false)
        }
        if tagged && frames {
            report(.tagged, "does not go with \(names([.frames]))", "give only one", isWarning: false)
        }
        if streamLeaf && (hasFileShards || hasRows || !grid.isEmpty) {
            report(.streamLeaf, "does not go with \(names(sharders))", "list the work as lines of input", isWarning: false)
        }
        if !fileColumns.isEmpty && !hasRows {
            report(.fileColumns, "needs \(names([.rows]))", nil, isWarning: false)
        }
        if [.http].contains(client), !fileColumns.isEmpty && !open {
            report(.fileColumns, "needs \(names([.open]))", "send a tar archive as the input", isWarning: false)
        }
        if [.http].contains(client), hasRows && !open && !hasInput {
            report(.rows, "needs \(names([.input])), or \(names([.open]))", nil, isWarning: false)
        }
        if hasInput && !takesRecords && !(hasRows && client == .http) {
            report(.input, "does not go with \(names(sharders)), which takes no input", nil, isWarning: false)
        }
        if hasRecordFormat && !takesRecords {
            report(nil, "options for records have no effect with \(names(sharders))", nil, isWarning: strict == false && [.http].contains(client))
        }
        if headerLines > 0 && (args || streamLeaf && !frames) {
            report(nil, "a header cannot precede an argument or a line of a stream leaf", "remove it with: tail -n +2", isWarning: false)
        }
        if image.map({ ImageReference($0) == nil }) == true {
            report(.image, "is not the name of an image", nil, isWarning: strict == false && [.commandLine, .manifest, .swift].contains(client))
        }
        if !invalidVariables.isEmpty {
            report(.env, "has an invalid name or a zero byte: \(invalidVariables)", nil, isWarning: strict == false && [.commandLine, .manifest, .swift].contains(client))
        }
        if [.commandLine].contains(client), hasOut && detach {
            report(.out, "does not go with \(names([.detach]))", "fetch the files later: coterie gather result ID --out DIR", isWarning: false)
        }
        if here.map(SharedDirectory.isValid) == false {
            report(.here, "needs an absolute path of at most 1024 bytes, without line breaks", nil, isWarning: false)
        }
        if here != nil && image.map(ImageReference.isHost) == false {
            report(.here, "does not go with \(names([.image]))", "use the programs of the hosts", isWarning: false)
        }
        if here != nil && (cache || cacheSetup) {
            report(.here, "does not go with \(names([.cache])) or \(names([.cacheSetup])), which cannot see changes in the directory", nil, isWarning: false)
        }
        if here != nil && !fileColumns.isEmpty {
            report(.here, "ships nothing, so it does not go with \(names([.fileColumns]))", "the cells are paths already", isWarning: false)
        }
        if here != nil && hasShardFiles {
            report(.here, "ships nothing, so it does not go with \(names([.shardFiles]))", "list the paths for \(names([.args]))", isWarning: false)
        }
        if [.commandLine].contains(client), here != nil && (hasWorkdir || hasFiles) {
            report(.here, "ships nothing, so it does not go with \(names([.workdir])) or \(names([.files]))", nil, isWarning: false)
        }
        if [.http].contains(client), open && (hasInput || hasFiles) {
            report(.open, "does not go with \(names([.input])) or \(names([.files]))", "send them later", isWarning: false)
        }
        if [.http].contains(client), !open && !hasInput && fromJob == nil && takesRecords && !sharders.isEmpty {
            report(nil, "this sharder needs \(names([.input])), or \(names([.open]))", nil, isWarning: false)
        }
        if [.http].contains(client), hasShardFiles && !open {
            report(.shardFiles, "needs \(names([.open]))", "send a tar archive as the input", isWarning: false)
        }
        if streamLeaf && strict == false && okExit.contains(where: { $0 != 0 }) {
            report(.okExit, "has no effect on a stream leaf of a job that is not strict, whose exit code does not count", nil, isWarning: true)
        }
        if failFast && minSuccess ?? 1 < 1 {
            report(.minSuccess, "does not allow a failure with \(names([.failFast])), which stops at the first", nil, isWarning: true)
        }
        if shardTimeout ?? .zero > deadline ?? shardTimeout ?? .zero {
            report(.shardTimeout, "has no effect, because it is longer than \(names([.deadline]))", nil, isWarning: true)
        }
        if !gridVariables.isEmpty {
            report(.env, "has no effect on the variables that \(names([.grid])) sets: \(gridVariables)", nil, isWarning: true)
        }
        if decompress == true && hasRows {
            report(.decompress, "has no effect on \(names([.rows]))", "leave it out, and decompress the files in the leaf", isWarning: strict == false)
        }
        if cache && after.contains(where: { $0 != fromJob && !(each + fileFrom).contains($0) }) {
            report(.cache, "reuses results whatever the job of \(names([.after])) has done, because that job is no part of the key", "leave out \(names([.cache])) here, or take a file from that job with \(names([.fileFrom]))", isWarning: true)
        }
        if cache && shards ?? 1 > 1 {
            report(.cache, "reuses little with \(names([.shards])), whose cuts all move when the input grows", "use \(names([.lines]))", isWarning: true)
        }
        if decompress == true && hasFileShards {
            report(.decompress, "has no effect on \(names([.shardFiles]))", "leave it out, and decompress \"$1\" in the leaf", isWarning: strict == false)
        }
        if decompress == true && !takesRecords && !hasFileShards && !hasRows {
            report(.decompress, "has no effect, because the job has no input", nil, isWarning: true)
        }
        if [.swift].contains(client), args && (decompress == true || hasRecordFormat) {
            report(nil, "options for input have no effect on \(names([.args]))", nil, isWarning: strict == false)
        }
        if [.commandLine].contains(client), hasSummary && detach {
            report(.summary, "has no effect with \(names([.detach]))", "give it to: coterie gather attach ID", isWarning: true)
        }
        if [.commandLine].contains(client), propagate && detach {
            report(.propagate, "has no effect with \(names([.detach]))", "give it to: coterie gather attach ID", isWarning: true)
        }
        if [.commandLine].contains(client), hasOut && streamLeaf && merge == nil {
            report(.out, "has no effect, because a stream leaf cannot return files", nil, isWarning: true)
        }
        return findings
    }
}
