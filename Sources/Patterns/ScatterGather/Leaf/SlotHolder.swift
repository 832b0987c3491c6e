// The stream over which a leaf asks its node for slots, which are turns on the node's cores. It reconnects until it is
// closed. ``LeafMachine`` decides what to ask for.
import EventLoop
import Model
import Protocol
import ScatterCore

final class SlotHolder {
    private var onEvent: ((SlotEvent) -> Void)?
    private var stream: (any GatherStream)?

    init(loop: EventLoop, transport: any GatherTransport, onEvent: @escaping (SlotEvent) -> Void) {
        self.onEvent = onEvent
        loop.spawn { [self] in
            while self.onEvent != nil {
                if let stream = try? await transport.dial(ContentService.slots, timeout: .seconds(2)) {
                    await serve(stream)
                }
                self.onEvent?(.lost)
                await loop.sleep(.seconds(1))
            }
        }
    }

    private func serve(_ stream: any GatherStream) async {
        defer { stream.close() }
        guard onEvent != nil else { return }
        let isLost = LoopCondition()
        self.stream = stream
        stream.start(
            onBytes: { [weak self] bytes in
                for byte in bytes { self?.onEvent?(byte == SlotMessage.dismissed.rawValue ? .dismissed : .granted) }
            }, onEnd: isLost.signal, onClose: { _ in isLost.signal() })
        onEvent?(.connected)
        await isLost.wait()
        self.stream = nil
    }

    func send(_ request: SlotRequest) {
        let message: SlotMessage =
            switch request {
            case .ready: .ready
            case .want: .want
            case .release: .release
            }
        stream?.write([message.rawValue])
    }

    func close() {
        onEvent = nil
        stream?.close()
        stream = nil
    }
}
