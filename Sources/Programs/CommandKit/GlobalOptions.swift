// Parses the options that every command understands (docs/reference/cli.md, Global options). They are accepted anywhere before
// `--`, because they are removed from the arguments before the command itself is parsed.
import Client
import Model

/// The global options, from flags and environment variables.
package struct GlobalOptions: Sendable {
    /// The nodes to ask, from `--address` or `COTERIE_ADDRESS`; nil if neither is given.
    package var given: GivenAddresses?
    package var keyFile: String?
    package var timeout: TimeSpan = .seconds(30)
    package var timeoutGiven = false
    package var json = false
    package var noColor = false
    var trace = false

    package var hasAddressFlag: Bool { given?.origin == "--address" }

    /// The arguments without the global options.
    package var rest: [String] = []

    /// True for a global flag that means something else in this command: `queue put --key K` sets a deduplication key,
    /// and `create secret tls --key FILE` names a private key.
    private static func isOwnFlag(_ flag: String, words: [String]) -> Bool {
        flag == "--key" && (words.starts(with: ["queue", "put"]) || words.starts(with: ["create", "secret", "tls"]))
    }

    init(arguments: [String]) throws(CoterieError) {
        var words: [String] = []
        var addressText = environment("COTERIE_ADDRESS")
        var origin = "COTERIE_ADDRESS"
        keyFile = environment("COTERIE_KEY_FILE")
        noColor = environment("NO_COLOR") != nil
        var i = 0
        while i < arguments.count {
            let argument = arguments[i]
            if argument == "--" {
                rest.append(contentsOf: arguments[i...])
                break
            }
            let (flag, inline) = GlobalOptions.split(argument)
            func value() throws(CoterieError) -> String {
                if let inline { return inline }
                i += 1
                guard i < arguments.count, arguments[i] != "--" else {
                    throw CoterieError(.badInput, "\(flag) needs a value", hint: "see coterie --help")
                }
                return arguments[i]
            }
            switch flag {
            case "--json": json = true
            case "--no-color": noColor = true
            case "--trace": trace = true
            case "--address":
                addressText = try value()
                origin = "--address"
            case "--key" where !GlobalOptions.isOwnFlag(flag, words: words): keyFile = try value()
            case "--key-file": keyFile = try value()
            case "--timeout":
                let text = try value()
                guard let span = TimeSpan(text: text), span > .zero else {
                    throw CoterieError(.badInput, "--timeout \(text) is not a duration", hint: "use 250ms, 3s or 5m")
                }
                timeout = span
                timeoutGiven = true
            default:
                rest.append(argument)
                if !argument.hasPrefix("-") { words.append(argument) }
            }
            i += 1
        }
        if let addressText { given = try GivenAddresses(addressText, origin: origin) }
    }

    private static func split(_ argument: String) -> (String, String?) {
        guard argument.hasPrefix("--"), let equals = argument.firstIndex(of: "=") else { return (argument, nil) }
        return (String(argument[..<equals]), String(argument[argument.index(after: equals)...]))
    }
}

package func environment(_ name: String) -> String? { environmentVariable(name) }
