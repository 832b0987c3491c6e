// `coterie upgrade …`: holds or releases the cluster's feature level, the number that says which features the Raft log
// may contain. While the level is held, it does not rise, so nodes can be downgraded.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import Wire

package struct UpgradeGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "upgrade", abstract: "Decide until when nodes can return to the release before.",
        discussion: """
            Releases that follow each other run side by side. When every node runs the new one, the cluster begins by itself to use \
            what only that one knows: it takes the next feature level. From then on, nodes of the release before are refused. To try \
            the new release first, hold the level before you upgrade the first node:

            coterie upgrade hold
            coterie status
            coterie upgrade finish
            """,
        subcommands: [UpgradeHold.self, UpgradeFinish.self])

    package init() {}
}

/// Begins or ends the hold on the feature level. Returns the `featureLevel` part of the status as soon as it shows the
/// change and satisfies `isReached`, or when the timeout has passed.
private func hold(
    _ isHeld: Bool, _ client: ClusterClient, _ loop: EventLoop, until isReached: (JSONValue) -> Bool
) async throws(CoterieError) -> JSONValue {
    guard case .done = try await client.command(.level(.hold(isHeld))) else {
        throw CoterieError(.failed, "an answer of the wrong kind")
    }
    let deadline = loop.now + Invocation.options.timeout
    while true {
        let level = try await client.query(.status)["featureLevel"] ?? .null
        if level["held"] == .bool(isHeld) && isReached(level) || loop.now >= deadline { return level }
        await loop.sleep(.milliseconds(20))
    }
}

struct UpgradeHold: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "hold",
        abstract: "Keep the feature level, so that nodes can return to the release that they run now.",
        discussion: "coterie upgrade hold")
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try Invocation.withClientAndLoop { client, loop in
            let level = try await hold(true, client, loop) { _ in true }
            Invocation.show(level) { level in
                "the cluster stays at feature level \(level.cell("cluster")) until: coterie upgrade finish\n"
            }
        }
    }
}

struct UpgradeFinish: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "finish", abstract: "End the hold: the cluster takes the highest level that all its nodes know.",
        discussion: "coterie upgrade finish")
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try Invocation.withClientAndLoop { client, loop in
            // The leader needs a moment to raise the level. Wait for that, unless nodes of an older release prevent it.
            let level = try await hold(false, client, loop) {
                $0.int("cluster") >= $0.int("node") || !$0.list("waitsFor").isEmpty
            }
            Invocation.show(level, human: FeatureLevelText.line)
        }
    }
}

/// Describes the cluster's feature level, from the field `featureLevel` of the status.
enum FeatureLevelText {
    static func line(_ level: JSONValue) -> String {
        var text = "the cluster runs feature level \(level.cell("cluster"))"
        if let more = more(level) { text += ", and \(more)" }
        return text + "\n"
    }

    /// A note on what the cluster's feature level waits for, if it is held or lower than the highest level that the
    /// answering node supports. Otherwise nil.
    static func more(_ level: JSONValue) -> String? {
        guard level.int("cluster") < level.int("node") || level["held"] == .bool(true) else { return nil }
        if level["held"] == .bool(true) { return "stays there until: coterie upgrade finish" }
        let names = level.cell("waitsFor")
        return level.list("waitsFor").isEmpty
            ? "takes level \(level.int("node")) now"
            : "waits for a newer release on \(names)"
    }
}
