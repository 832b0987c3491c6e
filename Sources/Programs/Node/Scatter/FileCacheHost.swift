// Connects the agent to its cache of the files that are shipped with scatter jobs. Starts the cache on demand, keeps it
// informed, and hands it the streams of pods.
import EventLoop
import Glibc
import JobStores
import Model
import NodeCore
import Pods
import Replicas
import ScatterClient
import ScatterJobs
import Transport

/// Lets the cache's thread reach a container. Sendable, because `runtime` is used only on `loop`.
private final class ContainerAccess: @unchecked Sendable {
    private let loop: EventLoop
    private weak var runtime: PodRuntime?
    private let key: String
    private let container: String

    init(loop: EventLoop, runtime: PodRuntime, key: String, container: String) {
        self.loop = loop
        self.runtime = runtime
        self.key = key
        self.container = container
    }

    func mount(_ layers: [String], then: @escaping @Sendable (CoterieError?) -> Void) {
        loop.post { [self] in
            guard let runtime else { return then(CoterieError(.unavailable, "the node is stopping")) }
            do throws(CoterieError) {
                try runtime.mountJobFiles(key: key, container: container, layers: layers, then: then)
            } catch { then(CoterieError(.conflict, error.message)) }
        }
    }

    func link(to target: String, then: @escaping @Sendable (CoterieError?) -> Void) {
        loop.post { [self] in
            guard let runtime else { return then(CoterieError(.unavailable, "the node is stopping")) }
            do throws(CoterieError) { try runtime.linkJobFiles(key: key, to: target) } catch { return then(error) }
            then(nil)
        }
    }

    func evict(reason: String, message: String) {
        loop.post { [self] in runtime?.evict(key: key, reason: reason, message: message) }
    }
}

extension Agent {
    private var fileCachePath: String { absolutePath(directory.path) + "/files" }

    func serveFileCache(_ link: FrameLink, _ authority: Authority) throws(CoterieError) {
        guard case .pod(let name) = authority, let job = core.scatterJob(ofPod: name), let runtime = pods.runtime,
            let key = pods.latestRun(of: name), let pod = runtime.spec(key: key)
        else {
            // After a restart of the agent, pods may connect before the node knows their jobs again. Until the node has
            // caught up, answer `unavailable`, which is temporary, instead of `notAllowed`.
            throw CoterieError(
                core.isCurrent ? .notAllowed : .unavailable, "only the pods of a scatter job get its files")
        }
        let isLeaf: Bool = name != ScatterPods.rootName(job.id)
        let container: String = isLeaf ? "leaf" : "root"
        let access = ContainerAccess(loop: loop, runtime: runtime, key: key, container: container)
        let caller = FileCacheSession.Caller(
            job: job.id, pod: pod, isLeaf: isLeaf, site: try runtime.jobFilesSite(key: key, container: container),
            mount: { access.mount($0, then: $1) }, link: { access.link(to: $0, then: $1) },
            evict: { access.evict(reason: $0, message: $1) })
        try informedFileCache().serve(link) { FileCacheSession($0, caller) }
    }

    func followFileCache() {
        if scatter.files != nil || access(fileCachePath, F_OK) == 0 { _ = try? informedFileCache() }
    }

    private func informedFileCache() throws(CoterieError) -> StoreThread<FileCache> {
        guard !stopped else { throw CoterieError(.unavailable, "the node is stopping") }
        let present: [String] = (pods.runtime?.livingSpecs ?? []).compactMap { pod in
            guard let id = pod.labels["coterie.internal/gather"] else { return nil }
            return pod.name != ScatterPods.rootName(id) || core.scatterJobs[id]?.spec.merge != nil ? id : nil
        }
        let view = FileCache.View(
            jobs: core.scatterJobs, present: Set(present), isCurrent: pods.hasTakenOver && core.isCurrent)
        if let thread = scatter.files {
            thread.post { $0.follow(view) }
            return thread
        }
        let logger = agentLog
        let settings = ContentHost.Settings(
            node: directory.id, name: options.name, directory: fileCachePath, budget: options.jobStorage,
            socket: directory.socketPath, log: { logger.write(.warning, $0) })
        let thread = try StoreThread(loop: loop, name: "files") { FileCache(loop: $0, settings: settings, view: view) }
        scatter.files = thread
        return thread
    }
}
