// A watchdog such as `(sleep 600; kill $$) &` inherits standard output, but holds no result, unlike `(sleep 4; echo late) &`.
// Only the line's text tells them apart.

enum SilentBackground {
    private static let silent: Set<String> = [
        "", ":", "true", "sleep", "kill", "pkill", "touch", "rm", "[", "test", "exit",
    ]

    /// Whether no subshell that the line starts in the background can print to standard output.
    static func holds(for scanner: ShellScanner) -> Bool {
        func isSilent(_ command: ShellScanner.Command) -> Bool {
            let text: String = String(decoding: command.text, as: UTF8.self)
            if text.hasSuffix(">&2") || text.hasSuffix(">&2 ") { return true }
            return silent.contains(command.name) && command.inner.allSatisfy { scanner.lists[$0].allSatisfy(isSilent) }
        }
        return !scanner.commands.joined().contains { $0.string.contains(">(") || $0.string == "coproc" }
            && scanner.lists.allSatisfy { list in
                list.indices.filter { list[$0].end == "&" }.allSatisfy { index in
                    let begin: Int = AndChains.opener(of: index, in: list) ?? index
                    let start: Int = list[..<begin].lastIndex { !$0.continuesList }.map { $0 + 1 } ?? 0
                    return list[start...index].allSatisfy(isSilent)
                }
            }
    }
}
