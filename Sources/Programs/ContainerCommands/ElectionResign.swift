// `coterie election resign`: revokes the holder's lease, and waits until the holder has stopped.
import API
import ArgumentParser
import CommandKit
import Model
import Wire

package struct ElectionResign: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "resign", abstract: "Take an election from its holder.",
        discussion: """
            The holder's token is refused at once. The election passes on when the holder confirms that it has stopped, or when its \
            lease expires. This command waits for that, at most for --timeout.

            coterie election resign billing
            """)
    @Argument(help: "The election.") var name: String
    @Option(help: "Do nothing if the holder has another token than this one.") var token: UInt64?
    @Flag(help: "Pass the election on at once. Safe only if the holder no longer runs.") var force = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let name = name
        let given = token
        let force = force
        try Invocation.withClient { client in
            let isFree: Bool = try await LockAPI(name, client).resign(
                token: given, force: force, wait: Invocation.options.timeout
            ) { ProgressLine().show("waiting for the holder of \(name) to stop") }
            Invocation.show(["name": .string(name), "resigned": true, "free": .bool(isFree)]) { _ in
                isFree
                    ? "\(name) is free\n"
                    : "\(name) is revoked, and passes on when its holder stops or its lease expires (\(LockAPI.forceHint))\n"
            }
        }
    }
}
