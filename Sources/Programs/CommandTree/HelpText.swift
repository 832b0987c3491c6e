// Lays out help texts. The parser would wrap everything at one width, including examples and tables. This code wraps
// only prose, and moves the global options to the end.
import ArgumentParser
import CommandKit
import Glibc
import JobCommands

enum HelpText {
    /// A width at which the parser wraps nothing.
    static let unwrapped = 100_000
    /// The column at which the descriptions of options begin.
    private static let margin = 26

    /// The width of the terminal, limited so that lines stay readable.
    static var columns: Int {
        if let text = environment("COLUMNS"), let columns = Int(text), columns > 0 { return max(60, min(columns, 120)) }
        var size = winsize()
        guard ioctl(1, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 0 else { return 100 }
        return max(60, min(Int(size.ws_col), 120))
    }

    /// Lays out a help text of the parser. Other messages, such as a version or a completion script, stay unchanged.
    static func laidOut(_ text: String, columns: Int = columns) -> String {
        guard text.hasPrefix("OVERVIEW: "), let usage = text.firstRange(of: "\n\nUSAGE: ") else { return text }
        let overview = text[..<usage.lowerBound].dropFirst("OVERVIEW: ".count)
        var blocks = blocks(of: text[usage.lowerBound...])
        for flags in globalUsage { blocks[0] = blocks[0].replacing(flags, with: "") }
        if blocks[0].hasPrefix("USAGE: coterie scatter "),
            let own = blocks.firstIndex(where: { $0.hasPrefix("OPTIONS:") })
        {
            blocks[own...own] =
                HelpSection.blocks(of: blocks[own], in: ScatterCommand.helpSections) {
                    wrapped("  " + $0, to: columns, margin: 2)
                }[...]
        }
        let about = overview.split(separator: "\n", omittingEmptySubsequences: false)
            .map { isProse($0) ? wrapped($0, to: columns, margin: 0) : String($0) }
        let sections = ordered(Array(blocks.dropFirst()), isRoot: blocks[0].hasSuffix(": coterie <subcommand>"))
            .map { block in
                // The parser appends "SUBCOMMANDS:" to the title of each command group. Remove that.
                block.replacing(": SUBCOMMANDS:", with: ":").split(separator: "\n")
                    .map { wrapped($0, to: columns, margin: margin) }.joined(separator: "\n")
            }
        return ([about.joined(separator: "\n"), blocks[0]] + sections).joined(separator: "\n\n")
    }

    private static func blocks(of text: Substring) -> [String] {
        text.split(separator: "\n\n").map { String($0.drop { $0 == "\n" }) }
    }

    /// The text that the global options add to each usage line, with and without `--key`. Both texts are removed from
    /// usage lines in this order, so the longer one must be first.
    private static let globalUsage = [GlobalFlags.usageString(), GlobalFlagsButKey.usageString()].map { usage in
        String(usage.drop { $0 != " " })
    }

    /// Moves the global options, with `--help` and `--version`, after the command's own options.
    private static func ordered(_ blocks: [String], isRoot: Bool) -> [String] {
        let title = GlobalFlags.title.uppercased() + ":"
        var own: [String] = []
        var global: [Substring] = []
        var shared: [Substring] = []
        for block in blocks {
            var lines = block.split(separator: "\n")
            if lines.first == title[...] {
                global = Array(lines.dropFirst())
                continue
            }
            if lines.first == "OPTIONS:" {
                let isShared = { (line: Substring) in line.hasPrefix("  --version ") || line.hasPrefix("  -h, --help ")
                }
                shared = lines.filter(isShared)
                lines.removeAll(where: isShared)
                guard lines.count > 1 else { continue }
            }
            own.append(lines.joined(separator: "\n"))
        }
        guard !global.isEmpty else { return blocks }
        if isRoot {
            // The root command declares the global options without `--key` (see
            // ``GlobalFlagsButKey``), so take the full list from ``GlobalFlags``.
            let all = GlobalFlags.helpMessage(columns: unwrapped).split(separator: "\n")
            global = all.filter { $0.hasPrefix("  --") }
        }
        let last = title + "\n" + (global + shared).joined(separator: "\n")
        // The help of the root command ends with a pointer to further help.
        guard isRoot, let end = own.popLast() else { return own + [last] }
        return own + [last, end]
    }

    /// True for prose. Examples and tables are not wrapped: they are indented, have columns, or are commands.
    private static func isProse(_ line: Substring) -> Bool {
        !line.hasPrefix(" ") && !line.hasPrefix("coterie ") && !line.contains("   ") && !line.contains("| coterie ")
    }

    private static func wrapped(_ line: Substring, to columns: Int, margin: Int) -> String {
        guard line.count > columns else { return String(line) }
        let indent = String(repeating: " ", count: margin)
        var lines: [String] = []
        var current = String(line.prefix(margin))
        for word in line.dropFirst(margin).split(separator: " ", omittingEmptySubsequences: false) {
            if current.count > margin, current.count + word.count + 1 > columns {
                lines.append(current)
                current = indent + word
            } else {
                current += (current.count > margin ? " " : "") + word
            }
        }
        return (lines + [current]).joined(separator: "\n")
    }
}
