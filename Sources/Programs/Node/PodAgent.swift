// Runs the pods that the cluster assigns to this node. Passes assignments to the pod runtime, and reports the state of
// the pods to the cluster.
import Client
import EventLoop
import Glibc
import Model
import NodeCore
import Pods
import Protocol
import Queues
import Scheduling
import Security
import Wire

final class PodAgent {
    private let loop: EventLoop
    private let id: NodeID
    private let options: PodRuntimeOptions
    private let seals: SecretSeals
    private(set) var runtime: PodRuntime?
    /// Why this node cannot run pods; nil if it can.
    private(set) var refusal: CoterieError?
    private var isProbed = false
    private(set) var hasTakenOver = false
    /// The pod network that was last checked against the host's routes.
    private var checkedNetwork: CIDR?
    /// Nil until the cluster has told which pods this node must run.
    private var assignedRecords: [PodRecord]?
    private var runs: [String: Run] = [:]
    private var reports: [PodReport] = []
    private var reportScheduled = false
    private var stopping = false
    /// The cluster knows that this node is leaving and takes no more pods.
    private var hasSaidGoodbye = false
    /// Keys of pods that ended because this agent is stopping. Reported once ``saidGoodbye()`` was called.
    private var interrupted: [String] = []
    private var leases = PodLeases(showsPods: true)
    /// From the order to start a pod, whose images are here, until all that it needs was running.
    private(set) var starts = Histogram.ofEvents
    private let renewal: LoopTimer
    let volumes: VolumeAgent
    let images: ImageKeeper
    let doors: ServiceDoors

    var onReports: (([PodReport]) -> Void)?
    var onConnection: ((String, ByteStream) -> Void)?
    var onLog: ((LogLevel, String) -> Void)?
    /// The numbers under which this agent's connections hold jobs.
    var agentHolders: ConnectionHolders?
    /// The name of the CronJob to which a pod belongs, if any.
    var cronJob: ((PodRecord) -> String?)?
    var startTurn: ((PodRecord) -> StartTurn?)?
    /// The limits of a pod that count only as reservations.
    var waivedLimits: ((PodRecord) -> UnenforcedResources)?

    /// What this agent cannot enforce because it is not root.
    var unenforced: UnenforcedResources {
        guard geteuid() != 0, let runtime else { return [] }
        let cpu: UnenforcedResources = runtime.enforcesCPU ? [] : .cpu
        return cpu.union(runtime.enforcesMemory ? [] : .memory)
    }
    /// Whether a pod holds its election.
    var leads: ((PodSpec) -> Bool)?
    /// All Services of the cluster.
    var services: (() -> ServiceNames?)?
    /// A Secret of the cluster, with sealed values.
    var secret: ((_ name: String) -> ConfigObject?)?
    var podNetwork: (() -> CIDR?)?
    /// The ports of all nodes, which pods may not reach.
    var clusterPorts: (() -> Set<SocketAddress>)?
    /// Starts a linearizable read, after which ``leasesAnswered(_:)`` must be called.
    var onRead: (() -> Void)?
    /// Containers with these numbers have ended, and with `pod` so has their whole pod.
    var onContainersEnded: ((_ holders: [UInt64], _ pod: Bool) -> Void)?
    /// A pod has stopped without success. Its logs are in this directory until the call returns.
    var onFailed: ((PodRecord, _ logs: String) -> Void)?
    /// The same for a pod that has stopped before its log sidecar had sent everything.
    var onUnsentLogs: ((PodRecord, _ logs: String) -> Void)?

    /// A run of one pod on this node.
    private struct Run {
        var name: String
        var uid: UInt64
        var generation: UInt64
        /// What the cluster has last told about the pod; nil for a pod of the agent before.
        var spec: PodSpec?
        var status: PodStatus
        /// The numbers of the containers that may reserve jobs or lead, by name.
        var holders: [String: UInt64] = [:]
        /// Kept after the cluster has moved or deleted the pod, for the logs that it writes while it stops.
        var record: PodRecord?
        /// Shown as the message of a status that has none.
        /// Why the image may be outdated.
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

