// A result is short if an attempt has printed before its checkpoint, and the leaf can warn only of output that it has seen.
// Programs hold back kilobytes when they write into a pipe, so a shard with a checkpoint is made to write each line at once.
import Glibc

enum UnbufferedOutput {
    /// For runtimes with buffers of their own. The job's variables take precedence.
    static let variables: [String: String] = ["PYTHONUNBUFFERED": "1", "GFORTRAN_UNBUFFERED_PRECONNECTED": "y"]

    /// What precedes the command line, for the C library. `stdbuf` works through `LD_PRELOAD`, so a job that sets that
    /// variable gets nothing, and neither does an image without coreutils.
    static func prefix(given variables: [String: String]) -> [String] {
        let program: String = "/usr/bin/stdbuf"
        return variables["LD_PRELOAD"] == nil && access(program, X_OK) == 0 ? [program, "-oL"] : []
    }
}
