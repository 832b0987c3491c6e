// Stops the pods that an agent has left running, without starting a node.
import EventLoop
import Glibc
import Model
import Pods
import Protocol

public enum OrphanedPods {
    /// How long to wait for the takeover of all pods. After that the reachable pods are stopped gracefully anyway, so
    /// that one hanging `coterie-init` does not block them.
    private static let timeout = TimeSpan.seconds(30)

    private struct Unopened: DataPaths { let path: String }

    /// Stops the pods, each within its grace period, and returns their number when all have ended. Throws if an agent
    /// is running.
    public static func stop(_ options: AgentOptions, loop: EventLoop) async throws(CoterieError) -> Int {
        // Opening a `DataDirectory` writes to it, which a full disk would refuse.
        let directory = Unopened(path: options.dataDirectory)
        guard access(directory.podsPath, F_OK) == 0 else { return 0 }
        let lock: Int32 = try DataDirectory.acquireLock(directory.path)
        defer { close(lock) }
        let runtime = try PodRuntime(loop: loop, options: PodRuntimeOptions(options, directory))
        var isComplete = false
        runtime.takeOver { isComplete = true }
        let deadline: MonotonicTime = loop.now + timeout
        while !isComplete, loop.now < deadline { await loop.sleep(.milliseconds(10)) }
        let count: Int = runtime.keys.count
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            runtime.shutdown { continuation.resume() }
        }
        // Stop the Service proxy only now, because pods need it during their grace periods.
        if let socket = try? UnixSocket.connect(to: directory.ambassadorPath),
            let proxy = try? DescriptorLines(loop: loop, adopting: socket)
        {
            for key in runtime.keys { proxy.send(AmbassadorMessage.podGone(key: key).line) }
            proxy.send(AmbassadorMessage.retire.line)
            proxy.close()
        }
        guard isComplete else {
            throw CoterieError(.deadline, "stopped \(count) pods, but others in \(directory.podsPath) do not answer")
        }
        return count
    }
}
