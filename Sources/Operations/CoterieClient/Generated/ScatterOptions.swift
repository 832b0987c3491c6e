// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The options of a scatter job as properties.
// swift-format-ignore-file
import Model
import Transport

/// The options of `coterie scatter`, with the same defaults. The others are part of ``ScatterInput`` and ``Gather``.
public struct ScatterOptions: Hashable, Sendable {
    /// The command for all results.
    public var merge: String? = nil
    /// The merge also finds the results as files in $COTERIE_RESULTS.
    public var mergeFiles: Bool = false
    /// Shards at a time (default: one for each core, shared with other jobs).
    public var parallel: Int? = nil
    /// Longest time of one attempt.
    public var shardTimeout: Duration? = nil
    /// Longest time of the whole; the result is partial then.
    public var deadline: Duration? = nil
    /// Attempts after the first (default 3).
    public var retries: Int = 3
    /// A file in the shard's directory. Its newest version that was renamed into place is put back for the next
    /// attempt.
    public var checkpoint: String? = nil
    /// Stop the job when a shard has failed for good; finished shards are kept.
    public var failFast: Bool = false
    /// When a slow shard is started a second time: auto, off or a duration (default off).
    public var hedge: Hedge? = nil
    /// Exit codes of the leaf that count as success besides 0.
    public var okExit: Set<UInt8> = []
    /// The share of shards that must succeed, 0 to 1 (default 1).
    public var minSuccess: Double = 1
    /// Number of lines at the start of each result that the output has only once; 0 keeps all lines.
    public var outputHeader: Int? = nil
    /// Results as they come.
    public var unordered: Bool = false
    /// Start the leaf once, and pass it many shards: a line of output for each line of input.
    public var streamLeaf: Bool = false
    /// With streamLeaf: each shard and answer is a 4-byte big-endian length and that many bytes.
    public var frames: Bool = false
    /// With streamLeaf: each line begins with an id, which its answer repeats; other output goes to the log.
    public var tagged: Bool = false
    /// If false: count only a line's own exit code, keep state between shards, and only warn about doubtful input and
    /// results. Default true.
    public var strict: Bool { get { givenStrict ?? true } set { givenStrict = newValue } }
    private var givenStrict: Bool? = nil
    /// A command that prepares each leaf's directory, once.
    public var setup: String? = nil
    /// Run the setup once for each node, and reuse its result in your later jobs with the same files.
    public var cacheSetup: Bool = false
    /// The shell for leaf, setup and merge, such as sh: a name in PATH, or a path (default bash; /bin/sh without it, or
    /// if not strict).
    public var shell: String? = nil
    /// Variables for leaf, setup and merge.
    public var environment: [String: String] = [:]
    /// Nodes that must have synced input and results (default 2, or 1 on a single node).
    public var copies: Int? = nil
    /// How long the job is kept after its end (default 7d).
    public var keep: Duration? = nil
    /// Columns of the sample sheet whose cells name a file or folder, which goes to that row's shard.
    public var fileColumns: [String] = []
    /// Reuse the results of your earlier jobs with this option, for shards that would get the same.
    public var cache: Bool = false
    /// With cache: run every shard again, and never reuse its older results afterwards.
    public var refresh: Bool = false
    /// Jobs whose returned files every shard and the merge get. This job waits until they have succeeded.
    public var fileFrom: [String] = []
    /// Jobs that must succeed before this one starts. It gets none of their data.
    public var after: [String] = []
    /// Number of header lines, which every shard gets; 0 says that the input is plain lines.
    public var header: Int? = nil
    /// A record begins at a line with this prefix, as > in FASTA.
    public var recordStart: String? = nil
    /// Number of lines in a record, as 4 in FASTQ.
    public var recordLines: Int? = nil
    /// Records end with a zero byte, as from find -print0.
    public var nulTerminated: Bool = false
    /// Whether input in gzip, zstd, xz or bzip2 is decompressed. If nil, it is, except for one shard of plain lines in
    /// memory.
    public var decompress: Bool? = nil
    /// A project to ship as the working directory; honours .gitignore.
    public var workdir: String? = nil
    /// Files and folders for the working directories of leaves and merge.
    public var files: [String] = []
    /// Give each leaf a plain copy of the shipped files, however large, and let it run the setup itself.
    public var copyFiles: Bool = false
    /// A shared directory in which leaves, setup and merge run, under the submitter's account.
    public var here: String? = nil
    /// Also return what a shard creates or changes in its directory, and which of its inputs it deletes.
    public var inPlace: Bool = false
    /// The job's id (default: a random one).
    public var name: String? = nil
    /// What the pods see as their root file system. (default: localhost/host)
    public var image: String? = nil
    /// A pod template for the leaves, as YAML or JSON: image, volumes, Secrets, sidecars.
    public var template: String? = nil
    /// Tags that the leaves' nodes must have.
    public var nodeSelector: [String: String] = [:]
    /// Thousandths of a core that a shard reserves, and may use; 0 for no limit.
    public var milliCPUs: UInt32 = 0
    /// Bytes of memory that a leaf reserves, and may use; 0 for no limit.
    public var memory: UInt64 = 0
    /// Whole GPUs that each shard has to itself.
    public var gpus: Int? = nil
    /// Let the results go when room is needed, once all their consumers and a final stage have succeeded.
    public var intermediate: Bool = false

    public init(
        name: String? = nil,
        merge: String? = nil,
        setup: String? = nil,
        environment: [String: String] = [:],
        workdir: String? = nil,
        files: [String] = [],
        image: String? = nil,
        parallel: Int? = nil,
        retries: Int = 3
    ) {
        self.name = name
        self.merge = merge
        self.setup = setup
        self.environment = environment
        self.workdir = workdir
        self.files = files
        self.image = image
        self.parallel = parallel
        self.retries = retries
    }

    var jobOptions: JobOptions {
        var options = JobOptions(of: .swift)
        options.merge = merge
        options.mergeFiles = mergeFiles
        options.parallel = parallel
        options.shardTimeout = shardTimeout.map { TimeSpan($0) }
        options.deadline = deadline.map { TimeSpan($0) }
        options.retries = retries
        options.checkpoint = checkpoint
        options.failFast = failFast
        options.hedge = hedge?.stored
        options.okExit = okExit.map { Int32($0) }
        options.minSuccess = minSuccess
        options.outputHeader = outputHeader
        options.unordered = unordered
        options.streamLeaf = streamLeaf
        options.frames = frames
        options.tagged = tagged
        options.strict = givenStrict
        options.setup = setup
        options.cacheSetup = cacheSetup
        options.shell = shell
        options.env = environment
        options.copies = copies
        options.keep = keep.map { TimeSpan($0) }
        options.fileColumns = fileColumns
        options.cache = cache
        options.refresh = refresh
        options.fileFrom = fileFrom
        options.after = after
        options.header = header
        options.recordStart = recordStart
        options.recordLines = recordLines
        options.nulTerminated = nulTerminated
        options.decompress = decompress
        options.hasWorkdir = workdir != nil
        options.hasFiles = !files.isEmpty
        options.copyFiles = copyFiles
        options.here = here.map(absolutePath)
        options.inPlace = inPlace
        options.name = name
        options.image = image
        options.hasTemplate = template != nil
        options.on = nodeSelector
        options.cpus = milliCPUs > 0 ? UInt64(milliCPUs) : nil
        options.memory = memory > 0 ? memory : nil
        options.gpus = gpus
        options.intermediate = intermediate
        return options
    }
}
