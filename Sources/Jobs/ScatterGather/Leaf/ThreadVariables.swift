// Limits the threads of numerical libraries. By default they start a thread for each core of the host, whatever the CPU
// limit of their container is.
import Client
import Model
import ScatterJobs

extension ScatterGatherSpec {
    /// Tells the commands of a job with a CPU limit how many threads to use. The job's own variables stay, and so do those that the
    /// leaf's container has from its template or image.
    mutating func limitThreads() {
        guard resources.cpuMilli > 0 else { return }
        for name in ScatterGatherSpec.threadVariables where environment[name] == nil {
            environment[name] = environmentVariable(name) ?? "\(slotsPerShard)"
        }
    }
}
