// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The options of a scatter job as flags.
// swift-format-ignore-file
import ArgumentParser
import CommandKit
import Model
import Transport

struct LeafFlags: JobFlags {
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for one shard.", valueName: "command"))
    var leaf: String?

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.leaf = leaf
    }
}

struct GatherFlags: JobFlags {
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for all results.", valueName: "command"))
    var merge: String?
    @Flag(help: "The merge also finds the results as files in $COTERIE_RESULTS.")
    var mergeFiles: Bool = false
    @Option(help: ArgumentHelp("Maximum number of lines in a shard.", valueName: "number"), transform: parseNumber(in: 1 ... .max))
    var lines: Int?
    @Option(help: ArgumentHelp("Number of shards, of similar size.", valueName: "number"), transform: parseNumber(in: 1...1_000_000))
    var shards: Int?
    @Option(help: ArgumentHelp("Maximum size of a shard; lines stay whole.", valueName: "size"), transform: parseBytes(in: 1 ... .max))
    var bytes: UInt64?
    @Option(help: ArgumentHelp("Number of shards without input.", valueName: "number"), transform: parseNumber(in: 1...1_000_000))
    var index: Int?
    @Flag(help: "Each input line is one shard's argument.")
    var args: Bool = false
    @Option(help: ArgumentHelp("Shards at a time (default: one for each core, shared with other jobs).", valueName: "number"), transform: parseNumber(in: 1...1_000))
    var parallel: Int?
    @Option(help: ArgumentHelp("Longest time of one attempt.", valueName: "duration"), transform: parsePositiveDuration)
    var shardTimeout: TimeSpan?
    @Option(help: ArgumentHelp("Longest time of the whole; the result is partial then.", valueName: "duration"), transform: parsePositiveDuration)
    var deadline: TimeSpan?
    @Option(help: ArgumentHelp("Attempts after the first (default 3).", valueName: "number"), transform: parseNumber(in: 0...100))
    var retries: Int?
    @Option(help: ArgumentHelp("A file in the shard's directory. Its newest version that was renamed into place is put back for the next attempt.", valueName: "file"))
    var checkpoint: String?
    @Flag(help: "Stop the job when a shard has failed for good; finished shards are kept.")
    var failFast: Bool = false
    @Option(help: ArgumentHelp("When a slow shard is started a second time: auto, off or a duration (default off).", valueName: "when"), transform: parseHedge)
    var hedge: ScatterGatherSpec.Hedge?
    @Option(help: ArgumentHelp("Exit codes of the leaf that count as success, such as 0,1 for grep.", valueName: "codes"), transform: ExitCodeList.init)
    var okExit: ExitCodeList?
    @Option(help: ArgumentHelp("The share of shards that must succeed, 0 to 1 (default 1).", valueName: "share"), transform: parseShare)
    var minSuccess: Double?
    @Option(help: ArgumentHelp("Number of lines at the start of each result that the output has only once; 0 keeps all lines.", valueName: "number"), transform: parseNumber(in: 0...10_000))
    var outputHeader: Int?
    @Flag(help: "Results as they come.")
    var unordered: Bool = false
    @Flag(help: "Start the leaf once, and pass it many shards: a line of output for each line of input.")
    var streamLeaf: Bool = false
    @Flag(help: "With --stream-leaf: each shard and answer is a 4-byte big-endian length and that many bytes.")
    var frames: Bool = false
    @Flag(help: "With --stream-leaf: each line begins with an id, which its answer repeats; other output goes to the log.")
    var tagged: Bool = false
    @Flag(inversion: .prefixedNo, exclusivity: .chooseLast, help: "--no-strict: count only a line's own exit code, keep state between shards, and only warn about doubtful input and results.")
    var strict: Bool?
    @Option(parsing: .unconditional, help: ArgumentHelp("A command that prepares each leaf's directory, once.", valueName: "command"))
    var setup: String?
    @Flag(help: "Run the setup once for each node, and reuse its result in your later jobs with the same files.")
    var cacheSetup: Bool = false
    @Option(help: ArgumentHelp("The shell for leaf, setup and merge, such as sh: a name in PATH, or a path (default bash; /bin/sh without it, or if not strict).", valueName: "program"))
    var shell: String?
    @Option(help: ArgumentHelp("NAME=VALUE, or NAME to pass on yours; may be repeated.", valueName: "variable"))
    var env: [String] = []
    @Option(help: ArgumentHelp("Nodes that must have synced input and results (default 2, or 1 on a single node).", valueName: "number"), transform: parseNumber(in: 1...7))
    var copies: Int?
    @Option(help: ArgumentHelp("How long the job is kept after its end (default 7d).", valueName: "duration"), transform: parsePositiveDuration)
    var keep: TimeSpan?
    @Flag(help: "Reuse the results of your earlier jobs with this option, for shards that would get the same.")
    var cache: Bool = false
    @Flag(help: "With --cache: run every shard again, and never reuse its older results afterwards.")
    var refresh: Bool = false
    @Flag(help: "Bring back what a shard creates or changes in its directory, beside its inputs, and delete the inputs that it deletes.")
    var inPlace: Bool = false

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.merge = merge
        options.mergeFiles = mergeFiles
        options.lines = lines
        options.shards = shards
        options.bytes = bytes
        options.index = index
        options.args = args
        options.parallel = parallel
        options.shardTimeout = shardTimeout
        options.deadline = deadline
        options.retries = retries
        options.checkpoint = checkpoint
        options.failFast = failFast
        options.hedge = hedge
        options.okExit = okExit?.codes ?? []
        options.minSuccess = minSuccess
        options.outputHeader = outputHeader
        options.unordered = unordered
        options.streamLeaf = streamLeaf
        options.frames = frames
        options.tagged = tagged
        options.strict = strict
        options.setup = setup
        options.cacheSetup = cacheSetup
        options.shell = shell
        options.env = try parseVariables(env, for: "--env")
        options.copies = copies
        options.keep = keep
        options.cache = cache
        options.refresh = refresh
        options.inPlace = inPlace
    }
}

