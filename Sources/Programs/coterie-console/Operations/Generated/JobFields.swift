// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The options of a scatter job as fields of a request.
// swift-format-ignore-file
import Model
import Wire

extension JobOptions {
    static let fields: [APIField] = [
        APIField(name: "leaf", schema: .string, isRequired: true, text: "The command for one shard."),
        APIField(name: "merge", schema: .string, isRequired: false, text: "The command for all results."),
        APIField(name: "mergeFiles", schema: .boolean, isRequired: false, text: "The merge also finds the results as files in $COTERIE_RESULTS."),
        APIField(name: "lines", schema: .integer(1...9_007_199_254_740_992), isRequired: false, text: "Maximum number of lines in a shard."),
        APIField(name: "shards", schema: .integer(1...1_000_000), isRequired: false, text: "Number of shards, of similar size."),
        APIField(name: "bytes", schema: .integer(1...9_007_199_254_740_992), isRequired: false, text: "Maximum size of a shard; records stay whole."),
        APIField(name: "index", schema: .integer(1...1_000_000), isRequired: false, text: "Number of shards without input."),
        APIField(name: "args", schema: .boolean, isRequired: false, text: "Each input line is one shard's argument."),
        APIField(name: "parallel", schema: .integer(1...1_000), isRequired: false, text: "Shards at a time (default: one for each core, shared with other jobs)."),
        APIField(name: "shardTimeout", schema: .duration, isRequired: false, text: "Longest time of one attempt."),
        APIField(name: "deadline", schema: .duration, isRequired: false, text: "Longest time of the whole; the result is partial then."),
        APIField(name: "retries", schema: .integer(0...100), isRequired: false, text: "Attempts after the first (default 3)."),
        APIField(name: "checkpoint", schema: .string, isRequired: false, text: "A file in the shard's directory. Its newest version that was renamed into place is put back for the next attempt."),
        APIField(name: "failFast", schema: .boolean, isRequired: false, text: "Stop the job when a shard has failed for good; finished shards are kept."),
        APIField(name: "hedge", schema: .hedge, isRequired: false, text: "When a slow shard is started a second time: auto, off or a duration (default off)."),
        APIField(name: "okExit", schema: .list(.integer(0...255), limit: 256), isRequired: false, text: "Exit codes of the leaf that count as success besides 0."),
        APIField(name: "minSuccess", schema: .number(0...1), isRequired: false, text: "The share of shards that must succeed, 0 to 1 (default 1)."),
        APIField(name: "outputHeader", schema: .integer(0...10_000), isRequired: false, text: "Number of lines at the start of each result that the output has only once; 0 keeps all lines."),
        APIField(name: "unordered", schema: .boolean, isRequired: false, text: "Results as they come."),
        APIField(name: "streamLeaf", schema: .boolean, isRequired: false, text: "Start the leaf once, and pass it many shards: a line of output for each line of input."),
        APIField(name: "frames", schema: .boolean, isRequired: false, text: "With streamLeaf: each shard and answer is a 4-byte big-endian length and that many bytes."),
        APIField(name: "tagged", schema: .boolean, isRequired: false, text: "With streamLeaf: each line begins with an id, which its answer repeats; other output goes to the log."),
        APIField(name: "strict", schema: .boolean, isRequired: false, text: "If false: count only a line's own exit code, keep state between shards, and only warn about doubtful input and results. Default true."),
        APIField(name: "setup", schema: .string, isRequired: false, text: "A command that prepares each leaf's directory, once."),
        APIField(name: "cacheSetup", schema: .boolean, isRequired: false, text: "Run the setup once for each node, and reuse its result in your later jobs with the same files."),
        APIField(name: "shell", schema: .string, isRequired: false, text: "The shell for leaf, setup and merge, such as sh: a name in PATH, or a path (default bash; /bin/sh without it, or if not strict)."),
        APIField(name: "env", schema: .strings, isRequired: false, text: "Variables for leaf, setup and merge."),
        APIField(name: "copies", schema: .integer(1...7), isRequired: false, text: "Nodes that must have synced input and results (default 2, or 1 on a single node)."),
        APIField(name: "keep", schema: .duration, isRequired: false, text: "How long the job is kept after its end (default 7d)."),
        APIField(name: "input", schema: .string, isRequired: false, text: "The input itself."),
        APIField(name: "shardFiles", schema: .boolean, isRequired: false, text: "The input is a tar archive, and each of its files is a shard, passed as $1."),
        APIField(name: "rows", schema: .boolean, isRequired: false, text: "The input is a sample sheet, and each of its rows is a shard."),
        APIField(name: "fileColumns", schema: .list(.string, limit: Limit.listItems.maximum), isRequired: false, text: "Columns of the sample sheet whose cells name a file or folder, which goes to that row's shard."),
        APIField(name: "cache", schema: .boolean, isRequired: false, text: "Reuse the results of your earlier jobs with this option, for shards that would get the same."),
        APIField(name: "refresh", schema: .boolean, isRequired: false, text: "With cache: run every shard again, and never reuse its older results afterwards."),
        APIField(name: "fromJob", schema: .string, isRequired: false, text: "A job whose output is the input. This job waits until that one has succeeded."),
        APIField(name: "fromFiles", schema: .list(.string, limit: Limit.listItems.maximum), isRequired: false, text: "With fromJob: one shard for each of its returned files that matches a pattern, or each folder if that ends with /."),
        APIField(name: "fileFrom", schema: .list(.string, limit: Limit.listItems.maximum), isRequired: false, text: "Jobs whose returned files every shard and the merge get. This job waits until they have succeeded."),
        APIField(name: "each", schema: .list(.string, limit: Limit.listItems.maximum), isRequired: false, text: "One shard for each shard of these jobs, with its variables, argument, returned files and output."),
        APIField(name: "after", schema: .list(.string, limit: Limit.listItems.maximum), isRequired: false, text: "Jobs that must succeed before this one starts. It gets none of their data."),
        APIField(name: "grid", schema: .list(.string, limit: Limit.listItems.maximum), isRequired: false, text: "Axes such as NAME=A,B or NAME=1..5: one shard for each combination, in $NAME."),
        APIField(name: "files", schema: .strings, isRequired: false, text: "Relative paths to texts, put into the working directories of leaves and merge."),
        APIField(name: "copyFiles", schema: .boolean, isRequired: false, text: "Give each leaf a plain copy of the shipped files, however large, and let it run the setup itself."),
        APIField(name: "here", schema: .string, isRequired: false, text: "A shared directory in which leaves, setup and merge run, under the submitter's account."),
        APIField(name: "inPlace", schema: .boolean, isRequired: false, text: "Also return what a shard creates or changes in its directory, and which of its inputs it deletes."),
        APIField(name: "name", schema: .string, isRequired: false, text: "The job's id (default: a random one)."),
        APIField(name: "image", schema: .string, isRequired: false, text: "What the pods see as their root file system. (default: localhost/host)"),
        APIField(name: "template", schema: .manifest, isRequired: false, text: "A pod template for the leaves, as YAML or JSON: image, volumes, Secrets, sidecars."),
        APIField(name: "nodeSelector", schema: .strings, isRequired: false, text: "Tags that the leaves' nodes must have."),
        APIField(name: "cpuMilli", schema: .integer(10...1_024_000), isRequired: false, text: "Thousandths of a core that a shard reserves, and may use."),
        APIField(name: "memoryBytes", schema: .integer(1...1_125_899_906_842_624), isRequired: false, text: "Memory that a leaf reserves, and may use."),
        APIField(name: "gpus", schema: .integer(1...64), isRequired: false, text: "Whole GPUs that each shard has to itself."),
        APIField(name: "intermediate", schema: .boolean, isRequired: false, text: "Let the results go when room is needed, once all their consumers and a final stage have succeeded."),
        APIField(name: "open", schema: .boolean, isRequired: false, text: "Files and input follow in further requests."),
    ]

