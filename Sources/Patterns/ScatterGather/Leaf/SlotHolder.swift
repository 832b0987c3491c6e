// A leaf's turn on a core of its node. If the node cannot be asked, the leaf runs without a slot rather than not at all.
import EventLoop
import Model
import Protocol

final class SlotHolder {
    /// A leaf that always has shards in flight lets others run after this long.
    static let timeSlice = TimeSpan.milliseconds(250)

    private enum State: Equatable {
        case none, wanted
        case held(since: MonotonicTime)
    }

    private let loop: EventLoop
    private var onChange: (() -> Void)?
    private var stream: (any GatherStream)?
    private var isDialling = true
    private var state = State.none

    init(loop: EventLoop, transport: any GatherTransport, onChange: @escaping () -> Void) {
        (self.loop, self.onChange) = (loop, onChange)
        loop.spawn { [self] in
            let isLost = LoopCondition()
            while self.onChange != nil {
                let stream = try? await transport.dial(ContentService.slots, timeout: .seconds(2))
                guard self.onChange != nil else { return stream?.close() ?? () }
                (self.stream, isDialling, state) = (stream, false, .none)
                stream?.start(
                    onBytes: { [weak self] _ in self?.granted() }, onEnd: isLost.signal,
                    onClose: { _ in isLost.signal() })
                self.onChange?()
                if stream != nil { await isLost.wait() }
                stream?.close()
                self.stream = nil
                self.onChange?()
                await loop.sleep(.seconds(1))
            }
        }
    }

    /// Whether a shard may start now. If not, `onChange` is called when that may have changed.
    func acquire() -> Bool {
        guard let stream else { return !isDialling }
        switch state {
        case .held(let since): return loop.now - since < SlotHolder.timeSlice
        case .wanted: return false
        case .none:
            state = .wanted
            stream.write([SlotMessage.want.rawValue])
            return false
        }
    }

    /// Nothing runs. With `unlessFresh`, the slot is kept for the rest of its time slice.
    func release(unlessFresh: Bool) {
        guard case .held(let since) = state, !isUnused, !unlessFresh || loop.now - since >= SlotHolder.timeSlice else {
            return
        }
        state = .none
        stream?.write([SlotMessage.release.rawValue])
    }

    private var isUnused = false

    private func granted() {
        guard state == .wanted else { return }
        state = .held(since: loop.now)
        isUnused = true
        onChange?()
        isUnused = false
        // The shard that wanted the slot may be gone.
        onChange?()
    }

    func close() {
        onChange = nil
        stream?.close()
        stream = nil
    }
}
