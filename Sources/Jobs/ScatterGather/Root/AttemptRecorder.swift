// Sends the new lines of the ``GatherAttemptRecord`` to the root's own node, a few times a second.
import EventLoop
import Model

final class AttemptRecorder {
    static let pause = TimeSpan.milliseconds(200)

    var record: GatherAttemptRecord
    private let loop: EventLoop
    private let gather: String
    private let transport: any GatherTransport
    private let timer: LoopTimer
    private var isTelling = false
    /// False once the node has said that it keeps no record.
    private var isWanted = true
    private let wasTold = LoopCondition()

    init(loop: EventLoop, gather: String, transport: any GatherTransport, wallTime: Int64) {
        (self.loop, self.gather, self.transport, timer) = (loop, gather, transport, LoopTimer(loop: loop))
        record = GatherAttemptRecord(now: loop.now, milliseconds: wallTime)
    }

    func tellSoon() {
        guard !timer.isActive, !isTelling, isWanted, !record.isEmpty else { return }
        timer.start(after: AttemptRecorder.pause) { [weak self] in self?.tell() }
    }

    /// Sends the remaining lines before the job's end removes the root's pod. Takes at most a second.
    func flush() async {
        let until = loop.now + .seconds(1)
        while isWanted, isTelling || !record.isEmpty, loop.now < until {
            tell()
            await wasTold.wait(atMost: until - loop.now, on: loop)
        }
    }

    func close() {
        isWanted = false
        timer.close()
    }

    private func tell() {
        guard !isTelling, isWanted, let piece = record.take() else { return }
        isTelling = true
        transport.record(piece, gather: gather) { [weak self] error in
            guard let self else { return }
            isTelling = false
            switch error?.code {
            case nil: break
            case .badInput, .notAllowed, .notFound: isWanted = false
            default: record.putBack(piece)
            }
            wasTold.signal()
            tellSoon()
        }
    }
}
