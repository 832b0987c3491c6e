// Carries many streams over the standard input and output of one ssh session, so that neither port forwarding nor
// further sessions are needed. Each stream has its own window, so a slow reader holds up no other stream. The streams take
// turns within a ``LinkWindow``, so a transfer on a slow link does not either. A ``TunnelLink`` brings its own sessions.
// Confined to the event loop.
import EventLoop
import Glibc
import Model
import Wire

final class StreamMultiplexer {
    /// The two ends may be of different releases, so unknown kinds are ignored.
    private enum Kind: UInt8 {
        /// Has the address as text, and is answered by `opened` with 0 or an errno value.
        case open = 1
        case opened, data
        /// Returns a number of bytes to the sender's window.
        case credit
        /// The stream has ended in the sender's direction.
        case end
        /// The sender's stream has failed.
        case reset
        case heartbeat
        /// Has a number of `data` frames that have arrived, and the sender's clock. The first has none, and shows that
        /// the sender's release confirms data.
        case confirmed
        /// The sender has a ``LinkWindow`` from here on, and wants its data confirmed.
        case paced
    }

    private final class Channel {
        let stream: ByteStream
        /// How many more bytes the other end accepts.
        var window: Int = StreamMultiplexer.windowBytes
        /// Bytes that were received, and not yet returned to the other end's window.
        var owed: Int = 0
        /// Bytes that were read, and wait for the stream's turn.
        var unsent: ArraySlice<UInt8> = []

        init(_ stream: ByteStream) { self.stream = stream }
    }

    private static let windowBytes: Int = 1 << 20
    private static let lingerTime: TimeSpan = .seconds(5)
    private static let channelLimit: Int = 20_000

    /// Receives the address of a stream that the other end wants, and answers with the stream or an errno value.
    var onOpen: ((String, @escaping (Result<ByteStream, UVError>) -> Void) -> Void)?
    /// The connection has ended or fallen silent. The owner is expected to end the process.
    var onLoss: (() -> Void)?
    private let write: ([UInt8]) -> Void
    private let queueDelay: TimeSpan
    private let loop: EventLoop
    private var decoder: FrameDecoder = FrameDecoder()
    private var channels: [UInt32: Channel] = [:]
    private var opening: [UInt32: (stream: ByteStream, then: (UInt8) -> Void)] = [:]
    private var lastChannel: UInt32
    private var isClosed: Bool = false
    private var silentSeconds: Int = 0
    /// Nil until the other end has shown that it confirms data.
    private var link: LinkWindow?
    /// The streams with unsent bytes, in the order of their turns.
    private var turns: FIFO<UInt32> = FIFO()
    /// The number of `data` frames to confirm; nil unless the other end wants that.
    private var arrived: UInt32?

    var isIdle: Bool { channels.isEmpty && opening.isEmpty }

    /// If both ends open streams, one must have odd numbers. `write` receives one whole frame at a time.
    init(hasOddNumbers: Bool, queueDelay: TimeSpan, loop: EventLoop, write: @escaping ([UInt8]) -> Void) {
        self.write = write
        self.queueDelay = queueDelay
        self.loop = loop
        lastChannel = hasOddNumbers ? 1 : 0
        confirm(0)
    }

    /// `pending` was already read from `input`. The other end counts as lost after `silenceLimit` seconds of silence.
    convenience init(input: ByteStream, pending: [UInt8] = [], output: ByteStream, silenceLimit: Int, loop: EventLoop) {
        self.init(hasOddNumbers: false, queueDelay: LinkWindow.usualTarget, loop: loop) { output.write($0) }
        decoder.feed(pending)
        input.onBytes = { [self] in received($0) }
        input.onEnd = { [self] in onLoss?() }
        input.onClose = { [self] _ in onLoss?() }
        output.onClose = { [self] _ in onLoss?() }
        input.resumeReading()
        // Count ticks instead of reading the clock, so that a pause of this process is not blamed on the other end.
        LoopTimer(loop: loop).start(every: .seconds(1)) { [self] in
            silentSeconds += 1
            if silentSeconds > silenceLimit { onLoss?() } else { send(.heartbeat, 0) }
        }
    }

    /// Asks the other end to connect to `address`. If `then` receives 0, `stream` is joined to that connection
    /// afterwards. Otherwise it receives an errno value, and the caller keeps the stream.
    func open(_ address: String, for stream: ByteStream, then: @escaping (UInt8) -> Void) {
        repeat { lastChannel &+= 2 } while channels[lastChannel] != nil
        opening[lastChannel] = (stream, then)
        send(.open, lastChannel, Array(address.utf8))
    }

    /// Breaks all streams, at both ends. New ones can be opened afterwards.
    func resetStreams() {
        for (id, channel) in exchange(&channels, with: [:]) {
            StreamMultiplexer.closeGently(channel.stream, loop: loop)
            send(.reset, id)
        }
        for request in exchange(&opening, with: [:]).values { request.then(UInt8(EHOSTUNREACH)) }
    }

    func close() {
        isClosed = true
        (onOpen, onLoss) = (nil, nil)
        resetStreams()
    }

