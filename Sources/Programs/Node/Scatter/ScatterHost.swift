// What a node provides to scatter jobs besides their pods: the content store, the file cache, and the sharing of its cores.
import EventLoop
import Glibc
import JobStores
import Model
import NodeCore
import NodeDocuments
import NodePods
import PatternKit
import Pods
import Protocol
import Replicas
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling
import Security
import Transport
import Wire

final class ScatterHost {
    /// Started with the first job, or if the disk has data of earlier ones.
    var content: ContentHost?
    var files: StoreThread<FileCache>?
    let slots = SlotBroker()
    let earlyStreams: EarlyStreams = EarlyStreams()
    var memoryGuard: MemoryGuardThread?
    /// Whether this node has caught up with the cluster's list of jobs since it started. Only then can the content
    /// store conclude that an unknown job was deleted.
    var hasSeenJobs: Bool = false
    /// The answer to streams for a job's data while this node cannot follow the log.
    var refusal: CoterieError?
    /// Until this time the node runs no leaf with checkpoints, because it is about to stop.
    var leavesPausedUntil: MonotonicTime = .zero
    var pauseTimer: LoopTimer?

    func stop() {
        pauseTimer?.close()
        earlyStreams.stop()
        files?.stop()
        files = nil
        content?.stop()
        content = nil
        slots.stop()
        memoryGuard.take()?.stop()
    }
}

extension Agent {
    /// Serves a stream to a service for scatter jobs: slots, file cache or content store. Returns false for other
    /// services.
    func serveScatter(_ service: String, _ link: FrameLink, _ authority: Authority) throws(CoterieError) -> Bool {
        func raw() -> SecureStream {
            link.send(kind: FrameKind.connected.rawValue)
            return link.becomeRaw().stream
        }
        if service == ContentService.slots {
            guard case .pod(let pod) = authority, let job = core.scatterJob(ofPod: pod) else {
                throw CoterieError(.notAllowed, "only the leaves of a scatter job take slots")
            }
            scatter.slots.update(slots: core.scatterSlots, on: loop)
            scatter.slots.serve(raw(), pod: pod, job: job, on: loop)
            retireLeaves()
        } else if service == FileCacheService.name {
            try serveFileCache(link, authority)
        } else if service == ContentService.replicas {
            try serveContent(link, authority, .replicas, job: nil)
        } else if service.hasPrefix(ContentService.jobPrefix) {
            let id = String(service.dropFirst(ContentService.jobPrefix.count))
            if core.scatterJobs[id] == nil, scatter.refusal == nil, holdUntilKnown(id, link, authority) { return true }
            try serveContent(link, authority, .content(gather: id), job: id)
        } else {
            return false
        }
        return true
    }

    private func holdUntilKnown(_ id: String, _ link: FrameLink, _ authority: Authority) -> Bool {
        scatter.earlyStreams.hold(link, for: id, on: loop) { [weak self] in
            do throws(CoterieError) { try self?.serveContent(link, authority, .content(gather: id), job: id) } catch {
                link.send(kind: FrameKind.refused.rawValue, payload: error.encoded)
                link.close()
            }
        }
    }

    private func serveContent(_ link: FrameLink, _ authority: Authority, _ request: AccessRequest, job id: String?)
        throws(CoterieError)
    {
        if let refusal = decide(request, authority, from: .stream(link.stream.stream.peerText)),
            refusal.code != .notFound
        {
            throw refusal
        }
        if id != nil, let refusal = scatter.refusal { throw refusal }
        let job = id.flatMap { core.scatterJobs[$0] }
        // The job may be newer than this node's state. The client dials again.
        if let id, job == nil { throw CoterieError(.unavailable, "this node does not know gather \(id)") }
        try currentContentHost().serve(link, by: authority, job: job.map { ($0.id, $0.key) })
    }

    /// The content store, with the state that this node has now.
    func currentContentHost() throws(CoterieError) -> ContentHost {
        let content: ContentHost = try contentHost()
        content.follow(contentView, key: broker.key)
        return content
    }

    /// A node that hears only heartbeats seems up to date, and would take the data of newer jobs for garbage.
    private var contentView: ContentView {
        var view: ContentView = core.contentView
        if scatter.refusal != nil { view.isCurrent = false }
        return view
    }

    private func contentHost() throws(CoterieError) -> ContentHost {
        guard !stopped else { throw CoterieError(.unavailable, "the node is stopping") }
        if let content = scatter.content { return content }
        let logger = agentLog
        var settings = ContentHost.Settings(
            node: directory.id, name: options.name, directory: directory.contentPath, budget: options.jobStorage,
            socket: directory.socketPath, log: { logger.write(.warning, $0) })
        if geteuid() != 0, options.sandbox != .none {
            settings.guestFolders = GuestFolders(sharedDirectories: options.sharedDirectories, homes: pods.homes)
        }
        let content = try ContentHost(loop: loop, settings: settings, view: contentView, key: broker.key)
        scatter.content = content
        return content
    }

