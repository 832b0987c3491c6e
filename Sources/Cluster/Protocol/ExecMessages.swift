// What `coterie exec` and the node of the pod say to each other, as frames on a raw stream:
//
//     client ──start──▶ node    ──output, errors…──▶ client
//            ──input…, inputEnd, size──▶            ──exit or failure──▶
import Model
import Wire

/// A command to run in a container.
public struct ExecRequest: Hashable, Sendable {

    /// The name of the container. Nil if the pod has only one container.
    public var container: String?
    public var command: [String]
    public var hasInput: Bool
    public var terminal: TerminalSize?
    /// The kind of the client's terminal, for the variable TERM.
    public var terminalKind: String

    public init(
        container: String?, command: [String], hasInput: Bool, terminal: TerminalSize?, terminalKind: String = ""
    ) {
        self.container = container
        self.command = command
        self.hasInput = hasInput
        self.terminal = terminal
        self.terminalKind = terminalKind
    }
}

/// Rows and columns of a terminal.
public struct TerminalSize: Hashable, Sendable {
    public var rows: UInt16
    public var columns: UInt16

    public init(rows: UInt16, columns: UInt16) {
        self.rows = rows
        self.columns = columns
    }
}

public enum ExecMessage: Hashable, Sendable {
    public static let frameBytes = 1 << 20

    case start(ExecRequest)
    case input([UInt8])
    case inputEnd
    case size(TerminalSize)
    case output([UInt8])
    case errors([UInt8])
    /// The command's exit code, 128 + signal if a signal ended it.
    case exit(Int32)
    case failure(CoterieError)

    public var encoded: [UInt8] {
        var writer = ByteWriter()
        let kind: UInt8
        switch self {
        case .start(let request):
            kind = 1
            writer.optionalString(request.container)
            writer.count(request.command.count)
            for word in request.command { writer.string(word) }
            writer.bool(request.hasInput)
            writer.optional(request.terminal) { $0.size($1) }
            writer.string(request.terminalKind)
        case .input(let bytes): (kind, writer) = (2, ByteWriter(bytes))
        case .inputEnd: kind = 3
        case .size(let size):
            kind = 4
            writer.size(size)
        case .output(let bytes): (kind, writer) = (5, ByteWriter(bytes))
        case .errors(let bytes): (kind, writer) = (6, ByteWriter(bytes))
        case .exit(let code):
            kind = 7
            writer.u32(UInt32(bitPattern: code))
        case .failure(let error):
            kind = 8
            writer = ByteWriter(error.encoded)
        }
        return Frame(kind: kind, channel: 0, payload: writer.bytes).encoded
    }

    public init(_ frame: Frame) throws(WireError) {
        var reader = ByteReader(frame.payload)
        switch frame.kind {
        case 1:
            var request = ExecRequest(
                container: try reader.optionalString(max: .nameBytes), command: [], hasInput: false, terminal: nil
            )
            for _ in 0..<(try reader.count(max: .execArguments, itemBytes: 1)) {
                request.command.append(try reader.string(max: ExecMessage.frameBytes))
            }
            request.hasInput = try reader.bool()
            request.terminal = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.size() }
            request.terminalKind = try reader.string(max: 64)
            self = .start(request)
        case 2: self = .input(frame.payload)
        case 3: self = .inputEnd
        case 4: self = .size(try reader.size())
        case 5: self = .output(frame.payload)
        case 6: self = .errors(frame.payload)
        case 7: self = .exit(Int32(bitPattern: try reader.u32()))
        case 8: self = .failure(try CoterieError(payload: frame.payload))
        default: throw .invalid(at: 0, what: "kind of message")
        }
    }
}

extension ByteWriter {
    fileprivate init(_ bytes: [UInt8]) {
        self.init(capacity: bytes.count)
        raw(bytes)
    }

    fileprivate mutating func size(_ size: TerminalSize) {
        u16(size.rows)
        u16(size.columns)
    }
}

extension ByteReader {
    fileprivate mutating func size() throws(WireError) -> TerminalSize {
        TerminalSize(rows: try u16(), columns: try u16())
    }
}
