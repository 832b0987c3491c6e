// Turns the words of a command line into a command, and explains bad usage in one line.
import ArgumentParser
import CommandKit
import Manifests
import Model
import NodeCommands

extension Coterie {
    /// The command that the words describe. Throws a ``Model/CoterieError`` for bad usage, and an error of the parser
    /// for a request such as `--help`.
    static func command(_ words: [String]) throws -> any ParsableCommand {
        try CommandNames.check(words)
        let given: [String] = words.first == "beanstalkd" ? BeanstalkdCommand.separating(words) : words
        let words: [String] = (CommandNames.find(given).type as? any ListCommand.Type)?.joiningLists(in: given) ?? given
        try Limit.options.check(words.count)
        var command: any ParsableCommand
        do {
            command = try parsedAlone(words) ?? parseAsRoot(words)
        } catch  where exitCode(for: error) != .success {
            throw missingTerminator(in: given) ?? usageError(error, given)
        }
        if var listing = command as? any ListCommand {
            listing.splitLists()
            command = listing
        }
        if command is any StrictCommand {
            try refuseRepeats(of: singleOptions(of: command, ifRepeatedIn: words), in: words)
        }
        if let runner = command as? any UserProgramCommand, runner.command.isEmpty {
            let configuration = type(of: runner).configuration
            throw CoterieError(
                .badInput, "\(configuration.commandName ?? ""): a command is needed after --",
                hint: configuration.usage)
        }
        return command
    }

    /// Parses the arguments with only the named subcommand's parser. That is faster: loading the definitions of all
    /// commands takes longer than the rest of the program's start. Returns nil for help and for errors, because their
    /// texts need the whole command tree.
    private static func parsedAlone(_ words: [String]) -> (any ParsableCommand)? {
        let (named, path) = CommandNames.find(words)
        guard named.configuration.subcommands.isEmpty else { return nil }
        let arguments = words.dropFirst(path.count { $0 == " " })
        guard let command = try? named.parseAsRoot(Array(arguments)), type(of: command) == named else { return nil }
        return command
    }

    /// The parser's message in one line, with a pointer to the help.
    static func usageError(_ error: any Error, _ words: [String]) -> CoterieError {
        let first = message(for: error).split(separator: "\n").first.map(String.init) ?? "bad usage"
        var text = first.hasPrefix("Error: ") ? String(first.dropFirst(7)) : first
        if text.hasSuffix(".") { text.removeLast() }
        let (type, path) = CommandNames.find(words)
        if text.hasPrefix("Missing expected") {
            // The missing option may be there, but misspelled.
            if let unknown = unknownOption(in: words, of: type) { return unknown }
            if let help = help(in: error) { text += ": \(help)" }
        }
        return CoterieError(.badInput, text, hint: "see \(path) --help")
    }

    private static func unknownOption(in words: [String], of type: any ParsableCommand.Type) -> CoterieError? {
        let help = helpMessage(for: type, includeHidden: true, columns: HelpText.unwrapped)
        let known = Set(help.split { " ,[]|\n".contains($0) }.filter { $0.hasPrefix("--") })
        let options = words.prefix { $0 != "--" }.filter { $0.hasPrefix("--") }.map { $0.prefix { $0 != "=" } }
        guard let unknown = options.first(where: { !known.contains($0) }) else { return nil }
        return CoterieError(
            .badInput, "Unknown option '\(unknown)'",
            hint: Suggestion.hint(for: String(unknown), among: known.map(String.init).sorted())
                ?? "see \(CommandNames.path(words)) --help")
    }

    /// The description of the option or argument that an error is about.
    private static func help(in error: any Error) -> String? {
        let lines = fullMessage(for: error, columns: HelpText.unwrapped).split(separator: "\n")
        guard let line = lines.first(where: { $0.hasPrefix("Help:  ") })?.dropFirst(7),
            let text = line.firstRange(of: "  ").map({ line[$0.upperBound...] }), !text.isEmpty
        else { return nil }
        return String(text.hasSuffix(".") ? text.dropLast() : text)
    }

    /// The error for a missing `--` before the user's command. Nil if the usage error has another cause.
    private static func missingTerminator(in words: [String]) -> CoterieError? {
        let type = CommandNames.find(words).type
        guard type is any UserProgramCommand.Type, !words.contains("--") else { return nil }
        // The user's command begins after the longest prefix of the words that is a valid command line by itself.
        for end in stride(from: min(words.count - 1, 32), to: 0, by: -1) {
            guard (try? parseAsRoot(words[..<end] + ["--", "command"])) is any UserProgramCommand else { continue }
            let whole = ["coterie"] + words[..<end] + ["--"] + words[end...]
            return CoterieError(
                .badInput, "\(type.configuration.commandName ?? ""): -- is missing before the command",
                hint: whole.joined(separator: " "))
        }
        return nil
    }

    private static func refuseRepeats(of options: [String], in words: [String]) throws(CoterieError) {
        let given = words.prefix { $0 != "--" }.map { word in String(word.prefix { $0 != "=" }) }
        for option in options where given.count(where: { $0 == option }) > 1 {
            throw CoterieError(.badInput, "\(option) is given twice", hint: "give one value")
        }
    }
}
