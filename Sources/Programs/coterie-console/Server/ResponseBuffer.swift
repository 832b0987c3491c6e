// The part of a streamed response that has not been sent yet, compressed off the loop if the client wants that.
import EventLoop
import Model

/// Confined to the loop.
final class ResponseBuffer {
    /// Called when there is more to take, or the body is complete.
    var onReady: () -> Void = {}
    var onFailure: () -> Void = {}
    /// The bytes that the buffer holds.
    private(set) var count: Int = 0

    private let loop: EventLoop
    /// Nil without compression, and once the end has been encoded.
    private var encoder: GzipEncoder?
    private var plain: [UInt8] = []
    private var ready: FIFO<ArraySlice<UInt8>> = FIFO()
    private var current: ArraySlice<UInt8> = []
    private var isEncoding: Bool = false
    private var hasEnded: Bool = false

    init(loop: EventLoop, encoder: GzipEncoder?) {
        self.loop = loop
        self.encoder = encoder
    }

    var isComplete: Bool { hasEnded && encoder == nil && count == 0 }

    func append(_ bytes: ArraySlice<UInt8>) {
        count += bytes.count
        if encoder != nil {
            plain += bytes
        } else {
            // A small slice must not keep a large array alive.
            ready.append(bytes.count < 256 << 10 ? Array(bytes)[...] : bytes)
        }
        advance()
    }

    func end() {
        hasEnded = true
        advance()
    }

    /// Moves bytes into `target`, and returns their number.
    func take(into target: UnsafeMutableRawBufferPointer) -> Int {
        var filled: Int = 0
        while filled < target.count, let next = current.isEmpty ? ready.popFirst() : current {
            let part: ArraySlice<UInt8> = next.prefix(target.count - filled)
            part.withUnsafeBytes { UnsafeMutableRawBufferPointer(rebasing: target[filled...]).copyMemory(from: $0) }
            current = part.count == next.count ? [] : next.dropFirst(part.count)
            filled += part.count
        }
        count -= filled
        return filled
    }

    private func advance() {
        guard let encoder else { return onReady() }
        guard !isEncoding, hasEnded || !plain.isEmpty else { return }
        isEncoding = true
        loop.spawn { [self] in
            let (piece, isLast): ([UInt8], Bool) = (plain, hasEnded)
            plain = []
            let packed: [UInt8]? = await loop.computing(over: piece.count) { encoder.encode(piece, isLast: isLast) }
            guard let packed else { return onFailure() }
            count += packed.count - piece.count
            ready.append(packed[...])
            isEncoding = false
            if isLast { self.encoder = nil } else { advance() }
            onReady()
        }
    }
}
