// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The description of a scatter job.
// swift-format-ignore-file

/// A root pod splits the input into shards, distributes them to leaf pods, and merges the results. ``JobOptions`` makes one.
public struct ScatterGatherSpec: Hashable, Sendable {
    public static let shardLimit: Int = 1_000_000
    public static let parallelLimit: Int = 1_000
    public static let defaultRetries: Int = 3

    /// The job's id.
    public var name: String
    /// The command for one shard.
    public var leaf: String
    /// The command for all results.
    public var merge: String?
    /// The merge also finds the results as files in $COTERIE_RESULTS.
    public var mergeFiles: Bool
    /// How the input is split into shards.
    public var sharder: Sharder
    /// Shards at a time (default: one for each core, shared with other jobs).
    public var parallel: Int
    /// Longest time of one attempt.
    public var shardTimeout: TimeSpan?
    /// Longest time of the whole; the result is partial then.
    public var deadline: TimeSpan?
    /// Attempts after the first (default 3).
    public var retries: Int
    /// When a slow shard is started a second time: auto, off or a duration (default off).
    public var hedge: ScatterGatherSpec.Hedge
    /// Exit codes of the leaf that count as success besides 0.
    public var okExit: [Int32]
    /// The share of shards that must succeed, 0 to 1 (default 1).
    public var minSuccess: Double
    /// Results as they come.
    public var unordered: Bool
    /// Start the leaf once, and pass it many shards: a line of output for each line of input.
    public var streamLeaf: Bool
    /// What the pods see as their root file system. (default: localhost/host)
    public var image: String
    /// Tags that the leaves' nodes must have.
    public var nodeSelector: [String: String]
    /// Use every core of every node, and share them with other jobs, instead of running `parallel` leaves.
    public var sharesSlots: Bool
    /// How many nodes must have synced the job's data. 0 means two, or one in a cluster of one node.
    public var copies: Int
    /// How long the job is kept after its end (default 7d).
    public var keep: TimeSpan
    /// Variables for leaf, setup and merge.
    public var environment: [String: String]
    /// A command that prepares each leaf's directory, once.
    public var setup: String?
    /// With `streamLeaf`: each shard and answer is a 4-byte big-endian length and that many bytes.
    public var streamFrames: Bool
    /// Each shard is a file: its path, a zero byte, and its content. The sharder is `arguments`.
    public var shardsAreFiles: Bool
    /// Axes such as NAME=A,B or NAME=1..5: one shard for each combination, in $NAME.
    public var grid: [String]
    /// Number of lines at the start of each result that the output has only once; 0 keeps all lines.
    public var outputHeader: Int?
    /// The shell for leaf, setup and merge, such as sh: a name in PATH, or a path (default bash; /bin/sh without it, or
    /// if not strict).
    public var shell: String?
    /// Run the setup once for each node, and reuse its result in your later jobs with the same files.
    public var cacheSetup: Bool
    /// Stop the job when a shard has failed for good; finished shards are kept.
    public var failFast: Bool
    /// Each shard is a row of a sample sheet. `shardsAreFiles` is set too.
    public var shardsAreRows: Bool
    /// Columns of the sample sheet whose cells name a file or folder, which goes to that row's shard.
    public var fileColumns: [String]
    /// Reuse the results of your earlier jobs with this option, for shards that would get the same.
    public var cache: Bool
    /// A shared directory in which leaves, setup and merge run, under the submitter's account.
    public var here: String?
    /// Give each leaf a plain copy of the shipped files, however large, and let it run the setup itself.
    public var copyFiles: Bool
    /// Whether commands are checked, shards start from the same state, and doubts are errors.
    public var strict: Bool
    /// With `streamLeaf`: each line begins with an id, which its answer repeats; other output goes to the log.
    public var streamTagged: Bool
    /// With `cache`: run every shard again, and never reuse its older results afterwards.
    public var refresh: Bool
    /// A job whose output is the input. This job waits until that one has succeeded.
    public var fromJob: String?
    /// With `fromJob`: one shard for each of its returned files that matches a pattern, or each folder if that ends
    /// with /.
    public var fromFiles: [String]
    /// Jobs whose returned files every shard and the merge get. This job waits until they have succeeded.
    public var fileFrom: [String]
    /// One shard for each shard of these jobs, with its variables, argument, returned files and output.
    public var eachJobs: [String]
    /// Jobs that must succeed before this one starts. It gets none of their data.
    public var afterJobs: [String]
    /// Let the results go when room is needed, once all their consumers and a final stage have succeeded.
    public var intermediate: Bool
    /// A file in the shard's directory. Its newest version that was renamed into place is put back for the next
    /// attempt.
    public var checkpoint: String?
    /// Also return what a shard creates or changes in its directory, and which of its inputs it deletes.
    public var inPlace: Bool
    /// Records are rows of CSV or TSV, and every shard gets the header.
    public var csv: Bool
    /// Number of header lines, which every shard gets; 0 says that the input is plain lines.
    public var header: Int?
    /// A record begins at a line with this prefix, as > in FASTA.
    public var recordStart: String?
    /// Number of lines in a record, as 4 in FASTQ.
    public var recordLines: Int?
    /// Records end with a zero byte, as from find -print0.
    public var nulTerminated: Bool
    /// Whether input in gzip, zstd, xz or bzip2 is decompressed.
    public var decompress: Bool?
    /// The submitter has given `keep`, perhaps with its default value.
    public var hasExplicitKeep: Bool
    /// The submitter has given `strict`, so the cluster's level does not decide it.
    public var hasExplicitStrict: Bool
    /// What one leaf may use. Zero means no limit.
    public var resources: ResourceAmounts
    /// Files for the working directory of the leaves: relative path to content.
    public var files: [String: [UInt8]]
    /// Input that a manifest or a request contains. Nil if a client streams the input, or if there is none.
    public var input: [UInt8]?

