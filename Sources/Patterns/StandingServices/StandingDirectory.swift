// The working directory of a shard or of the merge in a standing service (a scatter-gather service whose shards keep
// running and answer requests).
import EventLoop
import Glibc
import Model
import PatternKit

/// Makes a new directory in `parent`, with a link to each entry of the directory `files`.
func makeStandingDirectory(in parent: String, linking files: String?) throws(CoterieError) -> String {
    let directory: String = try makeScratch(in: parent)
    guard let files else { return directory }
    // Kubernetes keeps the versions of a ConfigMap in entries that begin with two dots.
    for name in directoryEntries(files) where !name.hasPrefix("..") {
        guard symlink(files + "/" + name, directory + "/" + name) == 0 else {
            throw CoterieError(.failed, "cannot link \(name) into \(directory): \(String(cString: strerror(errno)))")
        }
    }
    return directory
}
