// Waits until pods have finished their queue jobs, before they or their containers are replaced.
import EventLoop
import Model
import PodCore

final class JobDrains {
    private static let interval: TimeSpan = .milliseconds(50)

    private let timer: LoopTimer
    private var paused: Set<RunKey> = []
    private var waiting: Set<RunKey> = []

    /// Withholds further jobs from the pod of this name, or ends that.
    var onPause: ((String, Bool) -> Void)?
    var hasJobs: ((String) -> Bool)?
    var onFinished: ((RunKey) -> Void)?

    init(loop: EventLoop) { timer = LoopTimer(loop: loop) }

    func begin(_ key: RunKey) {
        paused.insert(key)
        waiting.insert(key)
        onPause?(key.name, true)
        timer.start(every: JobDrains.interval) { [weak self] in self?.check() }
    }

    /// Lets the pod take jobs again.
    func end(_ key: RunKey) {
        waiting.remove(key)
        if paused.remove(key) != nil { onPause?(key.name, false) }
    }

    func stop() { timer.close() }

    private func check() {
        for key in waiting.sorted() where hasJobs?(key.name) != true {
            waiting.remove(key)
            onFinished?(key)
        }
        if waiting.isEmpty { timer.stop() }
    }
}
