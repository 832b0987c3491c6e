// Commits the root's notes about slow attempts, in order. It is apart from the ``ResultWriter``, so that a lack of room for
// results does not hold the notes back.
import EventLoop
import Model
import ScatterClient
import ScatterJobs

final class HistoryWriter {
    private let handle: JobHandle
    private let epoch: Int
    private var unsent: [SlowAttempt] = []
    private var isSending: Bool = false
    /// The callbacks that wait for the commit of the first so many notes.
    private var waiting: FIFO<(count: Int, then: () -> Void)> = FIFO()
    private var added: Int = 0
    private let hasSent: LoopCondition = LoopCondition()

    init(_ handle: JobHandle, epoch: Int) {
        self.handle = handle
        self.epoch = epoch
    }

    func add(_ notes: [SlowAttempt]) {
        unsent += notes
        added += notes.count
        guard !isSending else { return }
        isSending = true
        handle.loop.spawn { [self] in
            while case let batch = Array(unsent.prefix(AttemptHistory.perCommand)), !batch.isEmpty {
                unsent.removeFirst(batch.count)
                // The handle repeats the command for as long as that can help, so an error means that this root is over.
                if (try? await handle.send(.noteAttempts(epoch: epoch, batch))) == nil { waiting = FIFO() }
                while let first = waiting.first, first.count <= added - unsent.count { waiting.popFirst()?.then() }
            }
            isSending = false
            hasSent.signal()
        }
    }

    /// Calls back once the notes so far are committed; at once if there are none, and never if this root is over.
    func afterCommit(_ then: @escaping () -> Void) { if isSending { waiting.append((added, then)) } else { then() } }

    var isIdle: Bool { !isSending }

    func flush(within limit: TimeSpan) async {
        let until: MonotonicTime = handle.loop.now + limit
        while isSending, handle.loop.now < until {
            await hasSent.wait(atMost: until - handle.loop.now, on: handle.loop)
        }
    }
}
