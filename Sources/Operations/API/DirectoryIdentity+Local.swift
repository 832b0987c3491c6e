// The client's side of the check that nodes see the same shared directory as the submitter of a job. A directory is
// identified by its inode number and its ctime.
import EventLoop
import JobFiles
import Model

extension SubmitRequest {
    /// The umask of this process. umask(2) could read it only by changing it, which would affect other threads.
    private static var ownUmask: UInt16? { ProcessStatus()["Umask"].flatMap { UInt16($0, radix: 8) } }

    /// Records the identity of the job's shared directory (`here`) on this host, so that nodes can check that they see
    /// the same one. A job may name a directory that only the nodes have; it then gets no identity, and a strict
    /// job gets that from its first node. Also records the submitter's umask, as for an in-place job.
    /// - Parameter isOfNodes: whether the path names the nodes' directory, which need not be the one that this host has there.
    package mutating func identifyDirectory(on loop: EventLoop, isOfNodes: Bool, onWarning: (String) -> Void) async {
        guard spec.here != nil || spec.inPlace else { return }
        umask = SubmitRequest.ownUmask
        if umask == nil { onWarning("/proc/self/status does not show your umask, so the job uses 022") }
        guard let path = spec.here else { return }
        let (isMarked, identity): (Bool, DirectoryIdentity?) = await loop.blocking {
            isOfNodes ? (false, nil) : (DirectoryIdentity.mark(path), DirectoryIdentity(of: path))
        }
        directoryIdentity = identity
        guard identity != nil, !isMarked else { return }
        onWarning(
            "you cannot write to \(path), so nodes cannot prove that they share it; a node with an equal local copy would use that"
        )
    }
}
