// Finds where a JSON object ends in a stream of them, without parsing it. No I/O.

/// Tracks strings and bracket depth. The state is kept between calls, so an object of any size can be scanned in
/// pieces.
struct JSONExtent {
    enum Progress: Equatable {
        case complete(end: Int)
        /// The object was cut off, and something else begins here.
        case broken(at: Int)
        case more
    }

    private var depth = 0
    private var isInString = false
    private var isEscaped = false
    /// The last byte outside strings that was not white space.
    private var previous = UInt8(ascii: ",")

    static func isSpace(_ byte: UInt8) -> Bool { byte == 32 || byte == 9 || Lines.isEnding(byte) }

    /// The first call must begin at the object's opening brace.
    mutating func scan(_ bytes: [UInt8], from start: Int) -> Progress {
        var at = start
        while at < bytes.count {
            let byte = bytes[at]
            if isInString {
                if Lines.isEnding(byte) { return .broken(at: at) }
                if byte == UInt8(ascii: "\"") && !isEscaped { isInString = false }
                isEscaped = byte == UInt8(ascii: "\\") && !isEscaped
            } else if !JSONExtent.isSpace(byte) {
                switch byte {
                case UInt8(ascii: "\""): isInString = true
                case UInt8(ascii: "{"):
                    guard ":,[".utf8.contains(previous) else { return .broken(at: at) }
                    depth += 1
                case UInt8(ascii: "["): depth += 1
                case UInt8(ascii: "}"), UInt8(ascii: "]"):
                    depth -= 1
                    if depth == 0 { return .complete(end: at + 1) }
                default: break
                }
                previous = byte
            }
            at += 1
        }
        return .more
    }
}
