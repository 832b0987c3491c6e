// Declares the options of every command for the parser, so that they appear in help, manual and completions. The parser
// never sees them in the arguments: `GlobalOptions` removes them first, so that they can stand anywhere before `--`.
import ArgumentParser

/// Does not contain ``GlobalFlagsButKey`` as a group: in debug builds, each level of groups multiplies the time that the parser takes to
/// check itself, and the tests start thousands of commands.
struct GlobalFlags: ParsableArguments {
    static let title = "Options of every command"

    @Option(help: Help.address) var address: String?
    @Option(help: Help.timeout) var timeout: String?
    @Flag(help: Help.json) var json = false
    @Flag(help: Help.noColor) var noColor = false
    @Flag(help: Help.trace) var trace = false
    @Option(name: [.long, .customLong("key-file")], help: Help.keyFile, completion: .file())
    var key: String?
}

/// The global options without `--key`. For commands that have a `--key` of their own, and for the root command, whose
/// parser would otherwise take that option away.
struct GlobalFlagsButKey: ParsableArguments {
    @Option(help: Help.address) var address: String?
    @Option(help: Help.timeout) var timeout: String?
    @Flag(help: Help.json) var json = false
    @Flag(help: Help.noColor) var noColor = false
    @Flag(help: Help.trace) var trace = false
    @Option(help: Help.keyFile, completion: .file()) var keyFile: String?
}

private enum Help {
    static var keyFile: ArgumentHelp {
        "The cluster's key or a credential, for addresses that are no Unix socket (COTERIE_KEY_FILE)."
    }
    static var address: ArgumentHelp {
        "The nodes to ask: HOST:PORT or unix:PATH, several with commas (COTERIE_ADDRESS)."
    }
    static var timeout: ArgumentHelp { ArgumentHelp("How long to try (default 30s).", valueName: "duration") }
    static var json: ArgumentHelp { "Print one JSON document; streams: one a line." }
    static var noColor: ArgumentHelp { "No colour (NO_COLOR)." }
    static var trace: ArgumentHelp { "Say on standard error where the time of each change went." }
}
