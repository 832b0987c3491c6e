// Runs the pods that the cluster assigns to this node. Passes assignments to the pod runtime, and reports the state of
// the pods to the cluster. Each run of a pod is identified by a key, NAME.UID.GENERATION. A container reserves queue
// jobs and holds leases under a number, its "holder id".
import Client
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Pods
import Protocol
import Queues
import Scheduling
import Security
import Wire

package final class PodAgent {
    private let loop: EventLoop
    private let id: NodeID
    private let options: PodRuntimeOptions
    private let seals: SecretSeals
    package private(set) var runtime: PodRuntime?
    /// Why this node cannot run pods; nil if it can.
    package private(set) var refusal: CoterieError?
    private var isProbed = false
    package private(set) var hasTakenOver = false
    /// The pod network that was last checked against the host's routes.
    private var checkedNetwork: CIDR?
    /// The pods that this node must run; nil until the cluster has sent that list.
    private var assignedRecords: [PodRecord]?
    private var runs: [String: Run] = [:]
    private var reports: [PodReport] = []
    private var reportScheduled = false
    private var stopping = false
    /// Whether the cluster knows that this node is leaving, and so assigns no more pods to it.
    private var hasSaidGoodbye = false
    /// Keys of pods that ended because this agent is stopping. Reported once ``saidGoodbye()`` was called.
    private var interrupted: [String] = []
    private var leases = PodLeases(showsPods: true)
    /// How long pods took to start: from the call to the runtime, with all images present, until they left the phase
    /// Pending.
    package private(set) var starts = Histogram.ofEvents
    private let renewal: LoopTimer
    package let volumes: VolumeAgent
    package let images: ImageController
    package let listeners: ServiceProxy

    package var onReports: (([PodReport]) -> Void)?
    package var onConnection: ((String, ByteStream) -> Void)?
    package var onLog: ((LogLevel, String) -> Void)?
    /// Generates the holder ids under which this agent's connections reserve queue jobs.
    package var agentHolders: ConnectionHolders?
    /// The name of the CronJob to which a pod belongs, if any.
    package var cronJob: ((PodRecord) -> String?)?
    package var startTurn: ((PodRecord) -> StartTurn?)?
    /// Returns the kinds of resource limits that are not enforced for a pod. Such limits only reserve capacity on the
    /// node.
    package var waivedLimits: ((PodRecord) -> UnenforcedResources)?

    /// What this agent cannot enforce because it is not root.
    package var unenforced: UnenforcedResources {
        guard geteuid() != 0, let runtime else { return [] }
        let cpu: UnenforcedResources = runtime.enforcesCPU ? [] : .cpu
        return cpu.union(runtime.enforcesMemory ? [] : .memory)
    }
    /// Whether a pod is the current leader of its election.
    package var leads: ((PodSpec) -> Bool)?
    /// All Services of the cluster.
    package var services: (() -> ServiceNames?)?
    /// A Secret of the cluster, with sealed values.
    package var secret: ((_ name: String) -> ConfigObject?)?
    package var podNetwork: (() -> CIDR?)?
    /// The ports of all nodes, which pods may not reach.
    package var clusterPorts: (() -> Set<SocketAddress>)?
    /// Starts a linearizable read, after which ``leasesAnswered(_:)`` must be called.
    package var onRead: (() -> Void)?
    /// Reports that the containers with these holder ids (see `Run.holders`) have ended. `pod` is true if their whole
    /// pod has ended.
    package var onContainersEnded: ((_ holders: [UInt64], _ pod: Bool) -> Void)?
    /// A pod has stopped without success. Its logs are in this directory until the call returns.
    package var onFailed: ((PodRecord, _ logs: String) -> Void)?
    /// Like `onFailed`, but for a pod that has stopped before its log sidecar had sent everything.
    package var onUnsentLogs: ((PodRecord, _ logs: String) -> Void)?
    /// The containers of a pod have begun to run.
    package var onStarted: ((_ key: String, PodRecord, _ logs: String) -> Void)?
    /// Called once, with the keys of the pods that the previous agent has left running.
    package var onTakenOver: (([String]) -> Void)?

    /// A run of one pod on this node.
    private struct Run {
        var name: String
        var uid: UInt64
        var generation: UInt64
        /// The latest specification from the cluster; nil, at first, for a pod taken over from the previous agent.
        var spec: PodSpec?
        var status: PodStatus
        /// The holder ids, by container name, under which the containers reserve queue jobs or lead elections.
        var holders: [String: UInt64] = [:]
        /// Kept after the cluster has moved or deleted the pod, for the logs that it writes while it stops.
        var record: PodRecord?
        /// Why the pod's image may be outdated. Shown as the status message if there is no other message.
        var warning: String?
        /// The log sidecar that has reported a loss.
        var losingSidecar: String?
        var notices = ContainerNotices()
        var update: ContainerUpdate?
        var isGone = false
        var wasAskedToStop = false
        /// When the runtime was told to start the pod; nil once it ran.
        var startedAt: MonotonicTime?

        var shownStatus: PodStatus { update?.shown(status) ?? status }

        func agrees(with record: PodRecord) -> Bool {
            record.status.containers.map(\.ready) == shownStatus.containers.map(\.ready)
        }
    }

    package init(
        loop: EventLoop, options: AgentOptions, directory: DataDirectory, address: SocketAddress, keys: Keyring,
        seals: SecretSeals
    ) throws(CoterieError) {
        self.seals = seals
        self.loop = loop
        id = directory.id
        volumes = VolumeAgent(loop: loop, directory: directory)
        renewal = LoopTimer(loop: loop)
        listeners = ServiceProxy(loop: loop, options: options, directory: directory, address: address, keys: keys)
        images = ImageController(loop: loop, directory: directory, program: options.programs.coterie)
        self.options = PodRuntimeOptions(options, directory, address: address)
        do throws(CoterieError) {
            let runtime = try PodRuntime(loop: loop, options: self.options)
            self.runtime = runtime
            volumes.runtime = runtime
            listeners.runtime = runtime
        } catch {
            // Continue without pods: the node can still be a member and a voter, and serve queues.
            refusal = error
        }
    }

    package func use(_ gpus: GPUInventory) {
        for warning in gpus.warnings { onLog?(.warning, warning) }
        if let vendor = gpus.vendor {
            onLog?(.info, "GPUs for pods (\(vendor.resource)): \(gpus.names.joined(separator: ", "))")
        }
        runtime?.use(gpus)
    }

    /// Tests which sandbox the kernel supports. Pods start after the test.
    package func start() {
        if let refusal {
            onLog?(.warning, "no pods on this node: \(refusal)")
            isProbed = true
            return
        }
        use(options.gpus)
        runtime?.onStatus = { [weak self] key, status in self?.statusChanged(key, status) }
        runtime?.onGone = { [weak self] key in self?.gone(key) }
        runtime?.onPodConnection = { [weak self] key, stream in
            guard let run = self?.runs[key] else { return stream.close() }
            self?.onConnection?(run.name, stream)
        }
        volumes.onAttached = { [weak self] in self?.reconcile() }
        images.running = { [weak self] in self?.runtime?.livingSpecs ?? [] }
        images.onChange = { [weak self] in
            self?.reconcile()
            self?.askForLeases()
        }
        runtime?.takeOver { [weak self] in self?.takeOver() }
        probe()
        PodRuntime.probeEgress(loop: loop, initPath: options.initPath) { [weak self] blocker in
            guard let self, let blocker, options.sandbox != .none else { return }
            onLog?(.warning, "pods cannot reach other hosts: \(blocker)")
        }
    }

    /// Takes over the pods that the previous agent has left running.
    private func takeOver() {
        hasTakenOver = true
        onTakenOver?(runtime?.keys ?? [])
        for key in runtime?.keys ?? [] {
            // The key is NAME.UID.GENERATION. Read it from the end, because the name may contain dots.
            let parts = key.split(separator: ".", omittingEmptySubsequences: false)
            guard parts.count > 2, let uid = UInt64(parts[parts.count - 2]),
                let generation = UInt64(parts[parts.count - 1]),
                let spec = runtime?.spec(key: key), let status = runtime?.status(key: key)
            else { continue }
            var run = Run(name: spec.name, uid: uid, generation: generation, status: status)
            let record = PodRecord(spec: spec, uid: uid, generation: generation)
            for (index, container) in spec.allContainers.enumerated() where !spec.claims.isEmpty {
                run.holders[container.name] = record.holder(ofContainer: index)
            }
            runs[key] = run
            // Two kinds of singleton pods need no lease: those that a volume ties to this node, and those that may
            // briefly run beside their replacement. Earlier releases gave them a lease, so remove it.
            if record.isPinned || record.mayOverlap { runtime?.setLease(key: key, until: nil) }
            // Containers may have ended while no agent was running to report that.
            let ended = status.containers.filter { $0.state != .running }.compactMap { run.holders[$0.name] }
            if !ended.isEmpty { onContainersEnded?(ended, false) }
            report(key)
        }
        let count = runs.count
        listeners.begin()
        if count > 0 { onLog?(.info, "took over \(count) pod\(count == 1 ? "" : "s") of the agent before") }
        reconcile()
        askForLeases()
    }

    private func probe() {
        PodRuntime.probeSandbox(loop: loop, options: options) { [weak self] report in
            guard let self else { return }
            // A host that is still starting may be too slow for the test. A timeout therefore says nothing about the
            // kernel, so test again.
            if let refusal = report.refusal, refusal.code == .deadline, !self.stopping {
                self.onLog?(.warning, "\(refusal); it is tried again")
                return self.probe()
            }
            self.isProbed = true
            self.runtime?.sandboxReport = report
            self.refusal = report.refusal
            if let refusal = report.refusal { self.onLog?(.warning, "no pods on this node: \(refusal)") }
            self.reconcile()
            self.askForLeases()
        }
    }

    // MARK: - Assignments

    private static func key(_ record: PodRecord) -> String { "\(record.name).\(record.uid).\(record.generation)" }

    /// Receives all pods that this node must run, after each change.
    package func assigned(_ records: [PodRecord]) {
        assignedRecords = records
        updateListeners()
        reconcile()
        askForLeases()
    }

    private func reconcile() {
        guard isProbed, hasTakenOver, let assignedRecords else { return }
        updateVolumes()
        var wanted: Set<String> = []
        for record in assignedRecords {
            let key = PodAgent.key(record)
            wanted.insert(key)
            if record.shouldStop {
                stop(key, record)
            } else if runs[key] == nil, !record.status.phase.isTerminal || record.statusNode != id {
                if stopping {
                    decline(key, record)
                } else if !record.mustBeSingle, leases.haveShownPods {
                    start(key, record)
                } else if record.mayStillRun, leases.haveShownPods {
                    // The cluster had declared this node dead, and assumes that this pod may still run here. It does
                    // not, so report it as pending, which ends the cluster's wait.
                    wait(record, "", "")
                }
            } else if !stopping, let run = runs[key],
                record.isDoubted || !run.isGone && !run.agrees(with: record) && run.spec ?? record.spec == record.spec
            {
                // The cluster's view of this pod is outdated, so report its real state. Either the cluster had declared
                // this node dead while the pod kept running, or the replacement of a container was cancelled.
                report(key)
            }
            if !record.shouldStop, runs[key]?.spec != record.spec { follow(key, record) }
            runs[key]?.record = record
        }
        if stopping { return }
        for (key, run) in runs where !wanted.contains(key) {
            if run.isGone {
                runs[key] = nil
                runtime?.forget(key: key)
            } else if !run.wasAskedToStop {
                // The pod was assigned to another node or deleted, so no one needs a final report.
                drainAndStop(key)
            }
        }
    }

    /// Reacts to changes in the cluster, other than assignments, that concern this node's pods.
    package func clusterChanged() {
        updateVolumes()
        updateListeners()
        checkPodNetwork()
        let awaitsLogin = images.hasFailures && assignedRecords?.contains { !$0.spec.pullSecrets.isEmpty } == true
        if images.namesChanged() || awaitsLogin { reconcile() }
    }

    private func checkPodNetwork() {
        guard let range = podNetwork?(), range != checkedNetwork else { return }
        checkedNetwork = range
        guard let route = HostRoutes().conflict(with: range) else { return }
        onLog?(
            .warning,
            "the pod network \(range) overlaps \(route) of this host, which pods therefore cannot reach "
                + "(start all agents with another --pod-network, then recreate the pods)")
    }

    private func logins(of pod: PodSpec) -> RegistryLogins {
        RegistryLogins(secrets: pod.pullSecrets) { secret?($0)?.data.compactMapValues { try? seals.open($0) } }
    }

    /// Blocks the pods' access to the ports of the cluster's nodes. Until this node has the cluster's current state,
    /// the previous agent's list of ports stays in force.
    package func membersChanged() {
        if leases.haveShownPods, let ports = clusterPorts?() { runtime?.closePorts(ports) }
    }

    private func updateListeners() { listeners.update(services?() ?? ServiceNames(), isCurrent: leases.haveShownPods) }

    private func updateVolumes() {
        if hasTakenOver, leases.haveShownPods, !stopping { volumes.update() }
    }

    /// Whether an earlier pod must end before this one can start. That is a pod which is no longer assigned but still
    /// runs here, and has the same name or uses one of the same volume claims.
    private func hasPredecessor(_ record: PodRecord) -> Bool {
        let claims = Set(record.spec.volumeClaims.map(\.name))
        guard !claims.isEmpty || record.mustBeSingle else { return false }
        let assigned = Set((assignedRecords ?? []).map(PodAgent.key))
        return runs.contains { key, run in
            guard !run.isGone, !assigned.contains(key), let spec = runtime?.spec(key: key) else { return false }
            return run.name == record.name || spec.volumeClaims.contains { claims.contains($0.name) }
        }
    }

    private func start(_ key: String, _ record: PodRecord, lease: MonotonicTime? = nil) {
        var run = Run(
            name: record.name, uid: record.uid, generation: record.generation, spec: record.spec, status: PodStatus())
        // This pod has no owner and must never be restarted. It was running here before the agent restarted, so report
        // it as failed instead of running it a second time.
        if record.statusNode == id, record.status.phase == .running, record.owner == nil,
            record.spec.restartPolicy == .never
        {
            run.status = PodStatus(
                phase: .failed, reason: "NodeRestarted", message: "the node's agent was restarted")
            run.isGone = true
            runs[key] = run
            return report(key)
        }
        guard refusal == nil, let runtime else {
            run.status = PodStatus(
                phase: .failed, reason: "SandboxRefused",
                message: refusal.map(\.description) ?? "this node runs no pods")
            run.isGone = true
            runs[key] = run
            return report(key)
        }
        if volumes.isAttaching(for: record.spec) {
            return wait(
                record, "AttachingVolume",
                "its node re-attaches a volume, which needs feature level \(FeatureLevel.volumeReports)")
        }
        // The node can be at its pod limit although the cluster has assigned this pod, because deleted pods may still
        // be terminating.
        if runtime.isFull {
            return wait(record, "NodeFull", "its node runs \(options.podLimit) pods, the limit, until one has ended")
        }
        if hasPredecessor(record) {
            return wait(record, "PreviousPodRuns", "an earlier pod with its name or claim is still terminating")
        }
        let pinned: PodSpec
        switch images.prepare(record.spec, key: key, logins: logins(of: record.spec)) {
        case .ready(let spec): pinned = spec
        case .waiting(let reason, let message): return wait(record, reason, message)
        }
        if options.suppliedToImages == nil, SuppliedProgram.needsStaticProgram(pinned) {
            onLog?(.warning, "pod \(record.name): \(SuppliedProgram.missingStaticProgram)")
        }
        do throws(CoterieError) {
            let spec = try prepare(record, pinned, &run.holders)
            run.startedAt = loop.now
            run.warning = images.takeWarning(key: key)
            runs[key] = run
            runtime.podNetwork = podNetwork?()
            try runtime.start(spec, key: key, lease: lease, identity: identity(of: record), turn: startTurn?(record))
        } catch {
            run.status = PodStatus(phase: .failed, reason: "StartRefused", message: error.description)
            run.isGone = true
            runs[key] = run
            report(key)
        }
    }

    /// The identity that determines the pod's user ids. All pods of a CronJob share one, because each has a new name
    /// but continues the previous pod's work on the same files.
    private func identity(of record: PodRecord) -> PodIdentity {
        if let cronJob = cronJob?(record) { return PodIdentity(name: "cronjob/" + cronJob, isBatch: false) }
        if case .gather = record.owner { return PodIdentity(name: record.name, isBatch: true) }
        return PodIdentity(name: record.name, isBatch: record.spec.restartPolicy != .always)
    }

    /// Reports why a pod cannot start yet, unless its status says so already. A pod that waits for images is started
    /// after ``ImageController/onChange`` is called.
    private func wait(_ record: PodRecord, _ reason: String, _ message: String) {
        guard record.status.reason != reason || record.status.message != message else { return }
        let status = PodStatus(phase: .pending, reason: reason, message: message)
        send(
            PodReport(name: record.name, uid: record.uid, generation: record.generation, node: id, status: status))
    }

    /// Replaces the containers of a running pod that its workload has changed. An unchanged pod that was taken over
    /// from the previous agent keeps running, because the same record always gives the same specification.
    private func follow(_ key: String, _ record: PodRecord) {
        guard var run = runs[key], !run.isGone, !run.wasAskedToStop, !stopping else { return }
        // Until the new images are on this node, the pod keeps running unchanged.
        let answer = images.prepare(
            record.spec, key: key, logins: logins(of: record.spec), running: runtime?.spec(key: key))
        guard case .ready(let pinned) = answer else { return }
        run.warning = images.takeWarning(key: key) ?? run.warning
        run.spec = record.spec
        do throws(CoterieError) {
            let spec: PodSpec = try prepare(record, pinned, &run.holders)
            runs[key] = run
            replaceContainers(key, with: spec)
        } catch {
            runs[key] = run
            // The new specification is unusable, so stop the pod. The pod that replaces it will fail to start for the
            // same reason, which reports the error to the cluster.
            onLog?(.warning, "the pod \(record.name) ends, because its containers cannot be replaced: \(error)")
            runtime?.stop(key: key, grace: nil)
        }
        report(key)
    }

    private func replaceContainers(_ key: String, with spec: PodSpec) {
        guard let old = runtime?.spec(key: key) else { return }
        if let update = ContainerUpdate(from: old, to: spec) {
            runs[key]?.update = update
            return listeners.drain(key, old) { [weak self] in self?.drainedForUpdate(key) }
        }
        // Let connections reach the pod again: the update was undone during its drain, or the previous agent may have
        // left the pod drained.
        if runs[key]?.update?.isDraining ?? true { endUpdate(key) }
        runtime?.change(key: key, to: spec)
    }

    private func drainedForUpdate(_ key: String) {
        guard let run = runs[key], !run.isGone, !run.wasAskedToStop, !stopping, var update = run.update,
            let status = runtime?.status(key: key), let spec = update.drained(status)
        else { return }
        runs[key]?.update = update
        if leads?(spec) == true, update.allowsRelease(in: spec) {
            runtime?.delayReplacements(key: key, by: ContainerUpdate.handoverLimit)
        }
        runtime?.change(key: key, to: spec)
        advanceUpdate(key)
    }

    private func advanceUpdate(_ key: String) {
        guard let run = runs[key], !run.wasAskedToStop, let before = run.update,
            let spec = runtime?.spec(key: key), let status = runtime?.status(key: key)
        else { return }
        var update: ContainerUpdate = before
        update.follow(status, leads: leads?(spec) ?? false)
        runs[key]?.update = update
        if update.stage == .over { return endUpdate(key) }
        if update.haveOldRunsEnded, !before.haveOldRunsEnded { listeners.reopen(key) }
    }

    private func endUpdate(_ key: String) {
        runs[key]?.update = nil
        listeners.reopen(key)
        runtime?.delayReplacements(key: key, by: .zero)
    }

    /// Advances the container updates, whose new containers may be waiting for their pod to give up its leadership.
    package func electionsChanged() {
        for key in runs.compactMap({ $0.value.update == nil ? nil : $0.key }) { advanceUpdate(key) }
    }

    /// The replacement of main containers that is under way in a pod on this node.
    package func update(of pod: String) -> ContainerUpdate? { latestRun(of: pod).flatMap { runs[$0]?.update } }

    /// Builds the pod's specification for the runtime. `pinned` is the record's specification with the image digests
    /// that ``ImageController`` has found. Secrets are decrypted. Each container that may reserve queue jobs or lead
    /// gets its holder id from `holders`, or a new id that is added there.
    private func prepare(
        _ record: PodRecord, _ pinned: PodSpec, _ holders: inout [String: UInt64]
    ) throws(CoterieError) -> PodSpec {
        var spec = volumes.resolving(pinned)
        spec.address = options.sandbox == .none ? nil : record.address
        let waived: UnenforcedResources = waivedLimits?(record) ?? []
        func waive(_ containers: inout [ContainerSpec]) {
            for i in containers.indices {
                if waived.contains(.cpu) { containers[i].resources.cpuMilli = nil }
                if waived.contains(.memory) { containers[i].resources.memoryBytes = nil }
            }
        }
        waive(&spec.initContainers)
        waive(&spec.containers)
        if !spec.claims.isEmpty {
            let first = spec.initContainers.count
            for i in spec.initContainers.indices { number(&spec.initContainers[i], i, record, &holders) }
            for i in spec.containers.indices { number(&spec.containers[i], first + i, record, &holders) }
        }
        return try seals.opening(spec)
    }

    /// The holder id for a container. If pods end with their agent, the id is derived from the agent's, so that the
    /// leader releases the container's jobs and leases when the agent ends. Otherwise the id depends only on the pod's
    /// record, because it must stay valid when another agent takes the pod over.
    private func holder(_ record: PodRecord, _ index: Int) -> UInt64 {
        let own = record.holder(ofContainer: index)
        return options.outlivesAgent ? own : agentHolders?.holder(ofContainer: own) ?? own
    }

    private func number(
        _ container: inout ContainerSpec, _ index: Int, _ record: PodRecord, _ holders: inout [String: UInt64]
    ) {
        let holder = holders[container.name] ?? holder(record, index)
        holders[container.name] = holder
        container.environment.append(
            EnvironmentVariable(name: ProgramIdentity.holderVariable, value: .literal("\(holder)")))
    }

    /// Reports the holder ids of the containers that have ended since the last status. A container that has restarted
    /// meanwhile counts as ended, and keeps its holder id.
    private func noteEnds(_ run: Run, _ status: PodStatus) {
        guard !run.holders.isEmpty else { return }
        let before = Dictionary(run.status.containers.map { ($0.name, $0) }, uniquingKeysWith: { $1 })
        let ended = status.containers.filter { container in
            guard let last = before[container.name] else { return false }
            return container.restartCount > last.restartCount || last.state == .running && container.state != .running
        }
        let holders = ended.compactMap { run.holders[$0.name] }
        if !holders.isEmpty { onContainersEnded?(holders, false) }
    }

    /// Hands a pod back to the cluster because it was assigned while this node was stopping.
    private func decline(_ key: String, _ record: PodRecord) {
        runs[key] = Run(
            name: record.name, uid: record.uid, generation: record.generation, status: record.status, isGone: true)
        handBack(key)
    }

    private func stop(_ key: String, _ record: PodRecord) {
        guard let run = runs[key] else {
            // The pod never started here, or its run was forgotten long ago.
            runs[key] = Run(
                name: record.name, uid: record.uid, generation: record.generation, status: record.status, isGone: true,
                wasAskedToStop: true)
            return report(key)
        }
        if run.isGone {
            runs[key]?.wasAskedToStop = true
            return report(key)
        }
        guard !run.wasAskedToStop else { return }
        drainAndStop(key)
    }

    private func drainAndStop(_ key: String) {
        runs[key]?.wasAskedToStop = true
        guard let spec = runtime?.spec(key: key) else { return }
        listeners.drain(key, spec) { [weak self] in self?.runtime?.stop(key: key, grace: nil) }
    }

    // MARK: - Leases of singleton pods (pods that must never run on two nodes at once)

    private func askForLeases() {
        guard isProbed, hasTakenOver, !stopping, let assignedRecords else { return }
        if leases.ask(for: assignedRecords, now: loop.now) { onRead?() }
        if let next = leases.nextAsk, !renewal.isActive {
            renewal.start(after: max(.zero, next - loop.now)) { [weak self] in self?.askForLeases() }
        }
    }

    /// Renews the leases of singleton pods after a linearizable read. `records` are the pods that the read found
    /// assigned to this node; nil if the cluster did not answer.
    package func leasesAnswered(_ records: [PodRecord]?) {
        let isFirst = !leases.haveShownPods
        let granted = leases.answered(records)
        if isFirst { membersChanged() }
        for (record, end) in granted where !stopping && !record.shouldStop {
            let key = PodAgent.key(record)
            if runs[key] != nil {
                runtime?.setLease(key: key, until: end)
            } else if !record.status.phase.isTerminal || record.statusNode != id {
                start(key, record, lease: end)
            }
        }
        if isFirst, let records { assigned(records) } else { askForLeases() }
    }

    // MARK: - Reports

    private func statusChanged(_ key: String, _ status: PodStatus) {
        guard let run = runs[key] else { return }
        if let began = run.startedAt, status.phase != .pending {
            if status.phase != .failed { starts.add(loop.now - began) }
            runs[key]?.startedAt = nil
            if status.phase == .running, let record = run.record ?? lastRecord(of: run.name),
                let logs = runtime?.logsDirectory(key: key)
            {
                onStarted?(key, record, logs)
            }
        }
        noteEnds(run, status)
        guard !isInterrupted(key) else { return }
        runs[key]?.status = status
        report(key)
        advanceUpdate(key)
    }

    private func gone(_ key: String) {
        guard let run = runs[key] else { return }
        runs[key]?.isGone = true
        if !run.holders.isEmpty { onContainersEnded?(run.holders.values.sorted(), true) }
        listeners.close(key)
        if let record = run.record ?? lastRecord(of: run.name), let logs = runtime?.logsDirectory(key: key) {
            let status: PodStatus = runtime?.status(key: key) ?? run.status
            if !SidecarLoss.unsentLogs(status, spec: record.spec).isEmpty {
                onUnsentLogs?(record, logs)
            } else if status.phase != .succeeded || runtime?.wasInterrupted(key: key) == true {
                onFailed?(record, logs)
            }
        }
        if isInterrupted(key) { return handBack(key) }
        if let status = runtime?.status(key: key) { runs[key]?.status = status }
        report(key)
        reconcile()
    }

    package var hasUnsentReports: Bool { reportScheduled }

    /// Queues a report. All reports of one turn of the event loop go into one log command, with the newest status of
    /// each pod.
    private func report(_ key: String) {
        guard let run = runs[key] else { return }
        var status = run.shownStatus
        if status.message.isEmpty, let warning = run.warning {
            status.message = warning
            status.recordedFindings.hasOutdatedImage = true
        }
        if let spec = run.spec ?? run.record?.spec {
            let losses: [String] = SidecarLoss.messages(status, spec: spec, pod: run.name, reported: run.losingSidecar)
            status.message = ([status.message] + losses).filter { !$0.isEmpty }.joined(separator: "; ")
            status.add(SidecarLoss.unsentLogs(status, spec: spec))
        }
        status.add(updateNotices(key))
        // Report a pod that was stopped early as failed, even with exit code 0. A program may exit with 0 on SIGTERM
        // without having finished its work.
        if run.wasAskedToStop, status.phase == .succeeded, runtime?.wasInterrupted(key: key) ?? false {
            (status.phase, status.reason) = (.failed, "Stopped")
        }
        let item = PodReport(
            name: run.name, uid: run.uid, generation: run.generation, node: id, status: status,
            gone: run.isGone && run.wasAskedToStop)
        send(item)
    }

    private func send(_ item: PodReport) {
        reports.removeAll { $0.name == item.name && $0.uid == item.uid && $0.generation == item.generation }
        reports.append(item)
        guard !reportScheduled else { return }
        reportScheduled = true
        loop.beforeWaiting { [weak self] in
            guard let self else { return }
            self.reportScheduled = false
            let reports = self.reports
            self.reports = []
            self.onReports?(reports)
        }
    }

    // MARK: - Logs

    /// The latest run of a pod on this node.
    package func latestRun(of pod: String) -> String? {
        runs.filter { $0.value.name == pod }.max { $0.value.generation < $1.value.generation }?.key
    }

    /// The cluster's latest record of a pod on this node.
    package func lastRecord(of pod: String) -> PodRecord? {
        assignedRecords?.first { $0.name == pod } ?? latestRun(of: pod).flatMap { runs[$0]?.record }
    }

    /// The cluster's latest record of this run of a pod.
    package func record(ofRun key: String) -> PodRecord? { runs[key]?.record }

    /// The runtime's current specification and status of a pod on this node. They may be newer than what the cluster
    /// knows.
    package func present(_ pod: String) -> (PodSpec, PodStatus)? {
        guard let key = latestRun(of: pod), let spec = runtime?.spec(key: key), let status = runtime?.status(key: key)
        else { return nil }
        return (spec, status)
    }

    /// Shows in the pod's status that its log sidecar has lost lines. Only the first call for a pod has an effect.
    private func noteLostLogs(of pod: String, container: String) {
        guard let key = latestRun(of: pod), let run = runs[key], run.losingSidecar == nil,
            (run.spec ?? run.record?.spec)?.allContainers.contains(where: { $0.name == container }) == true
        else { return }
        runs[key]?.losingSidecar = container
        report(key)
    }

    /// Shows in the pod's status that a container's work does not progress. An empty `text` removes the notice of this kind.
    package func note(_ kind: ContainerNotice.Kind, of pod: String, container: String, text: String) {
        // A notice of lost log lines is permanent, and so is stored apart from the notices that can be withdrawn.
        if kind == .lostLines { return noteLostLogs(of: pod, container: container) }
        guard let key = latestRun(of: pod), let run = runs[key] else { return }
        // In release 0.3.0, the roots and leaves of standing services (long-running ScatterGathers) report their
        // failures as `cannotShip`, a kind that is meant for log sidecars. Show those reports as `failed`.
        let isOldStanding: Bool = kind == .cannotShip && run.record?.spec.labels[StandingLabels.role] == container
        runs[key]?.notices.reported.note(
            isOldStanding ? .failed : kind, of: container, text: text, now: wallClockMilliseconds())
        if updateNotices(key) != run.notices.all { report(key) }
    }

    /// Reports the pods whose containers have recovered.
    package func reviewNotices() {
        for (key, run) in runs where !run.notices.isEmpty && !run.isGone && !stopping {
            if updateNotices(key) != run.notices.all { report(key) }
        }
    }

    private func updateNotices(_ key: String) -> [ContainerNotice] {
        guard var run = runs[key] else { return [] }
        // Do not quote the logs of a scatter job: not everybody who may read the status of its pods may read its logs.
        let isOfGather: Bool = if case .gather = run.record?.owner { true } else { false }
        let logs: String? = isOfGather ? nil : runtime?.logsDirectory(key: key)
        run.notices.update(run.status, now: wallClockMilliseconds()) { container, exit in
            logs.flatMap { ContainerNotices.lastLine(in: "\($0)/\(container).log", of: exit) }
        }
        runs[key]?.notices = run.notices
        return run.notices.all
    }

    /// Runs a command in a container of a pod on this node.
    package func exec(_ pod: String, _ request: ExecRequest, by submitter: String?) throws(CoterieError) -> ExecSession
    {
        guard let runtime, let key = latestRun(of: pod) else {
            throw CoterieError(.notFound, "the pod \(pod) does not run here")
        }
        // Only the owner of a `--here` job may run commands in its pods. Check that now and not when the client
        // connects, because the pod may since have been replaced by one of the same name.
        if let here = runtime.spec(key: key)?.here, here.owner != submitter {
            throw here.refusal(concerning: "the pod \(pod)")
        }
        return try runtime.exec(
            key: key, container: request.container, command: request.command, hasInput: request.hasInput,
            terminal: request.terminal.map {
                ExecTerminal(rows: $0.rows, columns: $0.columns, kind: request.terminalKind)
            })
    }

    /// Connects to a port on the localhost of a pod on this node.
    package func connect(_ pod: String, _ port: UInt16, then: @escaping (Result<ByteStream, CoterieError>) -> Void)
        throws(CoterieError)
    {
        guard let runtime, let key = latestRun(of: pod) else {
            throw CoterieError(.notFound, "the pod \(pod) does not run here")
        }
        try runtime.connect(key: key, port: port, then: then)
    }

    /// Reads the logs of a pod on this node. Without a reader, the request has been told why.
    package func logs(_ request: LogRequest) -> LogReader? {
        let query: PodLogQuery = request.query
        guard let runtime, let key = latestRun(of: query.pod) else {
            request.onEnd(CoterieError(.notFound, "the pod \(query.pod) has no logs here"))
            return nil
        }
        let options = LogOptions(
            tail: query.tail, since: query.since, previous: query.isPrevious, follow: query.follows,
            untilExit: query.attaches)
        do throws(CoterieError) {
            return try runtime.logs(
                key: key, container: query.container, options: options, onLines: request.onLines, onEnd: request.onEnd)
        } catch {
            request.onEnd(error)
            return nil
        }
    }

    // MARK: - Stopping

    /// Stops all pods, each within its grace period. The cluster does not count them as finished: each is handed back
    /// for rescheduling as soon as nothing of it is left here. If `keepingPods` is true, the pods keep running instead,
    /// and the next agent of this data directory takes them over.
    package func shutdown(keepingPods: Bool, then: @escaping () -> Void) {
        stopping = true
        volumes.stop()
        images.stop()
        let areKept = keepingPods && options.outlivesAgent
        let finish = { [listeners] in
            listeners.stop(keepingPods: areKept)
            then()
        }
        guard let runtime, !areKept else { return finish() }
        // Stop the Service proxy only after the pods, because they need its DNS during their grace periods.
        runtime.shutdown(then: finish)
    }

    /// Called when the cluster knows that this node is leaving. A pod that is handed back earlier could be assigned to
    /// this node again.
    package func saidGoodbye() {
        hasSaidGoodbye = true
        let keys = interrupted
        interrupted = []
        for key in keys { handBack(key) }
    }

    /// True if pods were handed back because the agent is stopping. The agent then waits until the cluster has received
    /// the reports.
    package private(set) var hasHandedBack = false

    /// True if the pod ended because this agent is stopping, not by itself or on request of the cluster.
    private func isInterrupted(_ key: String) -> Bool {
        guard stopping, let run = runs[key], !run.wasAskedToStop else { return false }
        return runtime?.wasInterrupted(key: key) ?? false
    }

    /// Reports that nothing of the pod is left on this node. A pod with an owner, such as a Deployment, can then start
    /// elsewhere. A pod without an owner waits for this node to return. The exception is such a pod that was running
    /// and must never be restarted: it is reported as failed.
    private func handBack(_ key: String) {
        guard hasSaidGoodbye else { return interrupted.append(key) }
        guard let run = runs[key], let record = assignedRecords?.first(where: { PodAgent.key($0) == key }) else {
            return
        }
        if record.owner != nil {
            runs[key]?.wasAskedToStop = true
        } else if record.spec.restartPolicy == .never, run.status.phase == .running {
            runs[key]?.status = PodStatus(
                phase: .failed, reason: "NodeStopped", message: "the node's agent was stopped while the pod ran",
                containers: runtime?.status(key: key)?.containers ?? [], sandbox: run.status.sandbox,
                startedAt: run.status.startedAt)
        } else {
            return
        }
        hasHandedBack = true
        report(key)
    }
}
