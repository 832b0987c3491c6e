// One ssh session between two hosts, at either end, as a sequence of frames. Confined to the event loop.
import EventLoop
import Model
import Wire

final class TunnelSession {
    /// The ``StreamMultiplexer`` has the lower kinds.
    enum Kind: UInt8 {
        /// A ``Hello``. The host that has logged in speaks first.
        case hello = 128
        /// The number of the multiplexer's next frame in this session.
        case resume
        /// The number of frames that have arrived, in any session. Also serves as a heartbeat.
        case confirm
    }

    struct Hello: HostMessage {
        /// See ``TunnelHost/id``.
        var id: String = ""
        /// Changes when the sender has lost the state of its ``TunnelLink``.
        var epoch: String = ""
        /// The address of the sender's node, once that listens.
        var address: String?
        var news: Neighbours.News?

        mutating func fields(_ field: inout MessageFields) {
            field("id", &id)
            field("epoch", &epoch)
            field("address", &address)
            field("neighbours", &news, mayBeAbsent: true)
        }
    }

    /// Counted in ticks instead of read from the clock, so that a pause of this process is not blamed on the other end.
    static let silenceLimit: Int = 6 * TunnelService.ticksPerSecond

    /// Whether this host has logged in to the other.
    let isOutgoing: Bool
    var onFrame: ((Frame) -> Void)?
    var onBatchEnd: (() -> Void)?
    var onClose: (() -> Void)?
    /// The number of the multiplexer's next frame.
    var nextNumber: UInt64 = .max
    private(set) var silentTicks: Int = 0
    private(set) var isClosed: Bool = false
    private let input: ByteStream
    private let output: ByteStream
    private var decoder: FrameDecoder = FrameDecoder(limit: 1 << 20)
    private var release: (() -> Void)?

    /// `release` ends the process that holds the session.
    init(input: ByteStream, output: ByteStream, isOutgoing: Bool, release: @escaping () -> Void) {
        self.input = input
        self.output = output
        self.isOutgoing = isOutgoing
        self.release = release
        input.onBytes = { [self] in received($0) }
        input.onEnd = { [self] in close() }
        input.onClose = { [self] _ in close() }
        output.onClose = { [self] _ in close() }
        input.resumeReading()
    }

    func write(_ frame: [UInt8]) { output.write(frame) }

    func send(_ hello: Hello) { write(Frame(kind: Kind.hello.rawValue, channel: 0, payload: hello.json.utf8).encoded) }

    func send(_ kind: Kind, number: UInt64) {
        var writer = ByteWriter()
        writer.u64(number)
        write(Frame(kind: kind.rawValue, channel: 0, payload: writer.bytes).encoded)
    }

    static func hello(in frame: Frame) -> Hello? {
        frame.kind == Kind.hello.rawValue ? try? Hello(json: try JSONValue(parsing: frame.payload)) : nil
    }

    func tick() {
        silentTicks += 1
        if silentTicks > TunnelSession.silenceLimit { close() }
    }

    func close() {
        guard !exchange(&isClosed, with: true) else { return }
        input.close()
        output.close()
        (onFrame, onBatchEnd) = (nil, nil)
        release.take()?()
        onClose.take()?()
    }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        silentTicks = 0
        decoder.feed(raw: bytes)
        do { while !isClosed, let frame = try decoder.next() { onFrame?(frame) } } catch { close() }
        onBatchEnd?()
    }
}