    init(
        loop: EventLoop, options: AgentOptions, directory: DataDirectory, address: SocketAddress, keys: Keyring,
        seals: SecretSeals
    ) throws(CoterieError) {
        self.seals = seals
        self.loop = loop
        id = directory.id
        volumes = VolumeAgent(loop: loop, directory: directory)
        renewal = LoopTimer(loop: loop)
        doors = ServiceDoors(loop: loop, options: options, directory: directory, address: address, keys: keys)
        images = ImageKeeper(loop: loop, directory: directory, program: options.programs.coterie)
        self.options = PodRuntimeOptions(options, directory, address: address)
        do throws(CoterieError) {
            let runtime = try PodRuntime(loop: loop, options: self.options)
            self.runtime = runtime
            volumes.runtime = runtime
            doors.runtime = runtime
        } catch {
            // Continue without pods: the node can still be a member and a voter, and serve queues.
            refusal = error
        }
    }

    func use(_ gpus: GPUInventory) {
        for warning in gpus.warnings { onLog?(.warning, warning) }
        if let vendor = gpus.vendor {
            onLog?(.info, "GPUs for pods (\(vendor.resource)): \(gpus.names.joined(separator: ", "))")
        }
        runtime?.use(gpus)
    }

    /// Tests which sandbox the kernel supports. Pods start after the test.
    func start() {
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
        PodRuntime.probeEgress(loop: loop, initPath: options.initPath) { [weak self] obstacle in
            guard let self, let obstacle, options.sandbox != .none else { return }
            onLog?(.warning, "pods cannot reach other hosts: \(obstacle)")
        }
    }

    /// Goes on with the pods that the agent before has left.
    private func takeOver() {
        hasTakenOver = true
        for key in runtime?.keys ?? [] {
            // A name may contain dots.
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
            // Earlier releases gave these pods a lease too.
            if record.isPinned || record.mayOverlap { runtime?.setLease(key: key, until: nil) }
            // Containers may have ended while no agent was there to tell it.
            let ended = status.containers.filter { $0.state != .running }.compactMap { run.holders[$0.name] }
            if !ended.isEmpty { onContainersEnded?(ended, false) }
            report(key)
        }
        let count = runs.count
        doors.begin()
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
    func assigned(_ records: [PodRecord]) {
        assignedRecords = records
        updateDoors()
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
                    // The cluster had declared this node dead. It waits for the end of a pod that is not here.
                    wait(record, "", "")
                }
            } else if !stopping, let run = runs[key],
                record.isDoubted || !run.isGone && !run.agrees(with: record) && run.spec ?? record.spec == record.spec
            {
                // The cluster had declared this node dead, but the pod continued to run. Or a container was to be replaced, and then
                // not. Report the pod's real state.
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

    /// Follows changes of the cluster that concern the node's pods, but are no assignments.
    func clusterChanged() {
        updateVolumes()
        updateDoors()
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

    /// Keeps the pods from the ports of the cluster. Until this node knows its cluster, the list of the agent before stays.
    func membersChanged() {
        if leases.haveShownPods, let ports = clusterPorts?() { runtime?.closePorts(ports) }
    }

    private func updateDoors() { doors.update(services?() ?? ServiceNames(), isCurrent: leases.haveShownPods) }

    private func updateVolumes() {
        if hasTakenOver, leases.haveShownPods, !stopping { volumes.update() }
    }

    /// Whether a pod that the cluster no longer knows still runs here, with this pod's name or on one of its claims.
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
        // The pod must not run twice, and it did run here before the agent was restarted.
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
            return wait(record, "AttachingVolume", "its node re-attaches a volume, which needs feature level 2")
        }
        // Pods that the cluster no longer counts may still be terminating.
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

    /// The runs of a CronJob have ever new names, but continue each other's work on the same files.
    private func identity(of record: PodRecord) -> PodIdentity {
        if let cronJob = cronJob?(record) { return PodIdentity(name: "cronjob/" + cronJob, isBatch: false) }
        if case .gather = record.owner { return PodIdentity(name: record.name, isBatch: true) }
        return PodIdentity(name: record.name, isBatch: record.spec.restartPolicy != .always)
    }

    /// Reports that a pod cannot start yet, unless the cluster knows that. It is started when ``ImageKeeper/onChange`` says that its
    /// images are here.
    private func wait(_ record: PodRecord, _ reason: String, _ message: String) {
        guard record.status.reason != reason || record.status.message != message else { return }
        let status = PodStatus(phase: .pending, reason: reason, message: message)
        send(
            PodReport(name: record.name, uid: record.uid, generation: record.generation, node: id, status: status))
    }

