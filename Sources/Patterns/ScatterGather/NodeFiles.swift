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
    /// The overlay, or a link to a ``JobFilesCopy``. It has the working directory, and all others between which a command may rename files.
    static let top = "/run/coterie/job"
    static let work = top + "/" + FileCacheService.workDirectory
    static let temporary = top + "/tmp"
    static let home = top + "/home"
    /// The names of ``temporary`` and ``home``, which a cached setup fills too.
    static let sideDirectories: [String] = ["tmp", "home"]
    /// The same files, as no command has changed them.
    static let originals = top + "-originals"
    /// Has an entry for everything in ``top`` that was changed or removed, and for the directories above it.
    static let changes = top + "-changes"

    private let handle: JobHandle
    private let client: ClusterClient
    private let store: StoreClient
    private let job: (key: UInt64, run: Int)

    /// Nil outside of a node's pod. Calls end when `handle` is closed.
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

    /// Nil if the node cannot do that.
    func mount(_ kind: FileCacheRequest.Kind) async throws(CoterieError) -> MountedFiles? {
        // A request that a restart of the agent has cut off may still be replacing the mounts.
        for _ in 0..<5 {
            guard let answer = try await persist(in: kind), let mounted = try? MountedFiles(encoded: answer) else {
                return nil
            }
            let paths: [String] = [NodeFiles.temporary, NodeFiles.home]
            if paths.allSatisfy({ (try? makeDirectory($0, mode: 0o700)) != nil }) { return mounted }
            await handle.loop.sleep(.milliseconds(200))
        }
        return nil
    }

    /// Repeats a request until the node has decided. Nil if it refuses. A node without room ends the pod instead.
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

    /// Whether a template or `--here` decides about the temporary directory.
    static var isTemporaryDirectoryGiven: Bool {
        ["COTERIE_INHERIT_ENV", "COTERIE_HERE"].contains { environmentVariable($0) != nil }
    }

    /// The path of ``top`` without a link. Commands get their directories by it, since they compare `$PWD` with real paths.
    static func realTop(isCopy: Bool) -> String { isCopy ? FileCacheService.copyDirectory : top }

    /// What commands below `top` get, unless the job sets it. A temporary file can then be renamed into the working directory.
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
        let node: NodeFiles? = handle.job.fileArchives.isEmpty ? nil : NodeFiles(handle.job, handle)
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
