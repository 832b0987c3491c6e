// Collects the outcomes of jobs that were reserved ahead, and sends them to the queue as one pipeline.
import EventLoop
import Model
import PatternKit
import Queues

final class OutcomeBatch {
    /// Gets the queue's answer, or nil if the command must be sent again by itself.
    typealias Receiver = (QueueResult?) -> Void

    /// The longest wait of an outcome. Finished jobs run again if the worker is killed meanwhile.
    private static let delay: TimeSpan = .milliseconds(10)
    /// A batch is full with this many bytes of results.
    private static let fullBytes: Int = 256 << 10

    private let service: any QueueService
    private let timer: LoopTimer
    private var commands: [QueueCommand] = []
    private var receivers: [Receiver] = []
    private var bytes: Int = 0

    init(loop: EventLoop, service: any QueueService) {
        self.service = service
        timer = LoopTimer(loop: loop)
    }

    func add(_ command: QueueCommand, then receiver: @escaping Receiver) {
        if commands.isEmpty { timer.start(after: OutcomeBatch.delay) { [weak self] in self?.send() } }
        commands.append(command)
        receivers.append(receiver)
        if case .complete(_, _, let result) = command { bytes += result.count }
        if commands.count == QueueLimits.pipeline || bytes >= OutcomeBatch.fullBytes { send() }
    }

    func send() {
        guard !commands.isEmpty else { return }
        timer.stop()
        bytes = 0
        let receivers: [Receiver] = exchange(&self.receivers, with: [])
        service.queue(.pipeline(exchange(&commands, with: [])), wait: nil) { answer in
            // A pipeline stops before a command that would fail. Sent alone, that command learns the reason.
            let results: [QueueResult] = if case .success(.pipeline(let results)) = answer { results } else { [] }
            for (at, receiver) in receivers.enumerated() { receiver(at < results.count ? results[at] : nil) }
        }
    }

    func close() { timer.close() }
}
