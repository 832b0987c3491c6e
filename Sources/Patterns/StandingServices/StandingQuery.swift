// Parses an HTTP request to a standing service (a scatter-gather service whose shards keep running and answer
// requests). Performs no I/O.
import Model
import Wire

struct StandingQuery: Hashable {
    var body: [UInt8]
    var deadline: TimeSpan?
    var minSuccess: Double?

    init(_ request: HTTPRequest) throws(CoterieError) {
        var text: [UInt8]?
        for pair in (request.query ?? "").split(separator: "&") {
            let name: Substring = pair.prefix { $0 != "=" }
            guard let bytes = StandingQuery.decoded(pair.utf8.dropFirst(name.utf8.count + 1)) else {
                throw CoterieError(.badInput, "the parameter \(name) has a malformed percent escape")
            }
            let value = String(decoding: bytes, as: UTF8.self)
            switch name {
            case "q": text = bytes
            case "deadline":
                guard let span = TimeSpan(text: value), span > .zero, span <= StandingLimits.longestDeadline else {
                    throw CoterieError(.badInput, "deadline must be a duration such as 200ms, and at most 1h")
                }
                deadline = span
            case "min-success":
                guard let share = Double(value), (0...1).contains(share) else {
                    throw CoterieError(.badInput, "min-success must be a share from 0 to 1")
                }
                minSuccess = share
            default: throw CoterieError(.badInput, "unknown parameter \(name)", hint: "q, deadline or min-success")
            }
        }
        guard text == nil ? request.method == "POST" : request.body.isEmpty else {
            throw CoterieError(.badInput, "send the request either as the body of a POST or as the parameter q")
        }
        body = text ?? request.body
    }

    /// Decodes a URL-encoded form value. Nil if a percent escape is malformed.
    private static func decoded(_ text: Substring.UTF8View) -> [UInt8]? {
        var (bytes, rest): ([UInt8], Substring.UTF8View) = ([], text)
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "%") {
                guard let high = rest.popFirst(), let low = rest.popFirst(),
                    let value = UInt32(hexadecimal: [high, low])
                else { return nil }
                bytes.append(UInt8(value))
            } else {
                bytes.append(byte == UInt8(ascii: "+") ? 32 : byte)
            }
        }
        return bytes
    }
}