struct SourceFlags: JobFlags {
    @Option(help: ArgumentHelp("The input; - is standard input (default).", valueName: "file"), completion: .file())
    var input: String?
    @Option(parsing: .upToNextOption, help: ArgumentHelp("One shard for each file that matches, or each folder if the pattern ends with /, passed as $1; may be repeated.", valueName: "pattern"))
    var files: [String] = []
    @Option(help: ArgumentHelp("A sample sheet in CSV or TSV: one shard for each row, with a variable for each column.", valueName: "file"), completion: .file())
    var rows: String?
    @Option(help: ArgumentHelp("A column of --rows whose cells name a file or folder, which goes to that row's shard; may be repeated.", valueName: "column"))
    var fileColumn: [String] = []
    @Option(help: ArgumentHelp("Take the input from this job, once it has succeeded: its output, or with --files its returned files.", valueName: "job"))
    var from: String?
    @Option(help: ArgumentHelp("Give every shard and the merge the returned files of this job, once it has succeeded; may be repeated.", valueName: "job"))
    var fileFrom: [String] = []
    @Option(help: ArgumentHelp("One shard for each shard of this job, with its variables, argument, returned files and output; repeat it to join stages.", valueName: "job"))
    var each: [String] = []
    @Option(help: ArgumentHelp("Start only when this job has succeeded; may be repeated.", valueName: "job"))
    var after: [String] = []

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.hasInput = input != nil
        options.hasShardFiles = !files.isEmpty
        options.hasRows = rows != nil
        options.fileColumns = fileColumn
        options.fromJob = from
        options.fileFrom = fileFrom
        options.each = each
        options.after = after
    }
}

struct RecordFlags: JobFlags {
    @Option(help: ArgumentHelp("NAME=A,B or NAME=1..5: one shard for each combination, in $NAME; may be repeated.", valueName: "axis"))
    var grid: [String] = []
    @Flag(name: [.customLong("csv"), .customLong("tsv")], help: "Records are rows of CSV or TSV, and every shard gets the header.")
    var csv: Bool = false
    @Option(help: ArgumentHelp("Number of header lines, which every shard gets; 0 says that the input is plain lines.", valueName: "number"), transform: parseNumber(in: 0...10_000))
    var header: Int?
    @Option(parsing: .unconditional, help: ArgumentHelp("A record begins at a line with this prefix, as > in FASTA.", valueName: "text"))
    var recordStart: String?
    @Option(help: ArgumentHelp("Number of lines in a record, as 4 in FASTQ.", valueName: "number"), transform: parseNumber(in: 1...1_000_000))
    var recordLines: Int?
    @Flag(name: [.customShort("0"), .customLong("null")], help: "Records end with a zero byte, as from find -print0.")
    var null: Bool = false
    @Flag(help: "Decompress gzip, zstd, xz or bzip2. This is the default, except for plain lines with --shards 1.")
    var decompress: Bool = false

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.grid = grid
        options.csv = csv
        options.header = header
        options.recordStart = recordStart
        options.recordLines = recordLines
        options.nulTerminated = null
        options.decompress = decompress ? true : nil
    }
}

