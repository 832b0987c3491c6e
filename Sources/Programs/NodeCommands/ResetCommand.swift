// `coterie reset`: lets a node join as a new one without losing its volumes.
import API
import ArgumentParser
import CommandKit
import Model
import NodeFiles
import Transport
import Wire

package struct ResetCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "reset", abstract: "Make a node forget its cluster, and keep its volumes.",
        discussion: """
            Offline: the agent must not run. For a node that was removed, fenced or damaged, or whose cluster was recovered or \
            restored on another node. Its identity, journal and snapshots move to before-reset-N in the data directory. At its next \
            start it joins as a new node and re-attaches its volumes to their claims. Never reset a majority of a working cluster.

            coterie reset --force --data /var/lib/coterie
            """)
    @Flag(help: "Give up the node's identity and its copy of the cluster's state.") var force = false
    @Option(help: "The node's data directory.") var data: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        // `--data` has no default here, so that the wrong node is not reset by accident.
        guard force, let path = data else {
            throw CoterieError(
                .badInput, "reset gives up the node's copy of the cluster's state, and needs --force and --data",
                hint: "coterie reset --force --data \(data ?? HostConfiguration.dataDirectory)")
        }
        let previous = try NodeReset.run(in: path)
        let document: JSONValue = ["reset": true, "data": .string(absolutePath(path)), "setAside": [.string(previous)]]
        Invocation.show(document) { _ in
            "reset \(path): the node joins as a new node at its next start\n"
                + "kept: volumes, user ids of pods, keys and images\nprevious state: \(previous)\n"
        }
    }
}
