// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// Sets each property that the arguments name.
// swift-format-ignore-file
import CoterieClient

extension ScatterOptions {
    init(_ arguments: Arguments) throws {
        self.init()
        try arguments.read("merge", into: &self.merge)
        try arguments.read("mergeFiles", into: &self.mergeFiles)
        try arguments.read("parallel", into: &self.parallel)
        try arguments.read("shardTimeout", into: &self.shardTimeout)
        try arguments.read("deadline", into: &self.deadline)
        try arguments.read("retries", into: &self.retries)
        try arguments.read("failFast", into: &self.failFast)
        try arguments.read("hedge", into: &self.hedge)
        try arguments.read("okExit", into: &self.okExit)
        try arguments.read("minSuccess", into: &self.minSuccess)
        try arguments.read("outputHeader", into: &self.outputHeader)
        try arguments.read("unordered", into: &self.unordered)
        try arguments.read("streamLeaf", into: &self.streamLeaf)
        try arguments.read("frames", into: &self.frames)
        try arguments.read("setup", into: &self.setup)
        try arguments.read("cacheSetup", into: &self.cacheSetup)
        try arguments.read("shell", into: &self.shell)
        try arguments.read("environment", into: &self.environment)
        try arguments.read("copies", into: &self.copies)
        try arguments.read("keep", into: &self.keep)
        try arguments.read("fileColumns", into: &self.fileColumns)
        try arguments.read("cache", into: &self.cache)
        try arguments.read("header", into: &self.header)
        try arguments.read("recordStart", into: &self.recordStart)
        try arguments.read("recordLines", into: &self.recordLines)
        try arguments.read("nulTerminated", into: &self.nulTerminated)
        try arguments.read("decompress", into: &self.decompress)
        try arguments.read("workdir", into: &self.workdir)
        try arguments.read("files", into: &self.files)
        try arguments.read("copyFiles", into: &self.copyFiles)
        try arguments.read("here", into: &self.here)
        try arguments.read("name", into: &self.name)
        try arguments.read("image", into: &self.image)
        try arguments.read("template", into: &self.template)
        try arguments.read("nodeSelector", into: &self.nodeSelector)
        try arguments.read("milliCPUs", into: &self.milliCPUs)
        try arguments.read("memory", into: &self.memory)
        try arguments.read("gpus", into: &self.gpus)
    }
}
