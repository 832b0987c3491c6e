// Limits the threads of numerical libraries. By default they start a thread for each core of the host, whatever the CPU
// limit of their container is.
import Client
import Model
import ScatterJobs

extension ScatterGatherSpec {
    private static let threadVariables: [String] = [
        "OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "GOTO_NUM_THREADS", "MKL_NUM_THREADS", "BLIS_NUM_THREADS",
        "VECLIB_MAXIMUM_THREADS", "NUMEXPR_NUM_THREADS", "NUMBA_NUM_THREADS", "RAYON_NUM_THREADS",
    ]

    /// Tells the commands of a job with a CPU limit how many threads to use. The job's own variables stay, and so do those that the
    /// leaf's container has from its template or image.
    mutating func limitThreads() {
        guard resources.cpuMilli > 0 else { return }
        for name in ScatterGatherSpec.threadVariables where environment[name] == nil {
            environment[name] = environmentVariable(name) ?? "\(slotsPerShard)"
        }
    }
}
