// Decodes the chunked transfer coding (RFC 9112 7.1), for requests and responses.
import Model

struct HTTPChunkDecoder: Sendable {
    private enum State {
        case size
        case data(left: Int)
        case dataEnd
        case trailer(left: Int)
    }

    private static let lineLimit = 4_096
    private static let trailerLimit = 65_536

    private let needsCarriageReturn: Bool
    private var state = State.size

    /// - Parameter needsCarriageReturn: refuses lines that end with a bare line feed. Servers set it, because
    ///   disagreeing with a proxy about where a line ends allows request smuggling.
    init(needsCarriageReturn: Bool) { self.needsCarriageReturn = needsCarriageReturn }

    /// Removes what it can decode from `buffer`, and passes the data to `take`. Extensions and trailers are dropped.
    /// - Returns: whether the body has ended.
    mutating func decode(_ buffer: inout [UInt8], take: (ArraySlice<UInt8>) throws(HTTPError) -> Void)
        throws(HTTPError) -> Bool
    {
        var rest: ArraySlice<UInt8> = buffer[...]
        defer { buffer = Array(rest) }
        while true {
            switch state {
            case .size:
                guard let line = try line(&rest) else { return false }
                guard let size = UInt32(hexadecimal: line.prefix { $0 != 59 && $0 != 32 }) else { throw malformed }
                state = size == 0 ? .trailer(left: HTTPChunkDecoder.trailerLimit) : .data(left: Int(size))
            case .data(let left):
                guard !rest.isEmpty else { return false }
                let data: ArraySlice<UInt8> = rest.prefix(left)
                try take(data)
                rest = rest.dropFirst(data.count)
                state = data.count == left ? .dataEnd : .data(left: left - data.count)
            case .dataEnd:
                guard let line = try line(&rest) else { return false }
                guard line.isEmpty else { throw malformed }
                state = .size
            case .trailer(let left):
                guard let line = try line(&rest) else { return false }
                if line.isEmpty { return true }
                guard line.count <= left else { throw HTTPError(status: 431, message: "too many trailer fields") }
                state = .trailer(left: left - line.count)
            }
        }
    }

    private var malformed: HTTPError { HTTPError(status: 400, message: "malformed chunk") }

    private func line(_ rest: inout ArraySlice<UInt8>) throws(HTTPError) -> ArraySlice<UInt8>? {
        guard let end = rest.prefix(HTTPChunkDecoder.lineLimit).firstIndex(of: 10) else {
            guard rest.count < HTTPChunkDecoder.lineLimit else { throw malformed }
            return nil
        }
        var line: ArraySlice<UInt8> = rest[..<end]
        rest = rest[(end + 1)...]
        if line.last == 13 { line = line.dropLast() } else if needsCarriageReturn { throw malformed }
        guard !line.contains(13) else { throw malformed }
        return line
    }
}
