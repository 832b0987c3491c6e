// Decides whether a failure of a leaf or root is the fault of its node's full disk, so that the work moves instead of
// failing. The cluster must agree, because it would otherwise put the next pod on the same node. A command that has
// filled the disk itself is not excused: its files are gone by the time of the question.
import EventLoop
import Model
import ScatterJobs

struct FullDisk {
    /// A node measures its disk once a second.
    private static let verdictTime: TimeSpan = .seconds(3)
    private static let pollInterval: TimeSpan = .milliseconds(100)

    let directory: String
    let node: String
    let job: String
    let transport: any GatherTransport
    let loop: EventLoop

    var isSuspected: Bool { ScratchSpace(of: directory)?.isExhausted ?? false }

    /// Whether the disk is full, the cluster therefore avoids this node, and another node can run the job.
    func mustMove() async -> Bool {
        let deadline: MonotonicTime = loop.now + FullDisk.verdictTime
        while isSuspected, loop.now < deadline {
            if let document = try? await transport.gather(job) {
                let places: [String] = PodPlacement(inJob: document).places
                guard places.contains(where: { $0 != node }) else { return false }
                if !places.contains(node) { return true }
            }
            await loop.sleep(FullDisk.pollInterval)
        }
        return false
    }
}
