// Commands whose arguments are checked more strictly than the parser does.
import ArgumentParser

/// A command that is mostly written into manifests, where a mistake is noticed late. Refuses an option that is given
/// twice although it takes one value. For other commands, the parser uses the last value.
package protocol StrictCommand: ParsableCommand {}

/// A command that runs a program of the user's, given after `--`.
package protocol UserProgramCommand: StrictCommand {
    var command: [String] { get }
}

/// The command's options that take one value; none if `words` repeat no option. Finding them takes over a millisecond.
package func singleOptions(of command: any ParsableCommand, ifRepeatedIn words: [String]) -> [String] {
    let given: [Substring] = words.filter { $0.hasPrefix("--") }.map { $0.prefix { $0 != "=" } }.sorted()
    return zip(given, given.dropFirst()).contains { $0 == $1 } ? singleOptions(of: command) : []
}

/// The parser does not list these options, but each is a stored property of the command.
private func singleOptions(of arguments: Any) -> [String] {
    Mirror(reflecting: arguments).children.flatMap { child -> [String] in
        if let group = child.value as? any ArgumentGroup { return singleOptions(of: group.content) }
        guard let option = child.value as? any ValueOption, !option.isList, let name = child.label else {
            return []
        }
        // The property `_connectTimeout` is the option `--connect-timeout`.
        return ["--" + name.dropFirst().map { $0.isUppercase ? "-\($0.lowercased())" : "\($0)" }.joined()]
    }
}

private protocol ValueOption { var isList: Bool { get } }
private protocol ArgumentGroup { var content: Any { get } }
private protocol List {}
extension Array: List {}
extension Option: ValueOption { fileprivate var isList: Bool { Value.self is any List.Type } }
extension OptionGroup: ArgumentGroup { fileprivate var content: Any { wrappedValue } }
