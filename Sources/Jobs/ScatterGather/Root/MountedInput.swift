// Feeds a job with the input and files that are mounted into the root's pod. The manifests that `coterie expand` prints
// use such mounts.
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs
import Transport
import Wire

extension JobHandle {
    /// Stores the mounted files and input as the job's data. If the root is replaced, the next root continues from the
    /// stored part.
    func feed(_ spec: ScatterGatherSpec, files: String?, input: String?) async throws(CoterieError) {
        keepFeeding()
        let shipped = try await store(
            files: files.map { path throws(CoterieError) in try mountedFiles(below: path) } ?? [])
        let feeder = JobFeeder(self, format: RecordFormat(of: spec), files: shipped, isReplay: true)
        if let input, spec.shardsAreRows {
            try await feeder.write(whole: readFile(input, limit: SampleSheet.byteLimit), for: spec)
        } else if let input {
            let decompress: Bool =
                job.rules == .checked ? spec.decompressesInput(isStrict: true) : spec.decompress == true
            try await feeder.write(from: InputSource(path: input, decompress: decompress))
        }
        try await feeder.finish()
    }
}

/// The files below a mounted directory. Follows links and skips names that begin with two dots, because a ConfigMap
/// volume consists of links into such hidden directories.
func mountedFiles(below top: String, prefix: String = "") throws(CoterieError) -> [TreeFile] {
    var found: [TreeFile] = []
    for name in directoryEntries(top + "/" + prefix).sorted() where name != "." && !name.hasPrefix("..") {
        let path: String = prefix + name
        var info = stat()
        guard stat(top + "/" + path, &info) == 0 else { continue }
        if info.st_mode & S_IFMT == S_IFDIR, path.pathComponents().count < 16 {
            found += try mountedFiles(below: top, prefix: path + "/")
        } else if info.st_mode & S_IFMT == S_IFREG {
            let bytes: [UInt8] = try readFile(top + "/" + path, limit: 1 << 30)
            found.append(TreeFile(path, bytes: bytes, isExecutable: info.st_mode & 0o111 != 0))
        }
    }
    return found
}