    /// Replaces the containers of a running pod that its workload has changed. A pod of the agent before, which has not changed,
    /// stays as it is: the same record always gives the same specification.
    private func follow(_ key: String, _ record: PodRecord) {
        guard var run = runs[key], !run.isGone, !run.wasAskedToStop, !stopping else { return }
        // Until its images are here, the pod goes on as it is.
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
            // The next pod of that name is refused for the same reason, and then the cluster knows it.
            onLog?(.warning, "the pod \(record.name) ends, because its containers cannot be replaced: \(error)")
            runtime?.stop(key: key, grace: nil)
        }
        report(key)
    }

    private func replaceContainers(_ key: String, with spec: PodSpec) {
        guard let old = runtime?.spec(key: key) else { return }
        if let update = ContainerUpdate(from: old, to: spec) {
            runs[key]?.update = update
            return doors.drain(key, old) { [weak self] in self?.drainedForUpdate(key) }
        }
        // The update was undone during its drain, or the agent before may have left the pod drained.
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
        if update.haveOldRunsEnded, !before.haveOldRunsEnded { doors.reopen(key) }
    }

    private func endUpdate(_ key: String) {
        runs[key]?.update = nil
        doors.reopen(key)
        runtime?.delayReplacements(key: key, by: .zero)
    }

    /// Starts the containers that have waited for a handover.
    func electionsChanged() {
        for key in runs.compactMap({ $0.value.update == nil ? nil : $0.key }) { advanceUpdate(key) }
    }

    /// The replacement of main containers that is under way in a pod on this node.
    func update(of pod: String) -> ContainerUpdate? { latestRun(of: pod).flatMap { runs[$0]?.update } }

    /// The pod's specification for the runtime. `pinned` is that of the record with the images as ``ImageKeeper`` has found them.
    /// Secrets are opened. Containers that may reserve jobs or lead get the numbers in `holders`, by name, or new ones.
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

    /// The leader gives back what containers held whose agent has ended, if they end with it. If not, their numbers must outlive
    /// the agent too.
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

    /// Tells which containers with a number have ended since the last status. One that has started again meanwhile has
    /// the same number as before.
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

    /// Returns a pod that was assigned while this node was stopping.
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
        doors.drain(key, spec) { [weak self] in self?.runtime?.stop(key: key, grace: nil) }
    }

    // MARK: - Leases of single pods

    private func askForLeases() {
        guard isProbed, hasTakenOver, !stopping, let assignedRecords else { return }
        if leases.ask(for: assignedRecords, now: loop.now) { onRead?() }
        if let next = leases.nextAsk, !renewal.isActive {
            renewal.start(after: max(.zero, next - loop.now)) { [weak self] in self?.askForLeases() }
        }
    }