    /// From now on, each leaf on this node ends after its current shard.
    public func dismissLeaves() { scatter.slots.close(on: loop) }

    public var hasLeaves: Bool { scatter.slots.hasLeaves }

    /// Tells the content store and the slots what has changed. Called twice a second, and when members change.
    func followScatterJobs() {
        followFileCache()
        scatter.hasSeenJobs = scatter.hasSeenJobs || core.isCurrent
        guard scatter.content != nil || !core.scatterJobs.isEmpty || access(directory.contentPath, F_OK) == 0 else {
            return
        }
        try? contentHost().follow(contentView, key: broker.key) {
            core.refusal(of: $0, seconds: seconds) != nil
        }
        scatter.slots.update(
            slots: core.scatterSlots, limits: scatter.slots.hasLeaves ? core.leafLimits : [:], on: loop)
        retireLeaves()
    }

    /// Call this when a job may have been updated.
    func retireLeaves() { if scatter.slots.hasLeaves { scatter.slots.retire(core.retiredLeaves, on: loop) } }

    /// After the disk has failed, leaves would fail sound shards until their retries are used up. The log cannot tell
    /// this node to stop them any more.
    func stopJobPods() {
        guard case let others = core.ownPods.filter({ core.scatterJob(ofPod: $0.name) == nil }),
            others.count < core.ownPods.count
        else { return }
        pods.assigned(others)
    }

    /// Lets the worker nodes take the pods that jobs still have on this member from a time when it ran pods, as in the
    /// data directory of a leaf pool.
    func giveBackJobPods(_ records: [PodRecord]) {
        let reports: [PodReport] = records.filter { core.scatterJob(ofPod: $0.name) != nil }.map {
            $0.eviction(from: directory.id, because: "node \(options.name) runs no pods any more", gone: true)
        }
        if !reports.isEmpty { input(.podReports(reports)) }
    }

    /// The group to which a scatter job's pod belongs when pods take turns to start. Each job's leaves form a group.
    /// The roots of one owner's jobs form a separate group, so that they do not wait behind leaves, which can do
    /// nothing until their root runs.
    func startTurn(of pod: PodRecord) -> StartTurn? {
        core.scatterJob(ofPod: pod.name).map {
            StartTurn(owner: $0.owner, job: pod.name == ScatterPods.rootName($0.id) ? 0 : $0.key)
        }
    }

    /// The kinds of resource limits that are waived for a scatter job's pod, because no node can enforce them. They
    /// then only reserve capacity.
    func waivedLimits(of pod: PodRecord) -> UnenforcedResources {
        core.scatterJob(ofPod: pod.name) != nil ? core.unenforcedResources : []
    }

    /// If the request creates a scatter job, sets the job's random key, owner and account. A client cannot be trusted
    /// with these.
    func stampingScatterJob(_ request: ClientRequest, by authority: Authority) -> ClientRequest {
        guard case .command(var command) = request, case .scatter(var scatter) = command.command,
            case .create(var job) = scatter.action
        else { return request }
        (job.key, job.owner) = (.random(in: 1 ... .max), core.jobOwner(authority))
        job.bind(to: account(of: authority))
        job.image.isNeeded = core.options.hasContainerWorkers
        if core.usableLevel >= FeatureLevel.strictByDefault, !core.options.hasContainerWorkers {
            job.chooseShell(hasBash: CheckedLine.bash() != nil)
        }
        scatter.action = .create(job)
        command.command = .scatter(scatter)
        return .command(command)
    }

    /// The Unix account under which a client's `--here` jobs (jobs that use the host's files) run: the account that is
    /// bound to its credential, or else the agent's. For a credential without an account, the access check allows such
    /// jobs only if the agent is not root.
    private func account(of authority: Authority) -> String {
        if case .credential(let id) = authority { return core.credential(id)?.account ?? SharedDirectory.agentAccount }
        return geteuid() == 0 && !core.hasPlainJobs ? "root" : SharedDirectory.agentAccount
    }

    /// Answers `own-archive/SHA256` with this client's newest job that still stores an archive of shipped files with
    /// that digest.
    func ownArchive(_ digest: String, of authority: Authority) -> ClientResponse {
        let owner: String = core.jobOwner(authority)
        let id = core.scatterJobs.jobs(of: owner, withArchive: digest).first { $0.archive(withDigest: digest) != nil }?
            .id
        return .success((["gather": JSONValue(id)] as JSONValue).utf8)
    }
}
