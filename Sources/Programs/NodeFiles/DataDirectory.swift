// The node's data directory, locked while a process uses it. Holds the node's id and start counter.
import CPlatform
import EventLoop
import Glibc
import Model
import NodeCore
import Transport
import Wire

/// The paths of the files and directories in a node's data directory.
public protocol DataPaths {
    var path: String { get }
}

extension DataPaths {
    public var journalPath: String { path + "/journal" }
    public var snapshotsPath: String { path + "/snapshots" }
    public var podsPath: String { path + "/pods" }
    /// The data of PersistentVolumeClaims. Created with the first volume.
    public var volumesPath: String { path + "/volumes" }
    /// The newest cluster key, which operators copy.
    public var keyPath: String { path + "/keys/cluster.key" }
    /// All keys that the node has.
    var keyringPath: String { path + "/keys/keyring" }
    public var hasKey: Bool { access(keyPath, F_OK) == 0 }
    public var socketPath: String { path + "/agent.sock" }
    /// The socket of the Service proxy process, through which an agent finds the proxy that an earlier agent has
    /// started.
    package var ambassadorPath: String { path + "/services.sock" }
    public var auditPath: String { path + "/audit.log" }
    public var imagesPath: String { absolutePath(path) + "/images" }
    /// The data of scatter jobs. Created with the first job.
    package var contentPath: String { path + "/content" }
    /// This node's part of the cluster's log store.
    package var logsPath: String { path + "/logs" }
    /// The last resolved addresses of the hosts of ExternalName Services.
    package var externalHostsPath: String { path + "/external-hosts" }
    /// The numbers assigned to pods, so that a pod that starts again gets the same user ids.
    var podNumbersPath: String { path + "/pod-numbers" }
    /// See ``JobUsageLedger``.
    package var jobUsagePath: String { path + "/job-usage" }
}

/// A locked data directory. The lock is advisory (`flock`), lasts as long as this value's descriptor is open, and ends
/// with the process in any case.
public final class DataDirectory: DataPaths {
    public let path: String
    /// 128 random bits, created at the first start.
    public let id: NodeID
    /// Number of processes that have started on this directory, beginning with 1. Written to disk before it is used, so
    /// that two runs never share a value.
    public let startCounter: UInt64
    /// Whether this run created the id.
    public let isNew: Bool
    private let lock: Int32

    /// Creates the directory if necessary, locks it, and counts this start.
    public init(path: String) throws(CoterieError) {
        self.path = path
        try makeDirectory(path, mode: 0o700)
        try NodeReset.refuseUnfinished(in: path)
        lock = try DataDirectory.acquireLock(path)

        for directory in ["journal", "pods", "keys", "images"] {
            try makeDirectory(path + "/" + directory, mode: 0o700)
        }

        // Containers run under other uids, but the data directory stays closed to them: the files that they need are
        // bind-mounted into their pods.
        let identityPath = path + "/identity"
        var counter: UInt64 = 0
        if access(identityPath, F_OK) == 0 {
            let bytes = try readFile(identityPath, limit: 4_096)
            guard let (id, starts) = DataDirectory.decodeIdentity(bytes) else {
                throw CoterieError(
                    .failed, "\(identityPath) is damaged",
                    hint: NodeCore.resetHint)
            }
            self.id = id
            counter = starts
            isNew = false
        } else {
            var system = SystemRandomNumberGenerator()
            id = NodeID(using: &system)
            isNew = true
        }
        counter += 1
        startCounter = counter
        let identity: [UInt8] = DataDirectory.encodeIdentity(id, counter)
        do { try writeFileDurably(identityPath, identity, mode: 0o600) } catch {
            guard !isNew, DataDirectory.overwrite(identityPath, with: identity) else { throw error }
        }
    }

    /// Overwrites a file in place, for a full disk that has no room for a temporary file. The bytes lie within one
    /// sector, so a crash leaves either the old or the new content.
    private static func overwrite(_ path: String, with bytes: [UInt8]) -> Bool {
        let descriptor: Int32 = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        return pwrite(descriptor, bytes, bytes.count, 0) == bytes.count && fsync(descriptor) == 0
    }

