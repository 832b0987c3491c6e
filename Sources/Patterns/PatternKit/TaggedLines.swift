// The tagged line protocol of a ``StreamProcess``. Each line of a request is sent as `ID TEXT`, and answered by a line that begins with
// the same id and a space or a tab. The answers may come in any order. Other lines are for the log.
import Model

struct TaggedLines {
    private struct Request {
        var id: UInt64
        /// The number in the id of its first line.
        var first: UInt64
        var answers: [[UInt8]?]
        var missing: Int
        var bytes: Int = 0
    }

    private static let newline: UInt8 = 10
    private static let separators: [UInt8] = Array(" \t".utf8)
    /// An upper bound on the length of an id with its separator.
    private static let idBytes: Int = 40

    /// The prefix of every id. It is random, so that the program's other output cannot be mistaken for an answer.
    private let prefix: [UInt8]
    private let sizeLimit: Int
    private var next: UInt64 = 1
    private var pending: [Request] = []
    /// The bytes of an output line whose newline has not arrived yet.
    private var partial: [UInt8] = []

    init(seed: UInt32, sizeLimit: Int) {
        prefix = Array("r\(String(seed, radix: 36))-".utf8)
        self.sizeLimit = sizeLimit
    }

    var pendingCount: Int { pending.count }
    var lacksOnlyNewline: Bool { !partial.isEmpty }

    /// Returns the request as the program reads it. A missing final newline is added.
    mutating func expect(_ id: UInt64, _ bytes: [UInt8]) -> [UInt8] {
        let first: UInt64 = next
        var tagged: [UInt8] = []
        var rest: ArraySlice<UInt8> = bytes[...]
        while !rest.isEmpty {
            let line: ArraySlice<UInt8> = rest.prefix { $0 != TaggedLines.newline }
            tagged += prefix
            tagged += "\(next) ".utf8
            tagged += line
            tagged.append(TaggedLines.newline)
            rest = rest.dropFirst(line.count + 1)
            next += 1
        }
        let count = Int(next - first)
        pending.append(Request(id: id, first: first, answers: Array(repeating: nil, count: count), missing: count))
        return tagged
    }

    mutating func abandon() -> [UInt64] {
        defer { pending = [] }
        return pending.map(\.id)
    }

    /// Returns the answers that are complete now, in the order of their requests.
    /// - Parameter others: gets the lines that answer nothing.
    mutating func take(_ bytes: UnsafeRawBufferPointer, others: inout [UInt8]) throws(CoterieError)
        -> [StreamAnswers.Answer]
    {
        var offset: Int = 0
        while offset < bytes.count {
            let (lines, end) = StreamAnswers.skipLines(1, in: bytes, from: offset)
            partial += UnsafeRawBufferPointer(rebasing: bytes[offset..<end])
            offset = end
            guard partial.count <= sizeLimit + TaggedLines.idBytes else { throw StreamAnswers.tooLarge(sizeLimit) }
            guard lines > 0 else { break }
            if try !file(partial) { others += partial }
            partial = []
        }
        let count: Int = pending.firstIndex { $0.missing > 0 } ?? pending.count
        defer { pending.removeFirst(count) }
        return pending.prefix(count).map { StreamAnswers.Answer(id: $0.id, bytes: $0.answers.flatMap { $0 ?? [] }) }
    }

    /// Stores an output line as the answer to the request line with its id. Returns false if the line has no id that
    /// was sent.
    private mutating func file(_ line: [UInt8]) throws(CoterieError) -> Bool {
        guard line.starts(with: prefix) else { return false }
        let digits: ArraySlice<UInt8> = line.dropFirst(prefix.count).prefix { (48...57).contains($0) }
        let separator: UInt8 = line[digits.endIndex]
        guard let number = UInt64(String(decoding: digits, as: UTF8.self)), (1..<next).contains(number),
            separator == TaggedLines.newline || TaggedLines.separators.contains(separator)
        else { return false }
        let index: Int = pending.partitioningIndex { $0.first > number } - 1
        guard index >= 0, case let place = Int(number - pending[index].first), pending[index].answers[place] == nil
        else {
            throw CoterieError(
                .failed,
                "the command answered a request twice: \(line.withUnsafeBytes { StreamAnswers.excerpt($0[...]) })",
                hint: "begin only one line with each id")
        }
        let answer: [UInt8] = Array(line[(separator == TaggedLines.newline ? digits.endIndex : digits.endIndex + 1)...])
        pending[index].bytes += answer.count
        guard pending[index].bytes <= sizeLimit else { throw StreamAnswers.tooLarge(sizeLimit) }
        pending[index].answers[place] = answer
        pending[index].missing -= 1
        return true
    }
}
