// docs/reference/cli.md against the programs: exit codes, error codes and the members of JSON documents. Other programs rely on them
// (docs/reference/compatibility.md).
import CoterieClient
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Contract {
        private static let page: String = {
            let root = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath().deletingLastPathComponent()
                .deletingLastPathComponent().deletingLastPathComponent()
            return (try? String(contentsOf: root.appendingPathComponent("docs/reference/cli.md"), encoding: .utf8))
                ?? ""
        }()

        /// The text below a heading of the page.
        private func section(_ title: String) throws -> String {
            let start = try #require(Contract.page.range(of: "\n## \(title)\n")?.upperBound)
            let rest = Contract.page[start...]
            return String(rest[..<(rest.range(of: "\n## ")?.lowerBound ?? rest.endIndex)])
        }

        @Test func errorCodesAreThoseOfThePage() throws {
            let text = try section("Errors")
            let list = try #require(text.range(of: "`code` is one of "))
            let named = text[list.upperBound...].prefix { $0 != ";" }.matches(of: /`(\w+)`/).map { String($0.1) }
            #expect(named == CoterieError.Code.allCases.map(\.rawValue))
        }

        @Test func exitCodesAreThoseOfThePage() async throws {
            let codes = try section("Exit codes").matches(of: /\n\| (\d+) \|/).compactMap { Int32($0.1) }
            #expect(codes == [0, 1, 2, 3, 4, 5, 6, 7, 125, 130])
            try await withCluster(1) { cluster in
                let other = cluster.directory + "/other.key"
                let job = try await cluster.json(["queue", "put", "t"], input: "x")["ids"]?.arrayValue?.first?.intValue
                let id = String(try #require(job))
                let nowhere = ["--address", "127.0.0.1:1"]
                let cases: [(Int32, [String])] = [
                    (0, ["keygen", other]), (1, ["queue", "touch", id, "--lease", "1"]), (2, ["status", "--nonsense"]),
                    (3, ["status"] + nowhere), (4, ["queue", "reserve", "empty"]),
                    (5, ["status", "--address", cluster.nodes[0].address, "--key", other]),
                    (6, ["queue", "reserve", "empty", "--wait", "100ms"]),
                    (125, nowhere + ["elect", "e", "--", "true"]),
                ]
                for (code, words) in cases {
                    let outcome = try await cluster.coterie(words)
                    #expect(outcome.code == code, "\(outcome)")
                }
            }
        }

        @Test func documentsHaveTheMembersOfThePage() async throws {
            let rows = try section("JSON").split(separator: "\n").filter { $0.hasPrefix("| `") }
            func form(_ command: String) throws -> Form {
                let row = try #require(rows.first { $0.contains("`\(command)`") }, "\(command) is not on the page")
                let code = try #require(row.replacing("\\|", with: "¦").matches(of: /`([\{].*?)`/).first)
                return try Form(String(code.1).replacing("¦", with: "|"))
            }
            try await withCluster(3) { cluster in
                let ready = try #require(cluster.nodes[0].process.output.split(separator: "\n").last)
                #expect(try form("agent").faults(try JSONValue(parsing: String(ready))) == [])
                let holder = try cluster.launch(["elect", "demo", "--", "sleep", "60"])
                defer { holder.signal(SIGTERM) }
                try await eventually("demo is held") {
                    try await cluster.json(["election", "show", "demo"])["holder"]?.isNull == false
                }
                let commands = [
                    ["status"], ["members"], ["leader"], ["version"], ["queue", "put", "t"], ["queue", "peek", "t"],
                    ["queue", "reserve", "t"], ["queue", "list"], ["election", "show", "demo"], ["election", "list"],
                    ["rtt", "n0", "n1"], ["snapshot", "save", cluster.directory + "/saved"], ["key", "rotate"],
                    ["key", "list"], ["credential", "list"],
                ]
                for words in commands {
                    let command = rows.contains { $0.contains("`\(words.prefix(2).joined(separator: " "))`") }
                    let name = words.prefix(command ? 2 : 1).joined(separator: " ")
                    let document = try await cluster.json(words, via: cluster.nodes[0], input: "x")
                    #expect(try form(name).faults(document) == [], "\(name): \(document.text())")
                }
                for line in try await cluster.ok(["--json", "events"]).lines {
                    #expect(try form("events").faults(try JSONValue(parsing: line)) == [])
                }
            }
        }

        @Test func aMissingOrUnknownMemberIsAFault() throws {
            let form = try Form(#"{"a","b"|"c","d":{"e"}|null,"f":[{"g"}],"h":[name],"i":{}}"#)
            let good = #"{"a":1,"c":2,"d":null,"f":[{"g":1}],"h":["x"],"i":{"any":1}}"#
            #expect(form.faults(try JSONValue(parsing: good)) == [])
            let bad = #"{"a":1,"b":1,"c":2,"d":{"x":1},"f":[{}],"h":[],"i":{},"j":1}"#
            #expect(
                form.faults(try JSONValue(parsing: bad)) == [
                    "b|c is there 2 times", "d.e is there 0 times", "d.x is not on the page", "f.g is there 0 times",
                    "j is not on the page",
                ])
        }
    }
}

/// The form of a document as the page writes it: `{"id","body"|"bodyBase64","node":{"name"}|null,"voters":[name],"tags":{}}`. A
/// word, `…` and `{}` stand for anything.
private indirect enum Form {
    case anything
    case list(Form)
    case object([(keys: [String], form: Form)])

    init(_ text: String) throws {
        var rest = Substring(text)
        self = try Form(parsing: &rest)
        guard rest.isEmpty else { throw TestFailure("cannot read the form \(text) from \(rest)") }
    }

    private init(parsing rest: inout Substring) throws {
        func take(_ mark: String) -> Bool {
            guard rest.hasPrefix(mark) else { return false }
            rest.removeFirst(mark.count)
            return true
        }
        if take("{") {
            var members: [(keys: [String], form: Form)] = []
            while !take("}") {
                _ = take(",")
                if take("…") { continue }
                var keys: [String] = []
                repeat {
                    guard take("\""), let end = rest.firstIndex(of: "\"") else {
                        throw TestFailure("a member's name is expected at \(rest)")
                    }
                    keys.append(String(rest[..<end]))
                    rest = rest[rest.index(after: end)...]
                } while take("|")
                members.append((keys, take(":") ? try Form(parsing: &rest) : .anything))
            }
            self = members.isEmpty ? .anything : .object(members)
        } else if take("[") {
            self = .list(try Form(parsing: &rest))
            guard take("]") else { throw TestFailure("] is expected at \(rest)") }
        } else {
            self = .anything
            rest = rest.drop { $0.isLetter || $0 == "…" }
        }
        _ = take("|null")
    }

    /// What of the document is not as the form says.
    func faults(_ value: JSONValue, at path: String = "") -> [String] {
        switch self {
        case .anything: return []
        case .list(let form): return (value.arrayValue ?? []).flatMap { form.faults($0, at: path) }
        case .object(let members):
            if value.isNull { return [] }
            let found = (value.objectValue ?? []).map(\.key)
            var faults: [String] = []
            for (keys, form) in members {
                let present = found.filter { keys.contains($0) }
                if present.count != 1 {
                    faults.append("\(path)\(keys.joined(separator: "|")) is there \(present.count) times")
                }
                for key in present { faults += form.faults(value[key] ?? .null, at: "\(path)\(key).") }
            }
            let known = Set(members.flatMap(\.keys))
            return faults + found.filter { !known.contains($0) }.map { "\(path)\($0) is not on the page" }
        }
    }
}
