// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The stored form of a job's specification.
// swift-format-ignore-file
import Model
import Wire

extension ScatterGatherSpec {
    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &leaf)
        field(2, &merge)
        field(3, &mergeFiles)
        field(4, &sharder)
        field(5, &parallel)
        field(6, &shardTimeout)
        field(7, &deadline)
        field(8, &retries)
        field(9, &hedge)
        field(10, &okExit)
        field(11, &minSuccess)
        field(12, &unordered)
        field(13, &streamLeaf)
        field(14, &image)
        field(15, &nodeSelector)
        field(16, &sharesSlots)
        field(17, &copies)
        field(18, &keep)
        field(19, &environment)
        field(20, &setup)
        field(21, &resources.cpuMilli)
        field(22, &resources.memoryBytes)
        field(23, &streamFrames)
        field(24, &shardsAreFiles)
        field(25, &grid)
        field(26, &outputHeader)
        field(27, &shell)
        field(60, &cacheSetup)
        field(90, &failFast)
        field(110, &shardsAreRows)
        field(111, &fileColumns)
        field(112, &cache)
        field(125, &here)
        field(126, &resources.gpus)
        field(127, &copyFiles)
        field(128, &strict)
        field(129, &streamTagged)
        field(130, &refresh)
        field(131, &fromJob)
        field(132, &fromFiles)
        field(133, &fileFrom)
        field(134, &eachJobs)
        field(135, &afterJobs)
        field(136, &intermediate)
        field(137, &checkpoint)
        field(138, &inPlace)
    }

    /// The specification as the cluster keeps it.
    public var stored: ScatterGatherSpec {
        var spec: ScatterGatherSpec = self
        spec.name = ""
        spec.csv = false
        spec.header = nil
        spec.recordStart = nil
        spec.recordLines = nil
        spec.nulTerminated = false
        spec.decompress = nil
        spec.hasExplicitKeep = false
        spec.hasExplicitStrict = false
        spec.files = [:]
        spec.input = nil
        return spec
    }

    var rangeViolation: String? {
        if case let value = parallel, value != 3, !(1...1_000).contains(value) { return "parallel is out of range" }
        if case let value = retries, value != 3, !(0...100).contains(value) { return "retries is out of range" }
        if case let value = minSuccess, value != 1, !(0...1).contains(value) { return "minSuccess is out of range" }
        if let value = outputHeader, !(0...10_000).contains(value) { return "outputHeader is out of range" }
        if case let value = copies, value != 0, !(1...7).contains(value) { return "copies is out of range" }
        if case let value = resources.gpus, value != 0, !(1...64).contains(value) { return "gpus is out of range" }
        return nil
    }
}
