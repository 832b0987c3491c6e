// A command acts on the cluster that it names, drops no job in silence, and shows users' text as text.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct SafeCommands {
        @Test func aCommandChangesOnlyTheNamedCluster() async throws {
            try await withCluster(1, extra: ["--cluster", "shop"]) { cluster in
                let purge = ["queue", "purge", "orders"]
                try await cluster.ok(["queue", "put", "orders"], input: "x")
                for flags in [[], ["--address", cluster.nodes[0].address, "--key", cluster.keyFile]] {
                    let wrong = try await cluster.coterie(flags + purge, extra: ["COTERIE_CLUSTER": "test"])
                    #expect(wrong.code == 1 && wrong.stderr.contains("belongs to the cluster shop"), "\(wrong)")
                }
                // A local cluster with the same name.
                let named = ["COTERIE_CLUSTER": "shop"]
                let up = try await cluster.coterie(["up", "--detach", "--nodes", "1", "--name", "shop"])
                #expect(up.code == 0 && up.stderr.contains("COTERIE_ADDRESS"), "\(up)")
                #expect(try await cluster.coterie(purge, extra: named).code == 1)
                let local = try await cluster.json(["clusters"])["clusters"]?.arrayValue?.first
                #expect(local?["current"] == false)
                #expect(try await cluster.run(["down", "--address", cluster.nodes[0].socket]).code == 1)
                #expect(try await cluster.run(["down", "--address", local?["address"]?.stringValue ?? ""]).code == 0)
                #expect(try await cluster.coterie(purge, extra: named).stdout == "purged 1\n")
            }
        }

        @Test func aKeyFileIsNeverADeduplicationKey() async throws {
            try await withCluster(1) { cluster in
                let put = ["queue", "put", "orders"]
                try FileManager.default.linkItem(atPath: cluster.keyFile, toPath: cluster.directory + "/secret")
                for file in [cluster.keyFile, "secret"] {
                    let refused = try await cluster.coterie(put + ["--key", file], input: "x")
                    #expect(refused.code == 2 && refused.stderr.contains("--key-file"), "\(refused)")
                }
                let remote = put + ["--address", cluster.nodes[0].address, "--key-file", cluster.keyFile]
                for id in 1...2 { #expect(try await cluster.ok(remote, input: "x").stdout == "\(id)\n") }
                let order = try cluster.file("order.txt", "x")
                #expect(try await cluster.ok(put + ["--key", order, order]).stderr.isEmpty)
                let again = try await cluster.ok(put + ["--dedupe-key", order, order, "--json"])
                #expect(try again.json() == ["ids": [3], "duplicate": true])
                #expect(again.stderr.contains("nothing was put"))
            }
        }

        @Test(.enabled(if: Programs.python() != nil, "python3 is missing"))
        func controlCharactersReachPipesButNoTerminalOrTable() async throws {
            let python = try #require(Programs.python())
            let text = "a\u{1B}]0;title\u{7}\u{1B}[31m\u{9B}2J\rb\nc"
            let escaped = #"a\u001b]0;title\u0007\u001b[31m\u009b2J\rb"#
            try await withCluster(1, extra: ["--tag", "note=" + text]) { cluster in
                try await cluster.ok(["queue", "put", "q"], input: text)
                #expect(try await cluster.ok(["queue", "peek", "q"]).stdout == text)
                let table = try await cluster.ok(["members"])
                #expect(table.lines.count == 2 && table.stdout.contains(escaped + #"\nc"#))
                for words in [
                    ["queue", "peek", "q"], ["queue", "peek", "q", "--json"], ["queue", "reserve", "q"], ["members"],
                    ["queue", "purge", text],
                ] {
                    let shown = try await cluster.run(
                        program: python, ["-c", "import pty, sys; pty.spawn(sys.argv[1:])", Programs.coterie] + words,
                        extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket]
                    ).stdout
                    #expect(shown.contains(escaped), "\(shown.debugDescription)")
                    if words == ["members"] { #expect(shown.contains("\u{1B}[32malive\u{1B}[0m")) }
                }
            }
        }
    }
}
