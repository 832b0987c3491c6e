// Looks for additional GPUs regularly. At boot, the GPU driver or its Container Device Interface (CDI) file may become
// available only after the agent has started.
import EventLoop
import Model
import NodeCore
import NodeFiles
import Pods

final class GPUWatch {
    private static let interval: TimeSpan = .seconds(5)

    private let loop: EventLoop
    private let find: (@Sendable () -> GPUInventory)?
    private var known: GPUInventory
    private var nextLook: MonotonicTime

    init(loop: EventLoop, options: AgentOptions) {
        (self.loop, find, known, nextLook) = (loop, options.findGPUs, options.gpus, loop.now)
    }

    /// Calls `then` if the GPUs have changed. A result that lacks a known GPU is ignored, because a pod may be using
    /// that GPU.
    func look(then: @escaping (GPUInventory) -> Void) {
        guard let find, loop.now >= nextLook else { return }
        nextLook = .distantFuture
        loop.blocking(find) { [self, before = known] found in
            nextLook = loop.now + GPUWatch.interval
            guard known == before, found != known, found.contains(known) else { return }
            known = found
            then(found)
        }
    }

    /// Finds the GPUs at once, even if they are fewer now; nil if they have not changed.
    func startOver() -> GPUInventory? {
        guard let found = find?(), found != known else { return nil }
        known = found
        return found
    }
}

extension Agent {
    func lookForGPUs() { gpuWatch.look { [weak self] in self?.offer($0) } }

    func offer(_ gpus: GPUInventory) {
        pods.use(gpus)
        input(.gpus(count: gpus.names.count, vendor: gpus.vendor))
    }
}
