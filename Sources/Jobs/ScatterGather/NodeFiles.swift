// Asks the node to mount a job's files in this container, from the one copy that it keeps for all pods.
import Client
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterJobs
import Transport

final class NodeFiles {
    /// The mount point of the overlay, or a link to a ``JobFilesCopy``. It contains the working directory and the
    /// temporary and home directories, so that a command can rename files between them.
    static let top = "/run/coterie/job"
    static let work = top + "/" + FileCacheService.workDirectory
    static let temporary = top + "/tmp"
    static let home = top + "/home"
    /// The names of ``temporary`` and ``home`` within ``top``. The cached result of a job's setup command can have
    /// files in them too.
    static let sideDirectories: [String] = ["tmp", "home"]
    /// The job's files in their original state, without any changes by commands.
    static let originals = top + "-originals"
    /// The overlay's upper layer. It has an entry for everything in ``top`` that was changed or removed, and for the
    /// parents of those entries.
    static let changes = top + "-changes"

    private let handle: JobHandle
    private let client: ClusterClient
    private let store: StoreClient
    private let job: (key: UInt64, run: Int)

    /// Nil if this process does not run in a pod of a node. Pending calls end when `handle` is closed.
    init?(_ job: ScatterJob, _ handle: JobHandle) {
        guard let address = environmentVariable("COTERIE_ADDRESS"), address.hasPrefix("unix:"),
            address.hasSuffix("/pod.sock"), environmentVariable("COTERIE_CONTAINER") != nil
        else { return nil }
        (self.handle, self.job) = (handle, (job.key, job.run))
        client = ClusterClient(
            loop: handle.loop, endpoints: [SocketAddress(host: .unix(path: String(address.dropFirst(5))), port: 0)],
            key: nil, origin: "this pod's node", timeout: .seconds(10))
        store = StoreClient(
            loop: handle.loop, client: client, service: FileCacheService.name, speaking: FileCacheService.streams,
            timeout: .seconds(300))
    }

    func close() {
        store.close()
        client.close()
    }

    /// Asks the node to mount the job's files. Returns nil if the node cannot mount them.
    func mount(_ kind: FileCacheRequest.Kind) async throws(CoterieError) -> MountedFiles? {
        // Retry if the directories cannot be created: an earlier request, cut off by a restart of the agent, may still
        // be replacing the mounts.
        for _ in 0..<5 {
            guard let answer = try await persist(in: kind), let mounted = try? MountedFiles(encoded: answer) else {
                return nil
            }
            if PlainContainer.isCurrent { return mounted }
            let paths: [String] = [NodeFiles.temporary, NodeFiles.home]
            if paths.allSatisfy({ (try? makeDirectory($0, mode: 0o700)) != nil }) { return mounted }
            await handle.loop.sleep(.milliseconds(200))
        }
        return nil
    }

    /// Repeats a request until the node gives a final answer. Returns nil if the node refuses. A node without disk
    /// space ends the pod instead of answering.
    @discardableResult
    func persist(in kind: FileCacheRequest.Kind) async throws(CoterieError) -> [UInt8]? {
        while true {
            try handle.checkOpen()
            do { return try await send(kind) } catch {
                guard error.isTransient else { return nil }
                await handle.loop.sleep(.milliseconds(100))
            }
        }
    }

    @discardableResult
    func send(_ kind: FileCacheRequest.Kind, bytes: Int = 0, attachment: [UInt8] = []) async throws(CoterieError)
        -> [UInt8]
    {
        var request = FileCacheRequest(kind)
        (request.key, request.run, request.bytes) = (job.key, job.run, bytes)
        return try await store.send(request.encoded, attachment: attachment)
    }

    /// Asks once for a value of the job, as of this revision of its record or a later one.
    func path(ofValue name: String, since revision: Int) async throws(CoterieError) -> String {
        var request: FileCacheRequest = FileCacheRequest(.value)
        (request.key, request.run, request.name, request.revision) = (job.key, job.run, name, revision)
        return String(decoding: try await store.send(request.encoded), as: UTF8.self)
    }

    /// Whether the temporary directory is already chosen by the user's pod template or by `--here`, so that `TMPDIR`
    /// must not be overridden.
    static var isTemporaryDirectoryGiven: Bool {
        ["COTERIE_INHERIT_ENV", "COTERIE_HERE"].contains { environmentVariable($0) != nil }
    }

    /// The real path of ``top``, with its link resolved. Commands get their directories under this path, because they
    /// may compare `$PWD` with real paths.
    static func realTop(isCopy: Bool) -> String { isCopy ? FileCacheService.copyDirectory : top }

    /// The default variables for commands that run below `top`. `TMPDIR` is on the same mount, so that a temporary file
    /// can be renamed into the working directory.
    static func variables(below top: String) -> [String: String] {
        isTemporaryDirectoryGiven ? [:] : ["TMPDIR": top + "/tmp"]
    }
}

/// The working directory of a merge, with the job's files.
struct MergeDirectory {
    var path: String
    /// A directory on the same mount, for `$COTERIE_OUT`.
    var neighbour: String
    var variables: [String: String] = [:]

    init(for handle: JobHandle, scratch: String) async throws(CoterieError) {
        let node: NodeFiles? =
            handle.job.fileArchives.isEmpty || PlainContainer.isCurrent ? nil : NodeFiles(handle.job, handle)
        defer { node?.close() }
        if let node, try await node.mount(.files) != nil {
            let isCopy: Bool = try await JobFilesCopy.begin(for: handle.job, on: node, loop: handle.loop)
            if isCopy {
                try await handle.loop.blocking {
                    Result { () throws(CoterieError) in try JobFilesCopy.fillWorkingDirectory() }
                }.get()
            }
            if isCopy || !handle.job.spec.copyFiles {
                neighbour = NodeFiles.realTop(isCopy: isCopy)
                path = neighbour + "/" + FileCacheService.workDirectory
                variables = NodeFiles.variables(below: neighbour)
                return
            }
        }
        (path, neighbour) = (try makeScratch(in: scratch), scratch)
        for archive in handle.job.fileArchives { try await handle.unpack(archive, into: path) }
    }
}
