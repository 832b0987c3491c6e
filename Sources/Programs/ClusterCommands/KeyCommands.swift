// `coterie key …`: replaces the keys of a running cluster.
import ArgumentParser
import Client
import CommandKit
import Credentials
import Glibc
import Model
import Wire

package struct KeyGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "key", abstract: "Replace the keys of a running cluster.",
        subcommands: [KeyRotate.self, KeyList.self])

    package init() {}
}

package struct KeyRotate: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "rotate", abstract: "Give the cluster a new key.",
        discussion: """
            The nodes make the new key and learn it by themselves. The old one opens the cluster until the grace is over: by then, every \
            node must have run once, and clients need the new key, which is in keys/cluster.key of each node's data directory. \
            Credentials stay as they are.

            With --credentials the issuing key is replaced instead. New credentials are made with the new one; those that there are end \
            with the grace at the latest.

            coterie key rotate
            coterie key rotate --credentials --grace 2d
            """)

    @Flag(help: "Replace the issuing key, with which the keys of credentials are made.") var credentials = false
    @Option(
        help: ArgumentHelp("How long the old key is still accepted (default 7d).", valueName: "duration"),
        transform: parsePositiveDuration)
    var grace: TimeSpan?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let credentials = credentials
        let milliseconds = UInt64(max(0, (grace ?? .seconds(7 * 86_400)).milliseconds))
        let allowed = KeyLimits.graceMilliseconds
        guard allowed.contains(milliseconds) else {
            throw CoterieError(
                .badInput, "a key cannot be replaced with this grace",
                hint: "choose \(allowed.lowerBound / 1_000)s to \(allowed.upperBound / 86_400_000)d")
        }
        try Invocation.withClient { client in
            let answer = try await client.admin([
                "verb": "replacement-key", "credentials": .bool(credentials),
                "graceMilliseconds": JSONValue(milliseconds),
            ])
            guard let bytes = Base64.decode(answer.string("replacement")),
                let replacement = KeyRotate.decode(bytes)
            else {
                throw CoterieError(.failed, "the node's answer is no key")
            }
            try await changeAccess(.replaceKey(replacement), client)
            let old = credentials ? replacement.issuingKey : replacement.clusterKey
            let ends = LogTime.seconds(milliseconds: replacement.ends * 1_000)
            let document: JSONValue = [
                "id": .string(replacement.name), "use": .string(credentials ? "credentials" : "cluster"),
                "replaced": .string(old), "ends": .string(ends),
            ]
            Invocation.show(document) { _ in
                credentials
                    ? "new credentials are made with the key \(replacement.name); those of \(old) end at \(ends) at the latest\n"
                    : "the cluster's key is \(replacement.name) now; \(old) opens it until \(ends)\n"
            }
            guard !credentials, !Invocation.options.json else { return }
            writeError("clients and new nodes need the new key: copy keys/cluster.key from a node's data directory")
            let away = try await client.query(.members).list("members").filter {
                $0.string("state") != "alive" && $0.string("role") != "none"
            }
            if !away.isEmpty {
                let names = away.map { $0.string("name") }.joined(separator: ", ")
                writeError("away now, and to be started before then: \(names)")
            }
        }
    }

    private static func decode(_ bytes: [UInt8]) -> KeyReplacement? {
        var reader = ByteReader(bytes)
        return try? KeyReplacement(decoding: &reader)
    }
}

package struct KeyList: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the keys by their ids, and until when each is accepted.",
        discussion: "The keys themselves are never shown.\n\ncoterie key list")
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        try Invocation.withClient { client in
            Invocation.show(try await client.query(.keys)) { document in
                var table = Table("ID", "USE", "STATE", "CREATED", "ENDS")
                for key in document.list("keys") {
                    table.add(key.cell("id"), key.cell("use"), key.cell("state"), key.cell("created"), key.cell("ends"))
                }
                return table.text()
            }
        }
    }
}
