// The frames that structure every stream between nodes, clients and pods.
import Model

/// A message on a stream:
///
///     length u32 (of what follows) | kind u8 | channel u32 | payload
///
/// `kind` is the type of the message. `channel` separates the exchanges that share a connection (0 if there is
/// only one). The first frame of a connection (`Hello`) agrees on the version of the format, so the other frames
/// do not contain it.
public struct Frame: Hashable, Sendable {
    public static let headerBytes = 9

    public var kind: UInt8
    public var channel: UInt32
    public var payload: [UInt8]

    public init(kind: UInt8, channel: UInt32, payload: [UInt8]) {
        self.kind = kind
        self.channel = channel
        self.payload = payload
    }

    /// Appends the encoded frame. The payload may have at most ``Limits/frameBytes`` − 5 bytes; a larger one is a bug
    /// in the caller.
    public func encode(into writer: inout ByteWriter) {
        precondition(payload.count <= Limits.frameBytes - 5, "frame over the limit")
        writer.u32(UInt32(payload.count + 5))
        writer.u8(kind)
        writer.u32(channel)
        writer.raw(payload)
    }

    public var encoded: [UInt8] {
        var writer = ByteWriter(capacity: payload.count + Frame.headerBytes)
        encode(into: &writer)
        return writer.bytes
    }
}

/// Splits a stream of bytes into frames. Memory is limited to one frame, because a length over the limit is refused as
/// soon as its four bytes have arrived.
public struct FrameDecoder: Sendable {
    private var buffer: [UInt8] = []
    private var start = 0
    /// A large frame whose payload is still arriving. Its bytes go straight into the payload, bypassing `buffer`.
    private var large: Frame?
    private var missing = 0
    /// Maximum size of a received frame without its header. The limit may be raised later.
    public var limit: Int

    public init(limit: Int = Limits.frameBytes) { self.limit = limit }

    /// Number of buffered bytes that are not a complete frame yet.
    public var pendingBytes: Int { buffer.count - start + (large.map { Frame.headerBytes + $0.payload.count } ?? 0) }

    public mutating func feed(_ bytes: some Sequence<UInt8>) {
        guard missing == 0 else { return feed(ArraySlice(bytes)) }
        forgetConsumed()
        buffer.append(contentsOf: bytes)
    }

    /// Faster version for array slices, which are appended as a block of memory.
    public mutating func feed(_ bytes: ArraySlice<UInt8>) {
        forgetConsumed()
        guard missing > 0 else { return buffer.append(contentsOf: bytes) }
        bytes.withUnsafeBytes { feed(raw: $0) }
    }

    public mutating func feed(raw: UnsafeRawBufferPointer) {
        forgetConsumed()
        let bytes = raw.assumingMemoryBound(to: UInt8.self)
        let taken = min(missing, raw.count)
        if taken > 0 { large?.payload.append(contentsOf: UnsafeBufferPointer(rebasing: bytes[..<taken])) }
        buffer.append(contentsOf: UnsafeBufferPointer(rebasing: bytes[taken...]))
        missing -= taken
    }

    private mutating func forgetConsumed() {
        guard start > 0, start == buffer.count || start >= 65_536 else { return }
        buffer.removeFirst(start)
        start = 0
    }

    /// Ends the framing and returns the bytes after the last frame. Used when the connection continues as a raw stream.
    public mutating func takePending() -> [UInt8] {
        defer { (buffer, start, large, missing) = ([], 0, nil, 0) }
        var writer = ByteWriter()
        if let large {
            writer.u32(UInt32(5 + large.payload.count + missing))
            writer.u8(large.kind)
            writer.u32(large.channel)
            writer.raw(large.payload)
        }
        return writer.bytes + buffer[start...]
    }

    /// Returns the next complete frame, or nil if more bytes are needed. After an error, the stream cannot be
    /// read further.
    public mutating func next() throws(WireError) -> Frame? {
        if large != nil { return missing == 0 ? large.take() : nil }
        guard pendingBytes >= 4 else { return nil }
        var reader = ByteReader(buffer[start...])
        let length = Int(try reader.u32())
        guard length <= limit else { throw .tooLong(at: 0, length: length, limit: limit) }
        guard length >= 5 else { throw .invalid(at: 0, what: "frame length") }
        let isComplete: Bool = pendingBytes >= 4 + length
        guard isComplete || length > 256 << 10 && pendingBytes >= Frame.headerBytes else { return nil }
        let kind = try reader.u8()
        let channel = try reader.u32()
        guard isComplete else {
            large = Frame(kind: kind, channel: channel, payload: [])
            large?.payload.reserveCapacity(length - 5)
            missing = length - 5 - reader.remaining
            large?.payload.append(contentsOf: buffer[(start + Frame.headerBytes)...])
            start = buffer.count
            return nil
        }
        let payload = Array(try reader.raw(length - 5))
        start += 4 + length
        if start == buffer.count {
            buffer.removeAll(keepingCapacity: buffer.capacity <= 1 << 20)
            start = 0
        }
        return Frame(kind: kind, channel: channel, payload: payload)
    }
}
