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
                for byte in bytes { self?.onEvent?(SlotHolder.event(byte)) }
            }, onEnd: isLost.signal, onClose: { _ in isLost.signal() })
        onEvent?(.connected)
        await isLost.wait()
        self.stream = nil
    }

    private static func event(_ byte: UInt8) -> SlotEvent {
        switch SlotMessage(rawValue: byte) {
        case .dismissed: .dismissed
        case .takeTurns: .takeTurns
        case .grantedApart: .grantedApart
        case .granted, .want, .release, .ready, nil: .granted
        }
    }

    func send(_ request: SlotRequest) {
        let byte: UInt8 =
            switch request {
            case .ready: SlotMessage.ready.rawValue
            case .want: SlotMessage.want.rawValue
            case .wantApart(let limit): SlotMessage.wantApart(crowdLimit: limit)
            case .release: SlotMessage.release.rawValue
            }
        stream?.write([byte])
    }

    func close() {
        onEvent = nil
        stream?.close()
        stream = nil
    }
}
