// A failure that the checks have found in a line.
import Model

public struct ShellFailure: Equatable, Sendable {
    enum Kind: String {
        /// The command's exit code is that of the line.
        case own
        /// Without the checks, the line would have gone on, or have ended with another exit code.
        case failed
        case unset
    }

    let kind: Kind
    public let code: Int32
    /// The command, or the name of the variable.
    let subject: String

    /// Takes the failure that has ended the line from the script's notes, each of which is `KIND CODE SUBJECT` and a zero
    /// byte. Notes of other kinds are from a subshell to its parent.
    public init?(notes: [UInt8]) {
        let found: [ShellFailure] = notes.split(separator: 0).compactMap { note in
            let parts: [String] = note.split(separator: UInt8(ascii: " "), maxSplits: 2).map {
                String(decoding: $0, as: UTF8.self)
            }
            guard parts.count == 3, let kind = Kind(rawValue: parts[0]), let code = UInt8(parts[1]), code != 0
            else { return nil }
            return ShellFailure(kind: kind, code: Int32(code), subject: parts[2])
        }
        guard let failure = found.first(where: { !$0.isOwn }) ?? found.first else { return nil }
        self = failure
    }

    /// Judges the exit codes that ``ShellLine/pipelineCall`` has written for these stages.
    public init?(codes: [UInt8], of stages: [ShellLine.Stage]) {
        let codes: [Int32] = String(decoding: codes, as: UTF8.self).split(separator: " ").compactMap { Int32($0) }
        guard codes.count == stages.count else { return nil }
        let failed: Int? = codes.indices.first { index in
            let isExcused: Bool = codes[index] == 141 || codes[index] == 1 && stages[index].answers
            return codes[index] != 0 && !isExcused
        }
        guard let failed else { return nil }
        self.init(kind: failed == codes.count - 1 ? .own : .failed, code: codes[failed], subject: stages[failed].text)
    }

    private init(kind: Kind, code: Int32, subject: String) {
        (self.kind, self.code, self.subject) = (kind, code, subject)
    }

    /// Whether `--ok-exit` may excuse it.
    public var isOwn: Bool { kind == .own }

    /// - Parameter settingVariables: how the user gives this command a variable, such as `--env NAME=VALUE`.
    public func message(settingVariables: String) -> String {
        let command: String = String(subject.prefix { !$0.isNewline }).clipped(200)
        guard kind == .unset else {
            return "\(command) ended with exit code \(code); if that is harmless, add || true"
        }
        let remedy: String =
            Int(subject) == nil ? "set it with \(settingVariables)" : "a shard has $1 with --args or --files"
        return "the variable $\(subject) is not set; \(remedy), or write ${\(subject):-} if it may be empty"
    }
}