    /// Receives the pods of this node that a linearizable read has shown; nil if the cluster did not answer.
    func leasesAnswered(_ records: [PodRecord]?) {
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
        doors.close(key)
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

    var hasUnsentReports: Bool { reportScheduled }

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
        // A program that answers SIGTERM with exit code 0 has not done its work.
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
    func latestRun(of pod: String) -> String? {
        runs.filter { $0.value.name == pod }.max { $0.value.generation < $1.value.generation }?.key
    }

    /// What the cluster last said about a pod on this node.
    func lastRecord(of pod: String) -> PodRecord? {
        assignedRecords?.first { $0.name == pod } ?? latestRun(of: pod).flatMap { runs[$0]?.record }
    }

    /// What the cluster last said about this run of a pod.
    func record(ofRun key: String) -> PodRecord? { runs[key]?.record }

    /// A pod on this node as the runtime has it, which the cluster may not know yet.
    func present(_ pod: String) -> (PodSpec, PodStatus)? {
        guard let key = latestRun(of: pod), let spec = runtime?.spec(key: key), let status = runtime?.status(key: key)
        else { return nil }
        return (spec, status)
    }

    /// Shows in the pod's status that its log sidecar has lost lines. Only the first call changes anything.
    private func noteLostLogs(of pod: String, container: String) {
        guard let key = latestRun(of: pod), let run = runs[key], run.losingSidecar == nil,
            (run.spec ?? run.record?.spec)?.allContainers.contains(where: { $0.name == container }) == true
        else { return }
        runs[key]?.losingSidecar = container
        report(key)
    }

    /// Shows in the pod's status that a container's work does not progress. An empty `text` removes the notice of this kind.
    func note(_ kind: ContainerNotice.Kind, of pod: String, container: String, text: String) {
        // A loss cannot be withdrawn.
        if kind == .lostLines { return noteLostLogs(of: pod, container: container) }
        guard let key = latestRun(of: pod), let run = runs[key] else { return }
        // The roots and leaves of 0.3.0 report their failures under the sidecar's kind.
        let isOldStanding: Bool = kind == .cannotShip && run.record?.spec.labels[StandingLabels.role] == container
        runs[key]?.notices.reported.note(
            isOldStanding ? .failed : kind, of: container, text: text, now: wallClockMilliseconds())
        if updateNotices(key) != run.notices.all { report(key) }
    }

    /// Reports the pods whose containers have recovered.
    func reviewNotices() {
        for (key, run) in runs where !run.notices.isEmpty && !run.isGone && !stopping {
            if updateNotices(key) != run.notices.all { report(key) }
        }
    }

    private func updateNotices(_ key: String) -> [ContainerNotice] {
        guard var run = runs[key] else { return [] }
        // The logs of a scatter job are not for everybody who may read the status of its pods.
        let isOfGather: Bool = if case .gather = run.record?.owner { true } else { false }
        let logs: String? = isOfGather ? nil : runtime?.logsDirectory(key: key)
        run.notices.update(run.status, now: wallClockMilliseconds()) { container, exit in
            logs.flatMap { ContainerNotices.lastLine(in: "\($0)/\(container).log", of: exit) }
        }
        runs[key]?.notices = run.notices
        return run.notices.all
    }

    /// Runs a command in a container of a pod on this node.
    func exec(_ pod: String, _ request: ExecRequest, by submitter: String?) throws(CoterieError) -> ExecSession {
        guard let runtime, let key = latestRun(of: pod) else {
            throw CoterieError(.notFound, "the pod \(pod) does not run here")
        }
        // Checked only here, because the pod may be another one than when the client connected.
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
    func connect(_ pod: String, _ port: UInt16, then: @escaping (Result<ByteStream, CoterieError>) -> Void)
        throws(CoterieError)
    {
        guard let runtime, let key = latestRun(of: pod) else {
            throw CoterieError(.notFound, "the pod \(pod) does not run here")
        }
        try runtime.connect(key: key, port: port, then: then)
    }

    /// Reads the logs of a pod on this node. The returned closure stops the reader.
    func logs(_ request: LogRequest) -> (() -> Void)? {
        let query: PodLogQuery = request.query
        guard let runtime, let key = latestRun(of: query.pod) else {
            request.onEnd(CoterieError(.notFound, "the pod \(query.pod) has no logs here"))
            return nil
        }
        let options = LogOptions(
            tail: query.tail, since: query.since, previous: query.isPrevious, follow: query.follows,
            untilExit: query.attaches)
        do throws(CoterieError) {
            let reader = try runtime.logs(
                key: key, container: query.container, options: options,
                onLine: { line in
                    request.onLine([
                        "time": .string(line.time), "stream": .string(line.stream.rawValue),
                        "text": .string(String(decoding: line.text, as: UTF8.self)), "partial": .bool(line.isPartial),
                    ])
                }, onEnd: { request.onEnd($0) })
            return { reader.cancel() }
        } catch {
            request.onEnd(error)
            return nil
        }
    }

    // MARK: - Stopping

    /// Stops all pods, each within its grace period. For the cluster, the pods have not ended: each is handed back as
    /// soon as nothing of it is left here. With `keepingPods` they go on, for the next agent of this data directory.
    func shutdown(keepingPods: Bool, then: @escaping () -> Void) {
        stopping = true
        volumes.stop()
        images.stop()
        let areKept = keepingPods && options.outlivesAgent
        let finish = { [doors] in
            doors.stop(keepingPods: areKept)
            then()
        }
        guard let runtime, !areKept else { return finish() }
        // Pods need DNS during their grace periods.
        runtime.shutdown(then: finish)
    }

    /// Called when the cluster knows that this node is leaving. A pod that is handed back earlier could be assigned to
    /// this node again.
    func saidGoodbye() {
        hasSaidGoodbye = true
        let keys = interrupted
        interrupted = []
        for key in keys { handBack(key) }
    }

    /// True if pods were handed back because the agent is stopping. The agent then waits until the cluster has received
    /// the reports.
    private(set) var hasHandedBack = false

    /// True if the pod ended because this agent is stopping, not by itself or on request of the cluster.
    private func isInterrupted(_ key: String) -> Bool {
        guard stopping, let run = runs[key], !run.wasAskedToStop else { return false }
        return runtime?.wasInterrupted(key: key) ?? false
    }

    /// Reports that nothing of the pod is left on this node. A pod with an owner can then start elsewhere. Other pods
    /// wait for this node, except a pod that may run only once and has already run: it has failed.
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
