// The request stream to a node's store of job data or logs. A request is a `request` frame. Bulk data may precede it in
// an `item` frame, the attachment, so that it need not be copied out of the encoded request. The store answers on the
// request's channel with `response` or `refused`, and sends `present` every second.
//
// A store that accepts compressed attachments says so in the payload of `present`. A client that wants a compressed
// answer sets `compressionBit` in the request's channel number.
//
// The channel number of `present` confirms the bytes that have arrived (`Transport/Confirmations`). A client that paces
// its upload by that sends `presenceAsk` once, and then also gets a `present` for every 128 KiB.

/// The parameters in which the request streams of different stores differ.
public struct StoreProtocol: Sendable {
    /// The kind of frame that replaces an `item` or a `response` whose payload is compressed with zstd.
    public static let compressedKind: UInt8 = 70
    public static let compressionBit: UInt32 = 1 << 31

    /// The store's name in error messages, such as "log store".
    public let name: String
    public let frameBytes: Int
    /// The maximum number of requests of one stream that are in progress at a time, which bounds the stream's memory.
    /// With 1, answers come in order.
    public let concurrency: Int

    /// Whether the streams use compression. Compression can reorder requests, so it is off if answers must come in
    /// order.
    public var compresses: Bool { concurrency > 1 }

    public init(name: String, frameBytes: Int, concurrency: Int) {
        self.name = name
        self.frameBytes = frameBytes
        self.concurrency = concurrency
    }
}
