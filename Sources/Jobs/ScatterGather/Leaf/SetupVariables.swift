// Finds the variables that a strict job's setup command has exported. The setup's shell saves its environment at its
// start, and again however it ends.
import Glibc
import Model
import PatternKit
import Transport

struct SetupVariables {
    /// Variables that do not count as exported by a setup, because a shell or Coterie sets them for each command.
    private static let ownVariables: Set<String> = [
        "PWD", "OLDPWD", "SHLVL", "_", "BASH_ENV", "BASHOPTS", "SHELLOPTS", ProcessTree.variable,
    ]
    /// Begins the names in the text of ``recording(_:)``, which `set -a` would export.
    private static let ownPrefix: String = "coterie_"
    private static let byteLimit: Int = 4 << 20

    private let directory: String

    /// - Parameter directory: where the environment is saved. No command may use it.
    init(_ directory: String) { self.directory = directory }

    /// Whether the program is known to read POSIX shell text.
    static func isKnownShell(_ program: String) -> Bool {
        ["sh", "ash", "dash", "bash"].contains(program.pathComponents().last)
    }

    /// The setup's text with the commands that save the environment, for any POSIX shell.
    ///
    /// A trap alone would miss `exec PROGRAM`, and an `exit` after the setup has set a trap of its own. So both words
    /// are aliases. They expand to the bare word in a function that the setup exports to the shards.
    func recording(_ setup: String) -> String {
        let folder: String = shellQuoted(directory)
        // Runs in a command substitution. The test of its parent leaves out subshells, which may outlive the setup.
        let save: String =
            #"coterie_save() { { IFS=' ' read -r coterie_ coterie_ coterie_ coterie_parent coterie_ </proc/self/stat "#
            + #"&& [ "${coterie_parent-}" = "$$" ] && { [ -d \#(folder) ] || /bin/mkdir \#(folder); } "#
            + #"&& /bin/cat /proc/self/environ >|\#(folder)/"$1"; } 2>/dev/null || :; }"#
        let start: [String] = [
            save, #"coterie_exit() { set -- "${2-$?}"; : $(coterie_save after); exit "$1"; }"#, "coterie_setup=1",
            ": $(coterie_save before)", "trap ': $(coterie_save after)' EXIT",
            // A line that names `shopt` outside quotes would be refused under dash.
            #"if [ -n "${BASH_VERSION-}" ]; then eval 'shopt -s expand_aliases'; fi"#,
            "alias exec='exec ${coterie_setup:+$(coterie_save after)}' exit='${coterie_setup:+\"coterie_exit\"} exit'",
        ]
        // An alias applies from the next line on. Other setups stay on the first line, and so keep their line numbers.
        let words: [Substring] = setup.split { !$0.isLetter }
        let separator: String = words.contains("exec") || words.contains("exit") ? "\n" : "; "
        return start.joined(separator: "; ") + separator + setup + "\n\ncoterie_exit exit $?"
    }

    /// The variables that the setup has set or changed, with the value nil for one that it has unset. Nil if the shell
    /// has not saved them.
    /// - Parameter given: the environment that the shell was given. It stands in for the first record if the setup has
    ///   removed that, as `rm -rf /tmp/*` does.
    func takeChanges(from given: [String: String]) -> [String: String?]? {
        let before: [String: String] = take("before") ?? given
        guard let after = take("after") else { return nil }
        var changes: [String: String?] = [:]
        for name in Set(before.keys).union(after.keys).subtracting(SetupVariables.ownVariables)
        where before[name] != after[name] && !name.hasPrefix(SetupVariables.ownPrefix) {
            changes.updateValue(after[name], forKey: name)
        }
        return changes
    }

    private func take(_ name: String) -> [String: String]? {
        let path: String = directory + "/" + name
        defer { unlink(path) }
        guard let bytes = try? readFile(path, limit: SetupVariables.byteLimit), !bytes.isEmpty else { return nil }
        var variables: [String: String] = [:]
        for entry in bytes.split(separator: 0) {
            let name: ArraySlice<UInt8> = entry.prefix { $0 != UInt8(ascii: "=") }
            variables[String(decoding: name, as: UTF8.self)] = String(
                decoding: entry.dropFirst(name.count + 1), as: UTF8.self)
        }
        return variables
    }
}
