// Writes a client's requests to a store no faster than the node confirms them: see ``Transport/UploadWindow``.
import Model
import Transport

/// Belongs to one stream. Confined to its loop.
final class PacedUpload {
    /// The bytes that were given to ``write(_:now:)``, sent or not.
    private(set) var writtenBytes: Int = 0
    /// Whether the window applies. Otherwise everything is sent at once.
    var isLimited: Bool = false

    private let stream: RawStream
    private var confirmations: Confirmations = Confirmations()
    private var window: UploadWindow = UploadWindow()
    private var unsent: FIFO<[UInt8]> = FIFO()
    /// How much of the first of `unsent` has left.
    private var offset: Int = 0

    init(to stream: RawStream) { self.stream = stream }

    var confirmedBytes: Int { confirmations.bytes }

    func write(_ bytes: [UInt8], now: MonotonicTime) {
        writtenBytes += bytes.count
        unsent.append(bytes)
        send(now: now)
    }

    /// Takes the channel number of a `present` frame. Returns how many more bytes it confirms; nil if the node confirms none.
    func confirm(channel: UInt32, now: MonotonicTime) -> Int? {
        guard let more = confirmations.take(channel: channel) else { return nil }
        window.confirmed(more, now: now)
        return more
    }

    /// Sends what the window allows.
    func send(now: MonotonicTime) {
        while let bytes = unsent.first, case let room = isLimited ? window.room(now: now) : .max, room > 0 {
            let part: ArraySlice<UInt8> = bytes[offset...].prefix(room)
            window.sent(part.count)
            offset = part.endIndex < bytes.count ? part.endIndex : 0
            if offset == 0 { _ = unsent.popFirst() }
            stream.write(whole: part.count == bytes.count ? bytes : Array(part))
        }
    }
}