    /// Closes a stream after its reader has had time for the last bytes.
    static func closeGently(_ stream: ByteStream, loop: EventLoop) {
        stream.onBytes = nil
        stream.onEnd = nil
        stream.onDrain = nil
        stream.onClose = nil
        stream.shutdown()
        stream.resumeReading()
        LoopTimer(loop: loop).start(after: lingerTime) { stream.close() }
    }

    private func send(_ kind: Kind, _ id: UInt32, _ payload: [UInt8] = []) {
        if !isClosed { write(Frame(kind: kind.rawValue, channel: id, payload: payload).encoded) }
    }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        silentSeconds = 0
        decoder.feed(raw: bytes)
        do { while let frame = try decoder.next() { try handle(frame) } } catch { onLoss?() }
        confirmArrivals()
    }

    /// To be called after each batch of frames.
    func confirmArrivals() {
        guard let count = arrived, count > 0 else { return }
        arrived = 0
        confirm(count)
    }

    private func confirm(_ count: UInt32) {
        var writer = ByteWriter()
        writer.u32(count)
        writer.i64((loop.now - MonotonicTime.zero).nanoseconds)
        send(.confirmed, 0, writer.bytes)
    }

    private func takeTurns() {
        while link?.hasRoom != false, let id = turns.popFirst() {
            guard let channel = channels[id] else { continue }
            sendData(of: channel, id, limit: link?.frameBytes ?? .max)
            if channel.unsent.isEmpty { throttle(channel) } else { turns.append(id) }
        }
    }

    private func sendData(of channel: Channel, _ id: UInt32, limit: Int = .max) {
        let bytes: ArraySlice<UInt8> = channel.unsent.prefix(limit)
        guard !bytes.isEmpty else { return }
        channel.unsent = bytes.count == channel.unsent.count ? [] : channel.unsent.dropFirst(bytes.count)
        link?.sent(bytes.count, now: loop.now)
        send(.data, id, Array(bytes))
    }

    private func throttle(_ channel: Channel) {
        if channel.window > 0, channel.unsent.isEmpty {
            channel.stream.resumeReading()
        } else {
            channel.stream.pauseReading()
        }
    }

    func handle(_ frame: Frame) throws(WireError) {
        let id: UInt32 = frame.channel
        var reader = ByteReader(frame.payload)
        switch Kind(rawValue: frame.kind) {
        case .open:
            guard channels.count < StreamMultiplexer.channelLimit else { return send(.opened, id, [UInt8(EMFILE)]) }
            onOpen?(String(decoding: frame.payload, as: UTF8.self)) { [self] result in
                switch result {
                case .success(let stream):
                    send(.opened, id, [0])
                    attach(stream, as: id)
                case .failure(let error): send(.opened, id, [UInt8(exactly: -error.code) ?? UInt8(EIO)])
                }
            }
        case .opened:
            let code: UInt8 = try reader.u8()
            guard let request = opening.removeValue(forKey: id) else { return send(.reset, id) }
            request.then(code)
            if code == 0 { attach(request.stream, as: id) }
        case .data:
            arrived? += 1
            guard let channel = channels[id] else { return }
            channel.owed += frame.payload.count
            channel.stream.write(frame.payload)
            // A sender exceeds its window by one read at most.
            if channel.stream.queuedBytes > 8 * StreamMultiplexer.windowBytes {
                channels.removeValue(forKey: id)?.stream.close()
                return send(.reset, id)
            }
            returnCredit(id)
        case .credit:
            channels[id]?.window += Int(try reader.u32())
            channels[id].map(throttle)
        case .confirmed:
            if link == nil {
                link = LinkWindow(target: queueDelay)
                send(.paced, 0)
            }
            link?.confirmed(Int(try reader.u32()), at: MonotonicTime.zero + TimeSpan(nanoseconds: try reader.i64()))
            takeTurns()
        case .paced: arrived = 0
        case .end: channels[id]?.stream.shutdown()
        case .reset:
            if let channel = channels.removeValue(forKey: id) {
                StreamMultiplexer.closeGently(channel.stream, loop: loop)
            }
        case .heartbeat, nil: break
        }
    }

    private func attach(_ stream: ByteStream, as id: UInt32) {
        guard !stream.isClosed, !isClosed else {
            stream.close()
            return send(.reset, id)
        }
        let channel = Channel(stream)
        channels[id] = channel
        stream.onBytes = { [self] bytes in
            if channel.unsent.isEmpty {
                turns.append(id)
                channel.unsent = Array(bytes)[...]
            } else {
                channel.unsent += Array(bytes)
            }
            channel.window -= bytes.count
            takeTurns()
            throttle(channel)
        }
        stream.onDrain = { [self] in returnCredit(id) }
        stream.onEnd = { [self] in
            sendData(of: channel, id)
            send(.end, id)
        }
        stream.onClose = { [self] error in
            sendData(of: channel, id)
            channels[id] = nil
            if error != nil { send(.reset, id) }
        }
        stream.resumeReading()
    }

    private func returnCredit(_ id: UInt32) {
        guard let channel = channels[id], channel.owed >= StreamMultiplexer.windowBytes / 4,
            channel.stream.queuedBytes <= channel.stream.lowWater
        else { return }
        var writer = ByteWriter()
        writer.u32(UInt32(clamping: channel.owed))
        channel.owed = 0
        send(.credit, id, writer.bytes)
    }
}
