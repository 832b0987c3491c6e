// Which commands the Redis ambassador refuses, and where reads go. No I/O.
import Model

public struct RedisPolicy: Equatable, Sendable {
    /// Commands such as `flushall` and subcommands such as `config|set`, in lower case.
    public private(set) var denied: Set<String> = []
    /// Permits scripts and functions although commands are denied. By default they are refused as soon as any command
    /// is denied, because a script can run any command.
    public var allowsScripts = false
    /// Where reads go: `--reads`.
    public var reads = RedisAmbassadorOptions.Reads.replicas

    private static let scripting: Set = [
        "eval", "eval_ro", "evalsha", "evalsha_ro", "script", "fcall", "fcall_ro", "function",
    ]

    public init() {}

    /// Adds commands, separated by commas: `FLUSHALL`, `CONFIG SET` or `config|set`.
    public mutating func deny(_ list: String) throws(CoterieError) {
        for item in list.split(separator: ",", omittingEmptySubsequences: false) {
            let words = item.lowercased().split { $0 == " " || $0 == "|" }
            let isPlain = words.joined().allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-".contains($0)) }
            guard (1...2).contains(words.count), isPlain, words.allSatisfy({ $0.count <= 64 }) else {
                throw CoterieError(
                    .badInput, "cannot deny '\(item)': not a command's name",
                    hint: "write FLUSHALL or 'CONFIG SET', with commas between commands; for categories use Redis' ACLs"
                )
            }
            denied.insert(words.joined(separator: "|"))
        }
    }

    /// Why a command is refused; nil if it may pass.
    func refusal(of arguments: RedisArguments) -> String? {
        guard !denied.isEmpty else { return nil }
        // Only the first arguments of a large command are available. If its name or subcommand is not among them, the
        // command cannot be checked and is refused.
        let unexamined = "coterie: the ambassador denies a command whose name is too long"
        guard let name = arguments[0].map(RedisPolicy.word) else { return unexamined }
        if arguments.count > 1, arguments[1] == nil, denied.contains(where: { $0.hasPrefix(name + "|") }) {
            return unexamined
        }
        if denied.contains(name) { return "coterie: the ambassador denies \(name.uppercased())" }
        if let second = arguments[1].map(RedisPolicy.word), denied.contains("\(name)|\(second)") {
            return "coterie: the ambassador denies \(name.uppercased()) \(second.uppercased())"
        }
        guard !allowsScripts, RedisPolicy.scripting.contains(name) else { return nil }
        return
            "coterie: the ambassador denies \(name.uppercased()), because scripts can run denied commands; see --allow-scripts"
    }

    /// A name as Redis compares it: without case, and up to the first zero byte.
    private static func word(_ bytes: ArraySlice<UInt8>) -> String {
        String(decoding: bytes.prefix(65).prefix { $0 != 0 }.map { $0 >= 65 && $0 <= 90 ? $0 | 32 : $0 }, as: UTF8.self)
    }

    /// An invalid command to send to the server in place of a refused one, when the reply must come from the server.
    /// The server answers with an error that quotes `refusal`, and fails any open transaction.
    static func substitute(for refusal: String) -> [UInt8] { RESP.command([Array(refusal.utf8)]) }

    /// The denied names that the server does not have. They are probably misspelt.
    func unknownNames(in table: RedisCommandTable) -> [String] {
        denied.sorted().filter { name in
            let words = name.split(separator: "|").map { CommandName(String($0)) }
            guard let command = words[0] else { return false }
            guard let entry = table.entries[command] else { return true }
            guard words.count == 2, let subcommand = words[1], !entry.subcommands.isEmpty else { return false }
            return entry.subcommands[subcommand] == nil
        }
    }
}
