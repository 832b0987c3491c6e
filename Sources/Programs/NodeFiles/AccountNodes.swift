// Finds the directories of all nodes of this account, so that pods can be kept from their keys. Each agent leaves a link
// in the account's state directory, which in a shared home also names the nodes of other hosts.
import Client
import EventLoop
import Glibc
import Model
import Transport
import Wire

package enum AccountNodes {
    /// The directory that holds the nodes of `up --hosts` on this host, or links to them.
    package static var hostedParent: String { "/var/tmp/" + hostedParentName }
    private static var hostedParentName: String { "coterie-\(geteuid())" }
    private static var links: String { DefaultPaths.stateDirectory + "/node-links" }

    /// Leaves a link to a node's data, and removes this host's links to nodes that are gone. An account without a
    /// writable home has no links: its nodes find only those beside them, and those in the usual places.
    package static func register(_ data: String) {
        guard let real = realPath(data), (try? makeDirectory(links, mode: 0o700)) != nil else { return }
        let suffix: String = "@" + hostName()
        for name in directoryEntries(links) where name.hasSuffix(suffix) {
            if access(links + "/" + name, F_OK) != 0, errno == ENOENT { unlink(links + "/" + name) }
        }
        symlink(real, "\(links)/\(String(stableHash(real), radix: 16))\(suffix)")
    }

    /// The paths to hide from a pod that starts now, beside the node with the data directory `own`. Blocks.
    package static func directories(beside own: String?) -> [String] {
        func entries(_ parent: String) -> [String] {
            directoryEntries(parent).compactMap { realPath(parent + "/" + $0) }
        }
        let linked: [String] = entries(links) + entries(hostedParent)
        let local: [String] = (ClusterRegistry.read().map(\.data) + entries(DefaultPaths.stateDirectory + "/clusters"))
            .filter { has($0, "cluster.key") }
        let nodes: Set<String> = Set(linked + [own.flatMap(realPath), DefaultPaths.dataDirectory].compactMap { $0 })
        let parents: Set<String> = Set(nodes.map(hostedOrOwn).filter(isNode).map(\.parentDirectory))
        return [DefaultPaths.stateDirectory, hostedParent] + local + nodes.filter(isNode) + parents.flatMap(hidden(in:))
    }

    /// The nodes in a directory. One that `coterie up` has made is hidden as a whole, because further nodes may start
    /// there later.
    static func hidden(in parent: String) -> [String] {
        if has(parent, "cluster.json") && has(parent, "cluster.key") || isHostedParent(parent) {
            return [parent]
        }
        // The number of entries is limited, because a node may lie in a directory with any number of files.
        return (listDirectory(parent, limit: 4_096) ?? []).map { parent + "/" + $0.name }.filter {
            isNode($0) || isHostedParent($0)
        }
    }

    /// With `--data DIR`, `up --hosts` keeps its nodes in a directory of the same name in DIR.
    package static func isHostedParent(_ path: String) -> Bool { path.hasSuffix("/" + hostedParentName) }

    /// `up --hosts` keeps a node's data in a directory with its programs and settings.
    private static func hostedOrOwn(_ data: String) -> String {
        has(data.parentDirectory, "made-by-up") ? data.parentDirectory : data
    }
    private static func isNode(_ path: String) -> Bool { has(path, "keys/cluster.key") || has(path, "made-by-up") }
    private static func has(_ directory: String, _ file: String) -> Bool { access(directory + "/" + file, F_OK) == 0 }
}
