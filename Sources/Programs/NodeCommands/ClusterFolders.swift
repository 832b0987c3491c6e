// The directories that `coterie up` chooses for local clusters. One folder has each of them or a link to it, so the
// clusters that were kept need no list of their own, and do not occupy a name.
import Client
import EventLoop
import Glibc
import Model
import Transport

package enum ClusterFolders {
    private static var parent: String {
        // Without these variables the state directory is in /tmp, which a reboot may empty.
        if environmentVariable("XDG_STATE_HOME") == nil, environmentVariable("HOME") == nil,
            let home = getpwuid(geteuid()).map({ String(cString: $0.pointee.pw_dir) }), access(home, W_OK) == 0
        {
            return absolutePath(home + "/.local/state/coterie/clusters")
        }
        return absolutePath(DefaultPaths.stateDirectory + "/clusters")
    }

    /// For a home whose path is too long for the nodes' sockets.
    private static var shortPrefix: String { "/var" + temporaryPrefix }

    /// Creates an empty directory that only this user can access.
    static func make() throws(CoterieError) -> String {
        try makeDirectory(parent, mode: 0o700)
        // A home may be a git repository, or the project that a job ships.
        if access(parent + "/.gitignore", F_OK) != 0 {
            try writeFileDurably(parent + "/.gitignore", Array("*\n".utf8), mode: 0o600)
        }
        guard (parent + "/XXXXXX/node99/agent.sock").utf8.count > LocalNode.socketBytes else {
            return try makeTemporaryDirectory(prefix: parent + "/")
        }
        let data: String = try makeTemporaryDirectory(prefix: shortPrefix)
        link(data)
        return data
    }

    /// Whether `up` may have chosen this path. A copy of such a directory in another place belongs to the user.
    static func isOwn(_ data: String) -> Bool {
        isInTmp(data) || realPath(data.parentDirectory).map { $0 == realPath(parent) } == true
    }

    /// Whether the directory is in /var/tmp, or in /tmp, where releases up to 0.7.0 made it.
    static func isInTmp(_ data: String) -> Bool {
        [temporaryPrefix, shortPrefix].contains { data.hasPrefix($0) && !data.dropFirst($0.count).contains("/") }
    }

    /// Has ``kept(beside:)`` find a directory that is elsewhere.
    static func link(_ data: String) {
        try? makeDirectory(parent, mode: 0o700)
        symlink(data, parent + "/" + (data.pathComponents().last ?? ""))
    }

    static func removeDeadLinks() {
        for name in directoryEntries(parent) where access(parent + "/" + name, F_OK) != 0 && errno == ENOENT {
            unlink(parent + "/" + name)
        }
    }

    /// The directories of the clusters that are not in the registry.
    package static func kept(beside records: [ClusterRecord]) -> [String] {
        let registered: Set<String> = Set(records.compactMap { realPath($0.data) })
        return directoryEntries(parent).compactMap { name in
            guard let real = realPath(parent + "/" + name), !registered.contains(real),
                !NodeProcess.directories(of: real).isEmpty
            else { return nil }
            return isInTmp(real) ? real : parent + "/" + name
        }
    }
}
