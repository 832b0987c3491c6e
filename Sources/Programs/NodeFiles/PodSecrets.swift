// Protects the node's secrets from its own pods. If the agent does not run as root, its pods run under the agent's uid,
// so file modes and the uid of a socket's peer do not distinguish them from the agent's user. Therefore files with keys
// are hidden from pods, and `agent.sock` checks the user namespace of its clients.
import EventLoop
import Glibc
import Model

package enum PodSecrets {
    /// Paths that no pod of this node may see: the node's data, the data of other nodes next to it, and the file from
    /// which its key was copied.
    static func secrets(_ options: AgentOptions, _ directory: String) -> [String] {
        [directory] + [options.keyFile].compactMap { $0 }
            + (realPath(directory).map { AccountNodes.hidden(in: $0.parentDirectory) } ?? [])
    }

    /// Whether the process at the other end of a Unix socket is, or may be, in a pod. Always false if the agent is
    /// root: then the uid tells pods apart.
    package static func isPod(_ stream: ByteStream) -> Bool {
        guard geteuid() != 0, let own = namespace(of: "self") else { return false }
        guard let process = stream.peerProcess else { return true }
        // Process id 0 means that the peer is outside this pid namespace. Pods are always inside it, so the peer is not
        // a pod.
        guard process != 0 else { return false }
        // If the namespace is unreadable, the process may have ended after passing the socket to another process in a
        // pod. Treat it as a pod.
        return namespace(of: "\(process)") != own
    }

    private static func namespace(of process: String) -> String? {
        var buffer = [CChar](repeating: 0, count: 64)
        let count = readlink("/proc/\(process)/ns/user", &buffer, buffer.count)
        return count > 0 ? String(decoding: buffer[..<count].map { UInt8(bitPattern: $0) }, as: UTF8.self) : nil
    }
}
