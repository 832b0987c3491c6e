// Sorts a command's options under headings. The parser can give a heading only to a whole group of flags, and the
// groups are formed by which commands share the flags, not by topic.

package struct HelpSection {
    package let title: String
    let introduction: String
    let flags: [String]

    package init(title: String, introduction: String, flags: [String]) {
        self.title = title
        self.introduction = introduction
        self.flags = flags
    }

    /// Splits the parser's block `OPTIONS:` into a block for each section. Options that no section names stay in a
    /// final block.
    /// - Parameter wrap: wraps the text of a section's introduction.
    package static func blocks(of options: String, in sections: [HelpSection], wrap: (String) -> String) -> [String] {
        let lines: [Substring] = options.split(separator: "\n")
        var entries: [String] = []
        for line in lines.dropFirst() {
            // The description of an option with a long name begins on the next line.
            if line.hasPrefix("  -") || entries.isEmpty {
                entries.append(String(line))
            } else {
                entries[entries.count - 1] += "\n" + line
            }
        }
        var blocks: [String] = []
        for section in sections {
            var block: [String] = [section.title.uppercased() + ":"]
            if !section.introduction.isEmpty { block.append(wrap(section.introduction)) }
            for flag in section.flags {
                guard let index = entries.firstIndex(where: { names(in: $0).contains(flag[...]) }) else { continue }
                block.append(entries.remove(at: index))
            }
            blocks.append(block.joined(separator: "\n"))
        }
        return blocks + [(lines.prefix(1).map(String.init) + entries).joined(separator: "\n")]
    }

    /// The spellings with which an entry begins, as in `-0, --null`.
    private static func names(in entry: String) -> [Substring] {
        Array(entry.split { $0.isWhitespace || $0 == "," || $0 == "/" }.prefix { $0.hasPrefix("-") })
    }
}
