// Turns the entries of a container's log into what readers get.
import Model

/// The lines as a container has written them: the parts of a long line are joined again.
public struct LogText: Sendable {
    private let prefix: [UInt8]
    private let showsTimes: Bool
    private var isOpen: Bool = false

    /// - Parameter origin: precedes each line, in brackets.
    public init(origin: String?, showsTimes: Bool = false) {
        prefix = origin.map { Array("[\($0)] ".utf8) } ?? []
        self.showsTimes = showsTimes
    }

    public mutating func bytes(of lines: LogLines) -> [UInt8] {
        var out: [UInt8] = []
        out.reserveCapacity(lines.bytes.count)
        for line in lines { append(line, to: &out) }
        return out
    }

    public mutating func append(_ line: LogLine, to out: inout [UInt8]) {
        if !isOpen { out.append(contentsOf: prefix) }
        if !isOpen, showsTimes { out.append(contentsOf: line.bytes.prefix(31)) }
        out.append(contentsOf: line.text)
        isOpen = line.isPartial
        if !isOpen { out.append(10) }
    }
}

extension LogLines {
    /// The JSON document of each entry, between `opening` and `closing`.
    public func documents(from origin: [JSONValue.Member] = [], opening: String = "", closing: String = "\n") -> [UInt8]
    {
        var out: [UInt8] = []
        for line in self {
            out.append(contentsOf: opening.utf8)
            out.append(contentsOf: line.document(from: origin).utf8)
            out.append(contentsOf: closing.utf8)
        }
        return out
    }

    /// `TIME STREAM TEXT` for each entry, as valid UTF-8.
    public var listing: [UInt8] {
        var out: [UInt8] = []
        for line in self {
            out.append(contentsOf: line.bytes.prefix(38))
            out.append(contentsOf: line.bytes.dropFirst(LogLine.headBytes))
        }
        return Array(String(decoding: out, as: UTF8.self).utf8)
    }
}
