// `coterie remove`, with a further step for a cluster of `coterie up --hosts`: a removed node no longer starts with its
// host. The ``HostKeeper`` of a running node sees to that. For a node that is down, it is done through ssh.
// So it is with `--through-ssh`, where the user must learn whether the node's line has left `authorized_keys`.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import Model
import NodeCore
import Wire

package struct HostsRemoveCommand: ParsableCommand {
    package static let configuration: CommandConfiguration = RemoveCommand.configuration

    @OptionGroup var removal: RemoveCommand

    package init() {}

    package func run() throws {
        guard let node = removal.node, let record = try? HostsRecord.current(),
            let entry = record.entries.first(where: { $0.node == node || $0.id == node }), let id = entry.id
        else { return try removal.run() }
        let wasAlive: UnsafeTransfer<Flag> = UnsafeTransfer(Flag())
        try Invocation.withClient { client in
            wasAlive.value.isSet = try await client.query(.members).list("members").contains {
                $0.string("id") == id && $0["state"] == "alive"
            }
        }
        try removal.run()
        guard !wasAlive.value.isSet || entry.tunnel != nil else { return }
        try Invocation.withClientAndLoop { client, loop in
            // The name may have meant an earlier node of that host.
            let answer: JSONValue? = try? await client.admin(["verb": .string(ReplicatedHostList.verb)])
            guard answer?.texts("retired").contains(id) == true else { return }
            do throws(CoterieError) {
                if let note = try await record.ask(entry, Request.Stop(isRemoved: true), loop: loop)?.note {
                    writeWarning("\(entry.host.destination): \(note)")
                }
            } catch {
                writeError(
                    "coterie: \(entry.host.destination): \(error.message); "
                        + "if it returns, its node ends for good as soon as it meets the cluster")
                if let tunnel = entry.tunnel {
                    writeWarning(
                        "\(entry.host.destination) may keep the cluster's key until then (\(HostedTunnels.advice(onLineOf: tunnel.id)))"
                    )
                }
            }
        }
    }

    private final class Flag {
        var isSet: Bool = false
    }
}