    /// The ranges of the parameters `header` and `records=lines:N`.
    static let headerRange: ClosedRange<Int64> = 0...10_000
    static let recordLinesRange: ClosedRange<Int> = 1...1_000_000

    /// - Parameter body: checked against ``fields``.
    init(body: JSONValue) {
        self.init(of: .http)
        self.leaf = body["leaf"]?.stringValue
        self.merge = body["merge"]?.stringValue
        self.mergeFiles = body["mergeFiles"] == true
        self.lines = body["lines"]?.intValue.map { Int($0) }
        self.shards = body["shards"]?.intValue.map { Int($0) }
        self.bytes = body["bytes"]?.intValue.map { UInt64(clamping: $0) }
        self.index = body["index"]?.intValue.map { Int($0) }
        self.args = body["args"] == true
        self.parallel = body["parallel"]?.intValue.map { Int($0) }
        self.shardTimeout = body["shardTimeout"]?.stringValue.flatMap { TimeSpan(text: $0) }
        self.deadline = body["deadline"]?.stringValue.flatMap { TimeSpan(text: $0) }
        self.retries = body["retries"]?.intValue.map { Int($0) }
        self.checkpoint = body["checkpoint"]?.stringValue
        self.failFast = body["failFast"] == true
        self.hedge = body["hedge"]?.stringValue.flatMap { ScatterGatherSpec.Hedge(text: $0) }
        self.okExit = body["okExit"]?.arrayValue?.compactMap(\.intValue).map { Int32(clamping: $0) } ?? []
        self.minSuccess = body["minSuccess"]?.doubleValue
        self.outputHeader = body["outputHeader"]?.intValue.map { Int($0) }
        self.unordered = body["unordered"] == true
        self.streamLeaf = body["streamLeaf"] == true
        self.frames = body["frames"] == true
        self.tagged = body["tagged"] == true
        self.strict = body["strict"] == true ? true : body["strict"] == false ? false : nil
        self.setup = body["setup"]?.stringValue
        self.cacheSetup = body["cacheSetup"] == true
        self.shell = body["shell"]?.stringValue
        self.env = body["env"]?.stringMap ?? [:]
        self.copies = body["copies"]?.intValue.map { Int($0) }
        self.keep = body["keep"]?.stringValue.flatMap { TimeSpan(text: $0) }
        self.hasInput = body["input"] != nil
        self.hasShardFiles = body["shardFiles"] == true
        self.hasRows = body["rows"] == true
        self.fileColumns = body["fileColumns"]?.arrayValue?.compactMap(\.stringValue) ?? []
        self.cache = body["cache"] == true
        self.refresh = body["refresh"] == true
        self.fromJob = body["fromJob"]?.stringValue
        self.fromFiles = body["fromFiles"]?.arrayValue?.compactMap(\.stringValue) ?? []
        self.fileFrom = body["fileFrom"]?.arrayValue?.compactMap(\.stringValue) ?? []
        self.each = body["each"]?.arrayValue?.compactMap(\.stringValue) ?? []
        self.after = body["after"]?.arrayValue?.compactMap(\.stringValue) ?? []
        self.grid = body["grid"]?.arrayValue?.compactMap(\.stringValue) ?? []
        self.hasFiles = body["files"]?.objectValue?.isEmpty == false
        self.copyFiles = body["copyFiles"] == true
        self.here = body["here"]?.stringValue
        self.inPlace = body["inPlace"] == true
        self.name = body["name"]?.stringValue
        self.image = body["image"]?.stringValue
        self.hasTemplate = body["template"] != nil
        self.on = body["nodeSelector"]?.stringMap ?? [:]
        self.cpus = body["cpuMilli"]?.intValue.map { UInt64(clamping: $0) }
        self.memory = body["memoryBytes"]?.intValue.map { UInt64(clamping: $0) }
        self.gpus = body["gpus"]?.intValue.map { Int($0) }
        self.intermediate = body["intermediate"] == true
        self.open = body["open"] == true
    }
}
