// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// What a retry or an update changes, as fields of a request.
// swift-format-ignore-file
import Model
import ScatterJobs
import Wire

extension RetryChanges {
    static let fields: [APIField] = [
        APIField(name: "memoryBytes", schema: .nullable(.integer(1...1_125_899_906_842_624)), isRequired: false, text: "Memory that a leaf reserves, and may use; null for no limit."),
        APIField(name: "cpuMilli", schema: .nullable(.integer(10...1_024_000)), isRequired: false, text: "Thousandths of a core that a shard reserves, and may use; null for no limit."),
        APIField(name: "gpus", schema: .nullable(.integer(0...64)), isRequired: false, text: "Whole GPUs that each shard has to itself; null for none."),
        APIField(name: "retries", schema: .integer(0...100), isRequired: false, text: "Attempts after the first."),
        APIField(name: "shardTimeout", schema: .nullable(.duration), isRequired: false, text: "Longest time of one attempt; null for no limit."),
        APIField(name: "deadline", schema: .nullable(.duration), isRequired: false, text: "Longest time of this run; null for no limit."),
        APIField(name: "env", schema: .strings, isRequired: false, text: "Variables beside those of the job."),
        APIField(name: "setup", schema: .string, isRequired: false, text: "Another command that prepares each leaf's directory."),
        APIField(name: "failFast", schema: .boolean, isRequired: false, text: "Whether to stop at the first shard that fails for good."),
        APIField(name: "nodeSelector", schema: .strings, isRequired: false, text: "Tags that the leaves' nodes must have, instead of those of the job."),
        APIField(name: "copyFiles", schema: .boolean, isRequired: false, text: "Whether each leaf gets a plain copy of the shipped files, however large."),
        APIField(name: "minSuccess", schema: .number(0...1), isRequired: false, text: "The share of shards that must succeed, 0 to 1. If enough have, no shard runs."),
    ]

    static let updateFields: [APIField] = [
        APIField(name: "memoryBytes", schema: .nullable(.integer(1...1_125_899_906_842_624)), isRequired: false, text: "Memory that the leaves of later attempts reserve, and may use; null for no limit."),
        APIField(name: "retries", schema: .integer(0...100), isRequired: false, text: "Attempts after the first."),
        APIField(name: "shardTimeout", schema: .nullable(.duration), isRequired: false, text: "Longest time of one attempt, which for running ones can only rise; null for no limit."),
        APIField(name: "minSuccess", schema: .number(0...1), isRequired: false, text: "The share of shards that must succeed, 0 to 1."),
    ]

    /// - Parameter body: checked against ``fields`` or ``updateFields``.
    init(body: JSONValue) {
        self.init()
        if body["memoryBytes"] != nil { memoryBytes = body["memoryBytes"]?.intValue.map { UInt64(clamping: $0) } ?? UInt64.absent }
        if body["cpuMilli"] != nil { cpuMilli = body["cpuMilli"]?.intValue.map { UInt64(clamping: $0) } ?? UInt64.absent }
        if body["gpus"] != nil { gpus = (body["gpus"]?.intValue.map { Int($0) }).map { UInt64($0) } ?? UInt64.absent }
        if body["retries"] != nil { retries = body["retries"]?.intValue.map { Int($0) } }
        if body["shardTimeout"] != nil { shardTimeout = body["shardTimeout"]?.stringValue.flatMap { TimeSpan(text: $0) } ?? TimeSpan.absent }
        if body["deadline"] != nil { deadline = body["deadline"]?.stringValue.flatMap { TimeSpan(text: $0) } ?? TimeSpan.absent }
        if body["env"] != nil { environment = body["env"]?.stringMap ?? [:] }
        if body["setup"] != nil { setup = body["setup"]?.stringValue }
        if body["failFast"] != nil { failFast = body["failFast"] == true }
        if body["nodeSelector"] != nil { nodeSelector = body["nodeSelector"]?.stringMap ?? [:] }
        if body["copyFiles"] != nil { copyFiles = body["copyFiles"] == true }
        if body["minSuccess"] != nil { minSuccess = body["minSuccess"]?.doubleValue }
    }
}
