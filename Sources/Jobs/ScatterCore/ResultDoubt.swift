// A reason to distrust the result of a command that has succeeded. Clients warn about it, and the cache does not reuse
// such a result. A stored result has no field for the reason, so it is recognised in the standard error.
import Model

public enum ResultDoubt: Sendable {
    case killedProcesses
    case missingProgram
    case uncheckedAnswer
    case nearbyKill

    /// The line that a leaf appends to the standard error if it could not verify that an answer of a long-lived program
    /// belongs to its shard. Stored results contain this text, so it must never change.
    public static let uncheckedNotice: String =
        "the program did not wait for input after this answer, so a surplus line could not have been noticed; use --tagged"

    /// The same if a process in a cgroup that the command shares with others was killed, and the command shows no sign of it.
    public static let nearbyKillNotice: String =
        "a process on its host was killed for lack of memory meanwhile, probably one of another command"

    public init?(standardError: [UInt8]) {
        let trimmed: ArraySlice<UInt8>? = standardError.lastIndex { $0 != 10 }.map { standardError[...$0] }
        func ends(_ line: ArraySlice<UInt8>?, with text: String) -> Bool {
            line?.suffix(text.utf8.count).elementsEqual(text.utf8) ?? false
        }
        // As in `./script: 1: tool: not found`, `sh: tool: not found` and `bash: line 1: tool: command not found`.
        func isMissingProgram(_ line: ArraySlice<UInt8>) -> Bool {
            guard ends(line, with: ": not found") else { return ends(line, with: ": command not found") }
            let parts: [ArraySlice<UInt8>] = line.split(separator: UInt8(ascii: ":"))
            let place: Substring? =
                parts.count == 4 ? String(decoding: parts[1], as: UTF8.self).split(separator: " ").last : nil
            return ends(parts.first, with: "sh") || place.flatMap { Int($0) } != nil
        }
        func hasMissingProgram() -> Bool {
            var start: Int = 0
            while start < standardError.count {
                let end: Int = standardError.withUnsafeBytes { $0.find(10, from: start) } ?? standardError.count
                if end > start, standardError[end - 1] == UInt8(ascii: "d"),
                    isMissingProgram(standardError[start..<end])
                {
                    return true
                }
                start = end + 1
            }
            return false
        }
        if ends(trimmed, with: AttemptFacts.killedProcessesNotice) {
            self = .killedProcesses
        } else if ends(trimmed, with: ResultDoubt.uncheckedNotice) {
            self = .uncheckedAnswer
        } else if hasMissingProgram() {
            self = .missingProgram
        } else if ends(trimmed, with: ResultDoubt.nearbyKillNotice) {
            self = .nearbyKill
        } else {
            return nil
        }
    }

    /// - Parameter who: such as `shard 3`.
    /// - Parameter node: where it ran, since often only one host lacks a program.
    public func warning(about who: String, on node: String) -> String {
        switch self {
        case .killedProcesses: "\(who): \(AttemptFacts.killedProcessesNotice)"
        case .uncheckedAnswer: "\(who): \(ResultDoubt.uncheckedNotice)"
        case .nearbyKill: "\(who) on node \(node): \(ResultDoubt.nearbyKillNotice)"
        case .missingProgram:
            "\(who) succeeded, but its shell did not find a program on node \(node), so its result may be wrong; "
                + "see its standard error"
        }
    }
}
