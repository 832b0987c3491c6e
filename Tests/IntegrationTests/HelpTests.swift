// Help, hints and completions: what they name exists. The command tree is what the program itself prints of it.
import Foundation
import TestSupport
import Testing

/// A command as `--experimental-dump-help` prints it.
private struct CommandInfo: Decodable {
    struct Argument: Decodable {
        struct Name: Decodable {
            var kind: String
            var name: String
        }
        var names: [Name]?
    }

    var commandName: String
    var abstract: String?
    var shouldDisplay: Bool?
    var discussion: String?
    var subcommands: [CommandInfo]?
    var arguments: [Argument]?

    /// Commands that are not built are not shown, and no hint may name them.
    var shown: [CommandInfo] { (subcommands ?? []).filter { $0.shouldDisplay ?? true } }
    var all: [CommandInfo] { [self] + shown.flatMap(\.all) }

    /// The rows of the table in docs/reference/cli.md for all commands below this one.
    func rows(below prefix: String) -> [String] {
        var found: [String] = []
        for child in shown where child.commandName != "help" {
            let name = prefix + child.commandName
            found.append("| `\(name)` | \(child.abstract ?? "") |")
            found += child.rows(below: name + " ")
        }
        return found
    }

    static func load(_ bench: TestBench) async throws -> (root: CommandInfo, flags: Set<String>) {
        struct Tool: Decodable { var command: CommandInfo }
        let dump = try await bench.run(["--experimental-dump-help"])
        let root = try JSONDecoder().decode(Tool.self, from: Data(dump.stdout.utf8)).command
        var flags = Set(dump.stdout.matches(of: #/--[a-z][a-z-]*/#).map { String($0.output) })
        for name in root.all.flatMap({ $0.arguments ?? [] }).flatMap({ $0.names ?? [] }) {
            flags.insert((name.kind == "short" ? "-" : "--") + name.name)
        }
        return (root, flags)
    }

    /// What is wrong with a command line that begins after `coterie`, or nil.
    func fault(in words: [Substring], flags: Set<String>) -> String? {
        var command = self
        var rest = words[...]
        while let word = rest.first, !command.shown.isEmpty, word.wholeMatch(of: #/[a-z][a-z-]*/#) != nil {
            guard let next = command.shown.first(where: { $0.commandName == word }) else {
                return "\(command.commandName) has no command \(word)"
            }
            command = next
            rest = rest.dropFirst()
        }
        let unknown = rest.prefix { $0 != "--" }.first { $0.hasPrefix("--") && !flags.contains(String($0)) }
        return unknown.map { "there is no option \($0)" }
    }
}

extension Integration {
    @Suite struct Help {
        private static let repository = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
            .deletingLastPathComponent().deletingLastPathComponent()

        /// The command lines that a text mentions, in words.
        private func commands(in text: some StringProtocol) -> [[Substring]] {
            let lines = String(text).replacing("\\n", with: "\n")
            return lines.matches(of: #/(?:^|[^\w\/.-])coterie ([a-z-][^"`;:|,)(&…\n]*)/#).map { match in
                match.output.1.split(separator: " ").map { $0.prefix { $0 != "\\" } }
            }
        }

        /// String literals of the sources that hold a hint or an error. Comments are none.
        private func messages() throws -> [(place: String, text: String)] {
            let sources = Help.repository.appendingPathComponent("Sources")
            let files = try #require(FileManager.default.enumerator(at: sources, includingPropertiesForKeys: nil))
            var found: [(String, String)] = []
            for case let file as URL in files where file.pathExtension == "swift" {
                // Labels of keys begin with the program's name too, and the console has options of its own.
                guard !file.path.contains("/Security/"), !file.path.contains("/coterie-console/") else { continue }
                let lines = try String(contentsOf: file, encoding: .utf8).split(
                    separator: "\n", omittingEmptySubsequences: false)
                for (number, line) in lines.enumerated() {
                    let code = line.drop { $0 == " " }
                    // A command's usage may have options that the parser does not know.
                    guard !code.hasPrefix("//"), !code.hasPrefix("usage:") else { continue }
                    // Searched for patterns below, which takes longer.
                    guard code.contains("coterie ") || code.contains("hint: ") else { continue }
                    found.append(("\(file.lastPathComponent):\(number + 1)", String(code)))
                }
            }
            return found
        }

        @Test func everyCommandInAHintExists() async throws {
            try await withBench { bench in
                let (root, flags) = try await CommandInfo.load(bench)
                var count = 0
                for (place, text) in try messages() {
                    for words in commands(in: text) {
                        count += 1
                        let fault = root.fault(in: words, flags: flags)
                        #expect(
                            fault == nil, "\(place) names `coterie \(words.joined(separator: " "))`: \(fault ?? "")")
                    }
                    guard let hint = text.firstRange(of: "hint: \"") else { continue }
                    for flag in text[hint.upperBound...].matches(of: #/--[a-z][a-z-]*/#) {
                        #expect(
                            flags.contains(String(flag.output)),
                            "\(place) hints at \(flag.output), which no command has")
                    }
                }
                #expect(count > 100, "only \(count) commands were found in the sources")
                #expect(
                    root.fault(in: ["image", "push", "x"], flags: flags) != nil,
                    "what does not exist counts as a command")
            }
        }

