// Runs the pods that the cluster assigns to this node: carries out the decisions of ``PodMachine`` through the pod
// runtime and the Service proxy.
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import PodCore
import Pods
import Queues
import Scheduling
import Security

package final class PodAgent {
    private let loop: EventLoop
    let options: PodRuntimeOptions
    package var homes: [String] { options.homes }
    let seals: SecretSeals
    package private(set) var runtime: PodRuntime?
    /// Why this node cannot run pods; nil if it can.
    package private(set) var refusal: CoterieError?
    package var ssh: SSHLoginWatch
    private var isProbed = false
    package var isTestingSandbox: Bool { !isProbed && refusal == nil }
    /// Whether this node has the current state of the cluster, and not merely that from its disk.
    private var isCurrent: Bool = false
    package private(set) var hasTakenOver = false
    /// The pod network that was last checked against the host's routes.
    private var checkedNetwork: CIDR?
    private(set) var machine: PodMachine
    let reporter: PodReporter
    /// When the runtime was told to start the pods that are still pending.
    private var startedAt: [RunKey: MonotonicTime] = [:]
    /// How long pods took to start: from the call to the runtime, with all images present, until they left the phase
    /// Pending.
    package private(set) var starts = Histogram.ofEvents
    private let timer: LoopTimer
    package let volumes: VolumeAgent
    package let images: ImageController
    package let listeners: ServiceProxy
    private let jobs: JobDrains
    /// The runs whose unkillable processes are in the log already.
    private var unkillable: Set<RunKey> = []

    package var onReports: (([PodReport]) -> Void)?
    package var onConnection: ((String, ByteStream) -> Void)?
    package var onLog: ((LogLevel, String) -> Void)?
    /// Generates the holder ids under which this agent's connections reserve queue jobs.
    package var agentHolders: ConnectionHolders?
    /// The name of the CronJob to which a pod belongs, if any.
    package var cronJob: ((PodRecord) -> String?)?
    /// Returns the owner of a pod's scatter job.
    package var jobOwner: ((PodRecord) -> String?)?
    package var startTurn: ((PodRecord) -> StartTurn?)?
    /// Returns the kinds of resource limits that are not enforced for a pod. Such limits only reserve capacity on the
    /// node.
    package var waivedLimits: ((PodRecord) -> UnenforcedResources)?

    /// What this agent cannot enforce because it is not root, or is root on a host of `up --like-ssh`, such as a container.
    package var unenforced: UnenforcedResources {
        guard geteuid() != 0 || ssh.login != nil, let runtime else { return [] }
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
    /// Reports that the containers with these holder ids have ended. `pod` is true if their whole
    /// pod has ended.
    package var onContainersEnded: ((_ holders: [UInt64], _ pod: Bool) -> Void)?
    /// A pod has stopped without success. Its logs are in this directory until the call returns.
    package var onFailed: ((PodRecord, _ logs: String) -> Void)?
    /// Like `onFailed`, but for a pod that has stopped before its log sidecar had sent everything.
    package var onUnsentLogs: ((PodRecord, _ logs: String) -> Void)?
    /// Like `onFailed`, but for a pod with a container that has crashed, when the pod stops or is updated in place.
    package var onCrashed: ((PodRecord, _ logs: String) -> Void)?
    /// Withholds queue jobs from the pod of this name, or ends that.
    package var onPauseJobs: ((String, Bool) -> Void)?
    /// Whether the pod of this name holds a queue job.
    package var hasJobs: ((String) -> Bool)?
    /// A pod's directory exists, and its containers are about to start.
    package var onPrepared: ((_ key: String, PodRecord, _ logs: String) -> Void)?
    /// Called once, with the keys of the pods that the previous agent has left running.
    package var onTakenOver: (([String]) -> Void)?
    /// Called once, when the test of the sandbox has settled ``refusal``.
    package var onProbed: (() -> Void)?

    package init(
        loop: EventLoop, options: AgentOptions, directory: DataDirectory, address: SocketAddress, keys: Keyring,
        seals: SecretSeals
    ) throws(CoterieError) {
        self.seals = seals
        ssh = SSHLoginWatch(dataDirectory: directory.path)
        self.loop = loop
        machine = PodMachine(node: directory.id, leases: PodLeases(showsPods: true))
        reporter = PodReporter(loop: loop)
        volumes = VolumeAgent(loop: loop, directory: directory)
        timer = LoopTimer(loop: loop)
        jobs = JobDrains(loop: loop)
        listeners = ServiceProxy(loop: loop, options: options, directory: directory, address: address, keys: keys)
        images = ImageController(loop: loop, directory: directory, program: options.programs.coterie)
        if geteuid() != 0 { AccountNodes.register(directory.path) }
        self.options = PodRuntimeOptions(options, directory, address: address)
        do throws(CoterieError) {
            let runtime = try PodRuntime(loop: loop, options: self.options)
            self.runtime = runtime
            volumes.runtime = runtime
            listeners.runtime = runtime
            reporter.runtime = runtime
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
        reporter.onReports = { [weak self] in self?.onReports?($0) }
        (jobs.onPause, jobs.hasJobs) = (onPauseJobs, hasJobs)
        jobs.onFinished = { [weak self] in self?.input(.jobsFinished($0)) }
        if let refusal {
            onLog?(.warning, "no pods on this node: \(refusal)")
            return
        }
        use(options.gpus)
        runtime?.onStatus = { [weak self] key, _ in self?.statusChanged(key) }
        runtime?.onPrepared = { [weak self] key in self?.prepared(key) }
        runtime?.onGone = { [weak self] key in self?.gone(key) }
        runtime?.onPodConnection = { [weak self] key, stream in
            guard let self, hasTakenOver, let name = RunKey(text: key)?.name else { return stream.close() }
            onConnection?(name, stream)
        }
        volumes.onAttached = { [weak self] in self?.retry() }
        images.running = { [weak self] in self?.runtime?.livingSpecs ?? [] }
        images.onChange = { [weak self] in self?.retry() }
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
        let found: [(RunKey, PodObservation)] = (runtime?.keys ?? []).compactMap(observation)
        for (key, pod) in found {
            input(.adopted(key, pod, holders(of: PodRecord(spec: pod.spec, uid: key.uid, generation: key.generation))))
            if runtime?.isCleared(key: key.text) == true { gone(key.text) }
        }
        for key in runtime?.outdatedKeys ?? [] {
            let name: String = RunKey(text: key)?.name ?? key
            onLog?(.warning, "the pod \(name) is restarted, because its coterie-init is too old to be taken over")
        }
        let count: Int = found.count
        listeners.begin()
        if count > 0 { onLog?(.info, "took over \(count) pod\(count == 1 ? "" : "s") of the agent before") }
        if isProbed { input(.begin) }
    }

    private func probe() {
        PodRuntime.probeSandbox(loop: loop, options: options) { [weak self] report in
            guard let self else { return }
            // A host that is still starting may be too slow for the test. A timeout therefore says nothing about the
            // kernel, so test again.
            if let refusal = report.refusal, refusal.code == .deadline, !self.machine.isStopping {
                self.onLog?(.warning, "\(refusal); it is tried again")
                return self.probe()
            }
            self.isProbed = true
            self.runtime?.sandboxReport = report
            self.refusal = report.refusal
            if let refusal = report.refusal {
                self.onLog?(.warning, "no \(ssh.login == nil ? "" : "sandboxed ")pods on this node: \(refusal)")
            }
            self.onProbed?()
            if self.hasTakenOver { self.input(.begin) }
        }
    }

    // MARK: - Effects

    func input(_ input: PodInput) {
        for effect in machine.handle(input, now: loop.now) {
            switch effect {
            case .act(let key, let action): perform(action, key)
            case .report(let key, let report): reporter.send(report, of: key, record: machine.record(of: key))
            case .read: onRead?()
            case .containersEnded(let holders, let pod): onContainersEnded?(holders, pod)
            }
        }
        guard let next = machine.nextDeadline else { return timer.stop() }
        timer.start(after: max(.zero, next - loop.now)) { [weak self] in self?.input(.tick) }
    }

    private func perform(_ action: PodAction, _ key: RunKey) {
        switch action {
        case .prepare(let record, let running):
            if running != nil { electionsChanged() }
            input(.prepared(record, prepare(record, running: running)))
        case .start(let record, let spec, let lease):
            startedAt[key] = loop.now
            runtime?.podNetwork = podNetwork?()
            do throws(CoterieError) {
                try runtime?.start(
                    spec, key: key.text, lease: lease, identity: identity(of: record), turn: startTurn?(record))
            } catch {
                input(.startFailed(record, message: error.description))
            }
        case .setLease(let end): runtime?.setLease(key: key.text, until: end)
        case .drain(let spec): listeners.drain(key.text, spec) { [weak self] in self?.input(.drained(key)) }
        case .finishJobs: jobs.begin(key)
        case .reopen:
            jobs.end(key)
            listeners.reopen(key.text)
        case .setBroken(let isBroken): listeners.setBroken(key, isBroken)
        case .post(let event):
            if case .change = event, runtime?.status(key: key.text)?.hasCrashed == true,
                let record = machine.record(of: key), let logs = runtime?.logsDirectory(key: key.text)
            {
                onCrashed?(record, logs)
            }
            runtime?.post(key: key.text, event)
        case .forget:
            startedAt[key] = nil
            unkillable.remove(key)
            reporter.forget(key)
            runtime?.forget(key: key.text)
        }
    }

    // MARK: - News from the cluster

    /// Receives all pods that this node must run, after each change.
    package func assigned(_ records: [PodRecord]) {
        updateListeners()
        updateVolumes()
        input(.assigned(records))
    }

    /// `records` are the pods that a linearizable read found assigned to this node; nil if the cluster did not answer.
    package func leasesAnswered(_ records: [PodRecord]?) {
        if !isCurrent, records != nil {
            // The first pods start with this answer, and need all three.
            isCurrent = true
            membersChanged()
            updateListeners()
            updateVolumes()
        }
        input(.read(records))
    }

    package func electionsChanged() {
        input(.leaders(Set((machine.assigned ?? []).filter { leads?($0.spec) == true }.map { RunKey($0) })))
    }

    private func retry() {
        updateVolumes()
        input(.retry)
    }

    /// Reacts to changes in the cluster, other than assignments, that concern this node's pods.
    package func clusterChanged() {
        updateVolumes()
        updateListeners()
        checkPodNetwork()
        let awaitsLogin = images.hasFailures && machine.assigned?.contains { !$0.spec.pullSecrets.isEmpty } == true
        if images.namesChanged() || awaitsLogin { input(.retry) }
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

    /// Blocks the pods' access to the ports of the cluster's nodes. Until this node has the cluster's current state,
    /// the previous agent's list of ports stays in force.
    package func membersChanged() {
        if isCurrent, let ports = clusterPorts?() { runtime?.closePorts(ports) }
    }

    private func updateListeners() { listeners.update(services?() ?? ServiceNames(), isCurrent: isCurrent) }

    private func updateVolumes() {
        if hasTakenOver, isCurrent, !machine.isStopping { volumes.update() }
    }

    // MARK: - News from the runtime

    private func observation(_ text: String) -> (RunKey, PodObservation)? {
        guard let key = RunKey(text: text), let pod = runtime?.observation(key: text) else { return nil }
        return (key, pod)
    }

    private func prepared(_ text: String) {
        guard let record = RunKey(text: text).flatMap(machine.record), let logs = runtime?.logsDirectory(key: text)
        else { return }
        onPrepared?(text, record, logs)
    }

    private func statusChanged(_ text: String) {
        guard let (key, pod) = observation(text) else { return }
        if pod.status.phase != .pending, let began = startedAt.removeValue(forKey: key) {
            if pod.status.phase != .failed { starts.add(loop.now - began) }
        }
        if pod.status.reason == PodStatus.unkillable, unkillable.insert(key).inserted {
            onLog?(.warning, "the pod \(key.name) cannot end: \(pod.status.message)")
        }
        input(.observed(key, pod))
    }

    private func gone(_ text: String) {
        guard hasTakenOver, let (key, pod) = observation(text) else { return }
        listeners.setBroken(key, false)
        listeners.close(text)
        jobs.end(key)
        if let record = machine.record(of: key) ?? lastRecord(of: key.name),
            let logs = runtime?.logsDirectory(key: text)
        {
            if !SidecarLoss.unsentLogs(pod.status, spec: record.spec).isEmpty {
                onUnsentLogs?(record, logs)
            } else if pod.status.hasCrashed, case .pattern = record.owner {
                onCrashed?(record, logs)
            } else if pod.status.phase != .succeeded || runtime?.wasInterrupted(key: text) == true {
                onFailed?(record, logs)
            }
        }
        updateVolumes()
        input(.gone(key, pod))
    }

    // MARK: - Stopping

    /// Stops all pods, each within its grace period. The cluster does not count them as finished: each is handed back
    /// for rescheduling as soon as nothing of it is left here. If `keepingPods` is true, the pods keep running instead,
    /// and the next agent of this data directory takes them over.
    package func shutdown(keepingPods: Bool, then: @escaping () -> Void) {
        input(.shutdown)
        volumes.stop()
        jobs.stop()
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

    /// Called when the cluster knows that this node is leaving.
    package func saidGoodbye() { input(.saidGoodbye) }

    package var canOutliveAgent: Bool { options.outlivesAgent }
    package func hasProcesses(_ key: RunKey) -> Bool { machine.hasProcesses(key) }
    package var hasHandedBack: Bool { machine.hasHandedBack }
    package var hasUnsentReports: Bool { reporter.hasUnsent }
}

extension PodStatus {
    /// Whether a container has been restarted for another reason than an update, or was to be.
    fileprivate var hasCrashed: Bool {
        containers.contains { $0.restartCount > $0.updateCount || $0.isBackingOff }
    }
}
