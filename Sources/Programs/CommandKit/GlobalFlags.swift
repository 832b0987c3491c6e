// Declares the global options to the argument parser, only so that they appear in the help, the manual and the
// completions. `GlobalOptions` removes them from the arguments before the parser runs, so that they can stand anywhere
// before `--`.
import ArgumentParser

/// All global options. This type repeats the options of ``GlobalFlagsButKey`` instead of nesting that group: in debug
/// builds, each level of groups multiplies the time that the parser takes to check itself, and the tests start
/// thousands of commands.
package struct GlobalFlags: ParsableArguments {
    package static let title = "Options of every command"

    @Option(help: Help.address) package var address: String?
    @Option(help: Help.timeout) package var timeout: String?
    @Flag(help: Help.json) package var json = false
    @Flag(help: Help.noColor) package var noColor = false
    @Flag(help: Help.trace) var trace = false
    @Option(name: [.long, .customLong("key-file")], help: Help.keyFile, completion: .file())
    package var key: String?

    package init() {}
}

/// The global options without `--key`. Commands that have a `--key` of their own use this group. So does the root
/// command, because it would otherwise consume the `--key` that is meant for such a subcommand.
package struct GlobalFlagsButKey: ParsableArguments {
    @Option(help: Help.address) package var address: String?
    @Option(help: Help.timeout) var timeout: String?
    @Flag(help: Help.json) package var json = false
    @Flag(help: Help.noColor) package var noColor = false
    @Flag(help: Help.trace) var trace = false
    @Option(help: Help.keyFile, completion: .file()) var keyFile: String?

    package init() {}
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