        @Test func familiarNamesAreAnsweredWithOurs() async throws {
            try await withBench { bench in
                let (root, flags) = try await CommandInfo.load(bench)
                for words in [
                    ["ps"], ["list"], ["ls"], ["nodes"], ["start"], ["stop"], ["queue", "ls"], ["queue", "push"],
                    ["election", "ls"], ["gather", "kill"], ["snapshot", "create"], ["statsu"],
                ] {
                    let outcome = try await bench.run(words)
                    #expect(outcome.code == 2 && outcome.errorLines.count == 1, "\(outcome)")
                    let hint = try #require(
                        outcome.stderr.split(separator: "did you mean ").dropFirst().first, "\(outcome)")
                    let meant = commands(in: hint.replacing("?", with: ""))
                    #expect(
                        !meant.isEmpty && meant.allSatisfy { root.fault(in: $0, flags: flags) == nil }, "\(outcome)")
                }
                let help = try await bench.run(["help", "nonsense"])
                #expect(help.code == 2 && help.stdout.isEmpty && help.errorLines.count == 1, "\(help)")
                let elect = try await bench.run(["elect", "x", "true", "-v"])
                #expect(elect.code == 2 && elect.stderr.contains("coterie elect x -- true -v"), "\(elect)")
                let work = try await bench.run(["work", "t", "--concurrency", "2", "cat"])
                #expect(work.code == 2 && work.stderr.contains("coterie work t --concurrency 2 -- cat"), "\(work)")
            }
        }

        @Test func theVersionIsToldAsProgramsExpect() async throws {
            try await withBench { bench in
                let plain = try await bench.run(["--version"])
                let command = try await bench.run(["version"])
                #expect(plain.code == 0 && plain.stdout == command.stdout, "\(plain)")
                #expect(try await bench.run(["--json", "--version"]).json()["version"]?.stringValue != nil)
            }
        }

        @Test func helpFitsTheTerminalAndLeavesExamplesWhole() async throws {
            try await withBench { bench in
                let help = try await bench.run(["agent", "--help"], extra: ["COLUMNS": "80"])
                #expect(help.stdout.contains("coterie agent --join 10.0.0.1:7630 --key cluster.key\n"), "\(help)")
                let options = try #require(help.stdout.split(separator: "\nOPTIONS:\n").last)
                for line in options.split(separator: "\n") { #expect(line.count <= 80, "\(line)") }
                let main = try await bench.run(["--help"])
                #expect(main.code == 0 && !main.stdout.contains("not built"), "\(main)")
            }
        }

        @Test func helpBeginsWithWhatAUserNeedsFirst() async throws {
            try await withBench { bench in
                func sections(_ words: [String]) async throws -> [(title: String, names: [String])] {
                    let help = try await bench.run(words + ["--help"]).stdout
                    return help.components(separatedBy: "\n\n").drop { !$0.hasPrefix("USAGE:") }.dropFirst().map {
                        block in
                        let names = block.matches(of: #/\n  (\S+)/#).map { String($0.output.1) }
                        return (String(block.prefix { $0 != ":" }), names)
                    }
                }
                #expect(try await sections([]).first?.names == ["up", "scatter", "gather", "queue"])
                let scatter = try await sections(["scatter"])
                #expect(
                    scatter.map(\.title) == [
                        "INPUT", "SHARDERS", "PROGRAM", "RESULTS", "FAILURES", "RESOURCES", "JOB",
                        "OPTIONS OF EVERY COMMAND",
                    ])
                let sharders = ["--lines", "--bytes", "--shards", "--args", "--files", "--rows", "--index", "--grid"]
                #expect(Set(scatter[1].names).isSuperset(of: sharders))
            }
        }

        @Test func optionsOfEveryCommandStandInHelpAndCompletions() async throws {
            try await withBench { bench in
                let flags = ["--address", "--key", "--timeout", "--json", "--no-color"]
                for command in [["--help"], ["status", "--help"], ["elect", "--help"], ["queue", "put", "--help"]] {
                    let help = try await bench.run(command)
                    for flag in flags { #expect(help.stdout.contains("  \(flag)"), "\(flag): \(help)") }
                }
                for (line, expected) in [("coterie status --j", "--json"), ("coterie get gath", "gathers")] {
                    let words = line.split(separator: " ")
                    let outcome = try await bench.run(
                        program: "/bin/bash",
                        [
                            "-c",
                            """
                            source <(coterie --generate-completion-script bash)
                            COMP_WORDS=(\(line)); COMP_CWORD=\(words.count - 1); COMP_LINE="\(line)"; COMP_POINT=${#COMP_LINE}
                            _coterie coterie "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
                            printf '%s\\n' "${COMPREPLY[@]}"
                            """,
                        ])
                    #expect(outcome.lines == [expected], "\(outcome)")
                }
            }
        }

        @Test func thePageOfTheCommandLineListsEveryCommand() async throws {
            try await withBench { bench in
                let (root, _) = try await CommandInfo.load(bench)
                let page = try String(
                    contentsOf: Help.repository.appendingPathComponent("docs/reference/cli.md"), encoding: .utf8)
                let table = try #require(page.components(separatedBy: "\n## Every command\n").dropFirst().first)
                let listed = Set(table.components(separatedBy: "\n").filter { $0.hasPrefix("| `") })
                let expected = Set(root.rows(below: ""))
                let missing = expected.subtracting(listed)
                let surplus = listed.subtracting(expected)
                #expect(missing.isEmpty, "cli.md lacks these rows: \(missing)")
                #expect(surplus.isEmpty, "cli.md has rows that no command has: \(surplus)")
            }
        }

        @Test func aNewUserPassesTheDoctor() async throws {
            try await withBench { bench in
                let place = "/tmp/coterie-new-user-\(getpid())"
                try FileManager.default.createDirectory(atPath: place, withIntermediateDirectories: true)
                defer { try? FileManager.default.removeItem(atPath: place) }
                // Another user may not reach the build, for instance below /root.
                try FileManager.default.copyItem(atPath: Programs.coterie, toPath: place + "/coterie")
                let data = place + "-home/share"
                // Root's directory is always the same, and the parent of others' may be missing too.
                let doctor = try await bench.run(
                    program: place + "/coterie", ["--json", "doctor"], extra: ["XDG_DATA_HOME": data],
                    user: Programs.isRoot ? 65_534 : nil)
                let checks = try doctor.json()["checks"]?.arrayValue ?? []
                let directory = try #require(checks.first { $0["check"] == "data directory" })
                #expect(directory["ok"] == true, "\(doctor)")
                #expect(!FileManager.default.fileExists(atPath: data), "looking has made it")
            }
        }
    }
}