    deinit { close(lock) }

    /// The id of the node that has its data there; nil if there is none, or it cannot be read.
    public static func nodeID(in path: String) -> NodeID? {
        (try? readFile(path + "/identity", limit: 4_096)).flatMap(decodeIdentity)?.0
    }

    /// Locks the directory until the returned descriptor is closed.
    package static func acquireLock(_ path: String) throws(CoterieError) -> Int32 {
        try DataDirectory.checkOwner(path)
        let lockPath = path + "/lock"
        let descriptor = open(lockPath, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw CoterieError(.failed, "cannot open \(lockPath): \(errnoText())") }
        func holder() -> String {
            let bytes: [UInt8] = (try? readFile(lockPath, limit: 64)) ?? []
            return String(decoding: bytes, as: UTF8.self)
        }
        var isLocked = flock(descriptor, LOCK_EX | LOCK_NB) == 0
        if !isLocked, let process = Int32(holder()) {
            // An agent that was killed holds the lock until the last of its threads has ended.
            DataDirectory.awaitEnd(of: process)
            isLocked = flock(descriptor, LOCK_EX | LOCK_NB) == 0
        }
        guard isLocked else {
            let holder = holder()
            close(descriptor)
            throw CoterieError(
                .failed, "the data directory \(path) is in use by process \(holder.isEmpty ? "?" : holder)",
                hint: "stop that agent, or choose another --data")
        }
        ftruncate(descriptor, 0)
        let pid = Array("\(getpid())".utf8)
        _ = pid.withUnsafeBytes { pwrite(descriptor, $0.baseAddress, $0.count, 0) }
        return descriptor
    }

    /// Waits until the process has ended, but no longer than a second.
    private static func awaitEnd(of process: Int32) {
        let descriptor = coterie_pidfd(process)
        guard descriptor >= 0 else { return }
        var event = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        poll(&event, 1, 1_000)
        close(descriptor)
    }

    /// Rejects a directory that other users can modify: they could replace the cluster's key.
    private static func checkOwner(_ path: String) throws(CoterieError) {
        var info = stat()
        guard stat(path, &info) == 0 else { throw CoterieError(.failed, "cannot look at \(path): \(errnoText())") }
        guard info.st_uid == geteuid() || info.st_uid == 0 || geteuid() == 0 else {
            throw CoterieError(
                .notAllowed, "the data directory \(path) belongs to another user", hint: "choose another --data")
        }
        let isGroupsOwn = info.st_mode & 0o002 == 0 && isSharedByRoot(info)
        guard info.st_mode & 0o022 == 0 || info.st_mode & S_ISVTX != 0 || isGroupsOwn else {
            throw CoterieError(
                .notAllowed, "others can write to the data directory \(path)", hint: "chmod go-w \(path)")
        }
    }

    /// Magic "CTID", version 1, id 16, start counter u64, CRC32C of everything before it. 33 bytes.
    static func encodeIdentity(_ id: NodeID, _ starts: UInt64) -> [UInt8] {
        var writer = ByteWriter(capacity: 33)
        writer.raw("CTID".utf8)
        writer.u8(1)
        writer.nodeID(id)
        writer.u64(starts)
        writer.u32(CRC32C.checksum(writer.bytes))
        return writer.bytes
    }

    static func decodeIdentity(_ bytes: [UInt8]) -> (NodeID, UInt64)? {
        guard bytes.count == 33,
            CRC32C.checksum(bytes[..<29]) == UInt32(bytes[29]) | UInt32(bytes[30]) << 8 | UInt32(bytes[31]) << 16
                | UInt32(bytes[32]) << 24
        else { return nil }
        var reader = ByteReader(bytes)
        guard (try? reader.raw(4)).map({ Array($0) }) == Array("CTID".utf8), (try? reader.u8()) == 1,
            let id = try? reader.nodeID(), let starts = try? reader.u64()
        else { return nil }
        return (id, starts)
    }
}
