// A change to the settings of a hosted node, which are stored as its agent's flags.
import Model

package struct AgentFlags: Sendable {
    private static let settings: [String] = [
        "sandbox", "cores", "job-storage", "shared-dir", "cdi-dir", "gpu", "tag", "log-level", "log-format",
        "login-env", "like-ssh", "through-ssh", "nice",
    ]

    /// Pairs of a flag and its value.
    private let given: [String]
    /// The flags that lose their stored values.
    private let replaced: Set<String>

    package init(setting given: [String], unsetting names: [String]) throws(CoterieError) {
        if let unknown = names.first(where: { !AgentFlags.settings.contains($0) }) {
            throw CoterieError(
                .badInput, "--unset \(unknown): there is no such setting",
                hint: AgentFlags.settings.joined(separator: ", "))
        }
        self.given = given
        replaced = Set(AgentFlags.pairs(given).map { $0[0] } + names.map { "--" + $0 })
    }

    /// Returns the stored flags with this change. Sorted by flag, so that equal settings compare equal.
    func applied(to stored: [String]) -> [String] {
        AgentFlags.sorted(AgentFlags.pairs(stored).filter { !replaced.contains($0[0]) }.flatMap { $0 } + given)
    }

    /// Sorts by flag. The values of a repeated flag keep their order.
    static func sorted(_ flags: [String]) -> [String] { pairs(flags).sorted { $0[0] < $1[0] }.flatMap { $0 } }

    private static func pairs(_ words: [String]) -> [[String]] {
        stride(from: 0, to: words.count, by: 2).map { Array(words[$0...].prefix(2)) }
    }
}