    public init(
        name: String,
        leaf: String,
        merge: String? = nil,
        mergeFiles: Bool = false,
        sharder: Sharder,
        parallel: Int = 3,
        shardTimeout: TimeSpan? = nil,
        deadline: TimeSpan? = nil,
        retries: Int = 3,
        hedge: ScatterGatherSpec.Hedge = ScatterGatherSpec.Hedge.off,
        okExit: [Int32] = [],
        minSuccess: Double = 1,
        unordered: Bool = false,
        streamLeaf: Bool = false,
        image: String = ImageReference.host,
        nodeSelector: [String: String] = [:],
        sharesSlots: Bool = false,
        copies: Int = 0,
        keep: TimeSpan = TimeSpan.seconds(7 * 86_400),
        environment: [String: String] = [:],
        setup: String? = nil,
        streamFrames: Bool = false,
        shardsAreFiles: Bool = false,
        grid: [String] = [],
        outputHeader: Int? = nil,
        shell: String? = nil,
        cacheSetup: Bool = false,
        failFast: Bool = false,
        shardsAreRows: Bool = false,
        fileColumns: [String] = [],
        cache: Bool = false,
        here: String? = nil,
        copyFiles: Bool = false,
        strict: Bool = false,
        streamTagged: Bool = false,
        refresh: Bool = false,
        fromJob: String? = nil,
        fromFiles: [String] = [],
        fileFrom: [String] = [],
        eachJobs: [String] = [],
        afterJobs: [String] = [],
        intermediate: Bool = false,
        checkpoint: String? = nil,
        inPlace: Bool = false,
        csv: Bool = false,
        header: Int? = nil,
        recordStart: String? = nil,
        recordLines: Int? = nil,
        nulTerminated: Bool = false,
        decompress: Bool? = nil,
        hasExplicitKeep: Bool = false,
        hasExplicitStrict: Bool = false,
        resources: ResourceAmounts = ResourceAmounts(),
        files: [String: [UInt8]] = [:],
        input: [UInt8]? = nil
    ) {
        self.name = name
        self.leaf = leaf
        self.merge = merge
        self.mergeFiles = mergeFiles
        self.sharder = sharder
        self.parallel = parallel
        self.shardTimeout = shardTimeout
        self.deadline = deadline
        self.retries = retries
        self.hedge = hedge
        self.okExit = okExit
        self.minSuccess = minSuccess
        self.unordered = unordered
        self.streamLeaf = streamLeaf
        self.image = image
        self.nodeSelector = nodeSelector
        self.sharesSlots = sharesSlots
        self.copies = copies
        self.keep = keep
        self.environment = environment
        self.setup = setup
        self.streamFrames = streamFrames
        self.shardsAreFiles = shardsAreFiles
        self.grid = grid
        self.outputHeader = outputHeader
        self.shell = shell
        self.cacheSetup = cacheSetup
        self.failFast = failFast
        self.shardsAreRows = shardsAreRows
        self.fileColumns = fileColumns
        self.cache = cache
        self.here = here
        self.copyFiles = copyFiles
        self.strict = strict
        self.streamTagged = streamTagged
        self.refresh = refresh
        self.fromJob = fromJob
        self.fromFiles = fromFiles
        self.fileFrom = fileFrom
        self.eachJobs = eachJobs
        self.afterJobs = afterJobs
        self.intermediate = intermediate
        self.checkpoint = checkpoint
        self.inPlace = inPlace
        self.csv = csv
        self.header = header
        self.recordStart = recordStart
        self.recordLines = recordLines
        self.nulTerminated = nulTerminated
        self.decompress = decompress
        self.hasExplicitKeep = hasExplicitKeep
        self.hasExplicitStrict = hasExplicitStrict
        self.resources = resources
        self.files = files
        self.input = input
    }
}
