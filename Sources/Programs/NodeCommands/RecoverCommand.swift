// `coterie recover`: makes a new cluster from the data of one surviving node, after a majority of the voters was lost.
import ArgumentParser
import Client
import CommandKit
import Consensus
import Glibc
import Journal
import Model
import NodeCore
import NodeFiles
import Protocol
import Transport
import Wire

package struct RecoverCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "recover", abstract: "Make a new cluster of one surviving node's data.",
        discussion: """
            For the case that a majority of the voters is lost for good. Offline: the agent must not run. The node becomes the only \
            voter of a new cluster with everything that its log holds; what only the lost nodes had is gone. Nodes of the old cluster \
            are refused from then on, and stop when they hear of the new one: run coterie reset on them, and they join as new \
            nodes with their volumes. Choose the survivor with the highest last index (coterie journal verify). All leases are free, and fencing tokens go \
            on above any that the old cluster can have given. The old journal is kept beside the new one.

            coterie recover --force-new-cluster --data /var/lib/coterie
            """)
    @Flag(help: "Give up what only the lost nodes knew.") var forceNewCluster = false
    @Option(help: "The node's data directory.") var data: String?
    @Option(help: "The cluster's name; only needed if the journal does not tell it.") var cluster: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard forceNewCluster else {
            throw CoterieError(
                .badInput, "recover gives up what only the lost nodes knew, and needs --force-new-cluster",
                hint: "if a majority of the voters can come back, start them instead")
        }
        let path = try data ?? Invocation.defaultDataDirectory()
        guard Refounding.holdsFiles(path + "/journal") || Refounding.isUnfinished(in: path) else {
            throw CoterieError(
                .notFound, "there is no journal in \(path)", hint: "name the data directory with --data")
        }
        let directory = try DataDirectory(path: path)
        if Refounding.isUnfinished(in: path) {
            let setAside = try Refounding.finish(in: directory)
            let finished: JSONValue = [
                "finished": true, "data": .string(absolutePath(path)), "setAside": .array(setAside.map { .string($0) }),
            ]
            return Invocation.show(finished) { _ in
                "finished what was begun earlier\n" + setAside.map { "what was there before: \($0)\n" }.joined()
            }
        }
        let (found, image): (Survivor, SavedState) = try RecoverCommand.read(directory, cluster: cluster)
        var system = SystemRandomNumberGenerator()
        guard let lineage = (try LineageFile.read(path) ?? .original).successor(using: &system) else {
            throw CoterieError(.failed, "this cluster was recovered too often")
        }
        let index = found.last.index + SavedState.indexGap
        guard index < SavedState.maximumIndex else { throw CoterieError(.failed, "the index \(index) is too high") }
        // Start in a Raft term above any that this node has seen, so that it has not voted in that term.
        let position = LogPosition(index: index, term: max(found.hardState.term, found.last.term) + 1)
        let contents = Refounding.Contents(
            cluster: found.cluster, lineage: lineage, position: position,
            state: image.beginning(
                at: index, keys: try directory.keyRegister(), node: directory.id,
                members: found.configuration.members.count))
        let setAside = try Refounding.begin(contents, in: directory)
        let summary = image.summary
        let document: JSONValue = [
            "recovered": true, "data": .string(absolutePath(path)), "node": .string(directory.id.description),
            "lineage": .string(hexadecimal(lineage.rawValue)), "epoch": JSONValue(lineage.epoch),
            "lastIndex": JSONValue(found.last.index), "lastTerm": JSONValue(found.last.term),
            "knownCommitted": JSONValue(found.hardState.commit), "index": JSONValue(index),
            "damage": .array(found.damage.map { .string($0) }), "contents": SnapshotInspect.contents(summary),
            "setAside": .array(setAside.map { .string($0) }),
        ]
        Invocation.show(document) { _ in RecoverCommand.text(found, summary, lineage, path, setAside) }
    }

    /// Where the log of a stopped node ends, and who votes there: `{"lastTerm","lastIndex","voters":[ID]}`.
    package static func endOfLog(in path: String) throws -> JSONValue {
        let found: Survivor = try read(try DataDirectory(path: path), cluster: nil).0
        return [
            "lastTerm": JSONValue(found.last.term), "lastIndex": JSONValue(found.last.index),
            "voters": .strings(found.configuration.voters.map(\.description)),
        ]
    }

    private static func read(_ directory: DataDirectory, cluster: String?) throws -> (Survivor, SavedState) {
        let found: Survivor = try Survivor(directory, of: directory.id, cluster: cluster)
        guard found.last.index > 0 else {
            let why: String =
                found.damage.isEmpty ? "this node had not joined yet" : found.damage.joined(separator: "; ")
            throw CoterieError(
                .notFound, "the log in \(directory.path) holds nothing: \(why)",
                hint: "choose another survivor, or restore a backup")
        }
        return (found, try found.replay())
    }

    private static func text(
        _ found: Survivor, _ summary: SavedState.Summary, _ lineage: Lineage, _ path: String, _ setAside: [String]
    ) -> String {
        let last = found.last
        let known = found.hardState.commit
        var text = "kept everything through entry \(last.index) of term \(last.term): \(summary.jobs) jobs in "
        text += "\(summary.tubes) tubes, \(summary.pods) pods, \(summary.sessions) sessions; all leases are free\n"
        if known < last.index {
            let which = known + 1 == last.index ? "entry" : "entries \(known + 1) to"
            text += "\(which) \(last.index) may never have been acknowledged, and is kept all the same\n"
        }
        for damage in found.damage { text += "lost by damage: \(damage)\n" }
        text += "lost: whatever the other nodes had acknowledged without this one, after entry \(last.index)\n"
        text +=
            "this node is the only voter of a new cluster, epoch \(lineage.epoch); the old nodes are refused "
        text += "until they are reset (coterie reset --force --data DIR, which keeps their volumes)\n"
        for place in setAside { text += "what was there before: \(place)\n" }
        return text + "start its service, or: coterie agent --data \(path)\n"
    }
}
