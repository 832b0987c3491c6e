// Cuts the output of a `StreamProcess` into answers, and matches them with the requests.
import Glibc
import Model

struct StreamAnswers {
    struct Answer {
        var id: UInt64
        var bytes: [UInt8]
        /// Whether more of this request's answer follows.
        var isPiece: Bool = false
    }

    /// The bit in a frame's length that makes the frame a piece. No text begins with it and a length within the limit.
    private static let pieceBit: Int = 1 << 31

    private struct Request {
        var id: UInt64
        var lines: Int
        /// The offset of the request in the child's input.
        var start: UInt64
    }

    private let framing: StreamProcess.Framing
    private let sizeLimit: Int
    private var pending = FIFO<Request>()
    /// The part of the oldest request's answer that has arrived.
    private var partial: [UInt8] = []
    private var partialLines = 0
    private var frameLength = 0
    private var lengthBytes = 0
    var takesPieces: Bool = false

    init(framing: StreamProcess.Framing, sizeLimit: Int) {
        self.framing = framing
        self.sizeLimit = sizeLimit
    }

    var pendingCount: Int { pending.count }

    /// Whether a newline would complete an answer whose last line has begun.
    var lacksOnlyNewline: Bool {
        framing == .lines && pending.first?.lines == partialLines + 1 && (partial.last ?? 10) != 10
    }

    mutating func expect(_ id: UInt64, lines: Int, at start: UInt64) {
        pending.append(Request(id: id, lines: lines, start: start))
    }

    /// Forgets and returns the requests that have no answer.
    mutating func abandon() -> [UInt64] { pending.takeAll().map(\.id) }

    /// Returns the answers that `bytes` complete. If the bytes break the protocol, this throws and returns no answer.
    /// `inputConsumed` is an upper bound on the input bytes that the child has read: the child cannot be answering a
    /// request that starts beyond it.
    mutating func take(_ bytes: UnsafeRawBufferPointer, inputConsumed: UInt64) throws(CoterieError) -> [Answer] {
        var complete: [Answer] = []
        var offset = 0
        var answered: Int = 0
        while answered < pending.count {
            let request: Request = pending[answered]
            if request.lines > 0 {
                guard offset < bytes.count, request.start < inputConsumed else { break }
                let isWhole: Bool =
                    framing == .lines ? try readLines(request.lines, bytes, &offset) : try readFrame(bytes, &offset)
                guard isWhole else { break }
            }
            let isPiece: Bool = frameLength >= StreamAnswers.pieceBit
            complete.append(Answer(id: request.id, bytes: partial, isPiece: isPiece))
            if !isPiece { answered += 1 }
            partial = []
            partialLines = 0
            frameLength = 0
            lengthBytes = 0
        }
        guard offset == bytes.count else {
            let unit: String = framing == .lines ? "line" : "frame"
            throw CoterieError(
                .failed, "the command wrote output that answers no request: \(StreamAnswers.excerpt(bytes[offset...]))",
                hint: "it must write exactly one \(unit) for each \(unit) that it reads; "
                    + "print messages to standard error" + (framing == .lines ? ", or use tagged lines" : ""))
        }
        for _ in 0..<answered { pending.popFirst() }
        return complete
    }

    private mutating func readLines(_ wanted: Int, _ bytes: UnsafeRawBufferPointer, _ offset: inout Int)
        throws(CoterieError) -> Bool
    {
        let (lines, end) = StreamAnswers.skipLines(wanted - partialLines, in: bytes, from: offset)
        guard end - offset <= sizeLimit - partial.count else { throw StreamAnswers.tooLarge(sizeLimit) }
        partial += UnsafeRawBufferPointer(rebasing: bytes[offset..<end])
        partialLines += lines
        offset = end
        return partialLines == wanted
    }

    private mutating func readFrame(_ bytes: UnsafeRawBufferPointer, _ offset: inout Int) throws(CoterieError) -> Bool {
        while lengthBytes < 4 {
            guard offset < bytes.count else { return false }
            frameLength = frameLength << 8 | Int(bytes[offset])
            lengthBytes += 1
            offset += 1
        }
        let length: Int = takesPieces ? frameLength & ~StreamAnswers.pieceBit : frameLength
        guard length <= sizeLimit else {
            let prefix: String = withUnsafeBytes(of: UInt32(frameLength).bigEndian) { StreamAnswers.excerpt($0[...]) }
            throw CoterieError(
                .tooLarge,
                "the command announced a frame of \(frameLength) bytes, \(prefix), and the limit is \(sizeLimit)",
                hint: "start each answer with its length as 4 big-endian bytes; print messages to standard error")
        }
        let end: Int = min(bytes.count, offset + length - partial.count)
        partial.reserveCapacity(length)
        partial += UnsafeRawBufferPointer(rebasing: bytes[offset..<end])
        offset = end
        return partial.count == length
    }

    /// Skips up to `limit` newlines. `end` is the offset after the last of them, or the end of the bytes if there are
    /// fewer.
    static func skipLines(_ limit: Int, in bytes: UnsafeRawBufferPointer, from start: Int) -> (lines: Int, end: Int) {
        guard let base = bytes.baseAddress else { return (0, start) }
        var (lines, end) = (0, start)
        while lines < limit {
            guard let found = memchr(base + end, 10, bytes.count - end) else { return (lines, bytes.count) }
            end = UnsafeRawPointer(found) - base + 1
            lines += 1
        }
        return (lines, end)
    }

    static func tooLarge(_ limit: Int) -> CoterieError {
        CoterieError(
            .tooLarge, "the command's answer exceeds the limit of \(limit) bytes",
            hint: "end each line with a newline, or send fewer lines in a request")
    }

    static func excerpt(_ bytes: Slice<UnsafeRawBufferPointer>) -> String {
        String(decoding: bytes.prefix(60), as: UTF8.self).debugDescription
    }
}