struct ShippedFileFlags: JobFlags {
    @Option(help: ArgumentHelp("A project to ship as the working directory; honours .gitignore.", valueName: "directory"), completion: .directory)
    var workdir: String?
    @Option(help: ArgumentHelp("A file or folder for the working directories of leaves and merge; may be repeated.", valueName: "file"), completion: .file())
    var file: [String] = []

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.hasWorkdir = workdir != nil
        options.hasFiles = !file.isEmpty
    }
}

struct SubmissionFlags: JobFlags {
    @Flag(help: "Give each leaf a plain copy of the shipped files, however large, and let it run the setup itself.")
    var copyFiles: Bool = false
    @Option(defaultAsFlag: ".", parsing: .next, help: ArgumentHelp("Run in this directory, under your account, on the nodes that share it.", valueName: "directory"))
    var here: String?
    @Option(help: ArgumentHelp("The job's id (default: a random one).", valueName: "name"))
    var name: String?
    @Option(help: ArgumentHelp("What the pods see as their root file system. (default: localhost/host)", valueName: "image"))
    var image: String?
    @Option(help: ArgumentHelp("A pod template for the leaves: image, volumes, Secrets, sidecars.", valueName: "file"), completion: .file())
    var template: String?
    @Option(help: ArgumentHelp("KEY=VALUE of the nodes that may run leaves; may be repeated.", valueName: "tag"))
    var on: [String] = []
    @Option(help: ArgumentHelp("Cores that a shard reserves, and may use.", valueName: "number"), transform: parseCores(in: 10...1_024_000))
    var cpus: UInt64?
    @Option(help: ArgumentHelp("Memory that a leaf reserves, and may use.", valueName: "size"), transform: parseBytes(in: 0 ... .max))
    var memory: UInt64?
    @Option(help: ArgumentHelp("Whole GPUs that each shard has to itself.", valueName: "number"), transform: parseNumber(in: 1...64))
    var gpus: Int?
    @Flag(help: "Return when the input is stored; prints the job's id.")
    var detach: Bool = false
    @Flag(help: "Let the results go when room is needed, once all their consumers and a final stage have succeeded.")
    var intermediate: Bool = false

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.copyFiles = copyFiles
        options.here = here.map(absolutePath)
        options.name = name
        options.image = image
        options.hasTemplate = template != nil
        options.on = try parsePairs(on, for: "--on")
        options.cpus = cpus
        options.memory = memory
        options.gpus = gpus
        options.detach = detach
        options.intermediate = intermediate
    }
}

struct ResultFlags: JobFlags {
    @Option(help: ArgumentHelp("Where to put the files that leaves write into $COTERIE_OUT.", valueName: "directory"), completion: .directory)
    var out: String?
    @Option(help: ArgumentHelp("Write the job's figures there, as JSON.", valueName: "file"), completion: .file())
    var summary: String?
    @Flag(help: "Exit with the leaf's code if it fails for good.")
    var propagate: Bool = false

    func add(to options: inout JobOptions) throws(CoterieError) {
        options.hasOut = out != nil
        options.hasSummary = summary != nil
        options.propagate = propagate
    }
}

extension ScatterCommand {
    package static let helpSections: [HelpSection] = [
        HelpSection(title: "Input", introduction: "", flags: ["--input", "--from", "--decompress", "--csv", "--header", "--record-start", "--record-lines", "--null"]),
        HelpSection(title: "Sharders", introduction: "A sharder says how the work is divided into shards. Without one, the input is cut between records, into at least 64 shards if it has enough. Give at most one, except that --grid can be added to --files or --rows: each file or row then runs once for each combination.", flags: ["--lines", "--bytes", "--shards", "--args", "--files", "--rows", "--file-column", "--each", "--index", "--grid"]),
        HelpSection(title: "Program", introduction: "", flags: ["--leaf", "--to", "--strict", "--workdir", "--file", "--file-from", "--copy-files", "--here", "--setup", "--cache-setup", "--env", "--shell", "--image", "--template", "--stream-leaf", "--tagged", "--frames"]),
        HelpSection(title: "Results", introduction: "", flags: ["--merge", "--merge-files", "--output-header", "--unordered", "--in-place", "--out", "--summary", "--cache", "--refresh", "--keep", "--intermediate", "--copies"]),
        HelpSection(title: "Failures", introduction: "", flags: ["--retries", "--checkpoint", "--ok-exit", "--fail-fast", "--min-success", "--shard-timeout", "--deadline", "--hedge", "--propagate"]),
        HelpSection(title: "Resources", introduction: "", flags: ["--parallel", "--cpus", "--memory", "--gpus", "--on"]),
        HelpSection(title: "Job", introduction: "", flags: ["--name", "--detach", "--dry-run", "--after"]),
    ]
}
