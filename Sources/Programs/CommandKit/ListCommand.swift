// Keeps long lists away from ArgumentParser, whose time grows with the square of the number of words.
import ArgumentParser

/// A command whose lists may have thousands of values, such as the files of a shell's wildcard. Before parsing, the
/// values are joined with zero bytes, which no argument can contain. Afterwards they are split again.
package protocol ListCommand: ParsableCommand {
    /// The lists by their option, and the list of positional arguments under "". Must name every list that takes
    /// several words in a row.
    static var lists: [String: WritableKeyPath<Self, [String]>] { get }
}

extension ListCommand {
    /// Shorter command lines are parsed as they are.
    private static var plainWords: Int { 100 }
    /// More than the words that can precede a list in a row: subcommands, an option's value and single arguments.
    private static var leadingWords: Int { 8 }

    /// The same command line with fewer words.
    package static func joiningLists(in words: [String]) -> [String] {
        guard words.count > plainWords else { return words }
        let end: Int = words.firstIndex(of: "--") ?? words.endIndex
        return joiningRuns(in: joiningRepeats(in: words[..<end]), breaksAtOptions: true)
            + joiningRuns(in: Array(words[end...]), breaksAtOptions: false)
    }

    package mutating func splitLists() {
        for list in Self.lists.values {
            self[keyPath: list] = self[keyPath: list].flatMap { word in
                word.utf8.split(separator: 0, omittingEmptySubsequences: false).map {
                    String(decoding: $0, as: UTF8.self)
                }
            }
        }
    }

    /// Adds the value of a repeated option to that of its previous use.
    private static func joiningRepeats(in words: ArraySlice<String>) -> [String] {
        let options: Set<String> = Set(lists.keys).subtracting([""])
        var (rest, joined): (ArraySlice<String>, [String]) = (words, [])
        var lastValue: [String: Int] = [:]
        while let word = rest.popFirst() {
            let option: String = String(word.prefix { $0 != "=" })
            let hasOwnValue: Bool = option != word
            guard options.contains(option), hasOwnValue || rest.first?.hasPrefix("-") == false else {
                joined.append(word)
                continue
            }
            let value: String = hasOwnValue ? String(word.dropFirst(option.count + 1)) : rest.removeFirst()
            // A word after the value may belong to this option too, so the option must then stay in its place.
            let isAlone: Bool = rest.first?.hasPrefix("-") ?? true
            if isAlone, let index = lastValue[option] {
                joined[index] += "\0" + value
            } else {
                joined += hasOwnValue ? [word] : [word, value]
                lastValue[option] = isAlone ? joined.count - 1 : nil
            }
        }
        return joined
    }

    /// Joins the words of each long row.
    private static func joiningRuns(in words: [String], breaksAtOptions: Bool) -> [String] {
        var (joined, run): ([String], Int) = ([], 0)
        for word in words {
            run = breaksAtOptions && word.hasPrefix("-") ? 0 : run + 1
            if run > leadingWords { joined[joined.count - 1] += "\0" + word } else { joined.append(word) }
        }
        return joined
    }
}
