// What the permission `jobs` allows: to create scatter jobs whose pods get nothing of the host or the cluster, and to
// use the jobs that the same client has created. In the code, a scatter job is also called a gather.
import Model
import Protocol
import ScatterJobs
import Scheduling

extension Authority {
    /// The owner that is recorded in this client's jobs, and whose share of the disk the jobs use. Empty if only the
    /// overall storage budget limits the client.
    public var jobOwner: String {
        switch self {
        case .credential(let id): "credential \(id)"
        case .pod(let name): "pod \(name)"
        case .operator, .console, .queuePort: ""
        }
    }

    /// The owner of this client's jobs. All pods of a workload share one owner, so that a newly elected pod can
    /// continue the jobs of its predecessor. So do all runs of a CronJob, which thus share a cache.
    func jobOwner(_ facts: some AccessFacts) -> String {
        guard case .pod(let name) = self, let cronJob = facts.cronJob(ofPod: name) else { return directOwner(facts) }
        return PodOwner.pattern(kind: "CronJob", name: cronJob).text
    }

    /// A CronJob's run also keeps the jobs that it has submitted below feature level 7.
    func owns(jobsOf owner: String, _ facts: some AccessFacts) -> Bool {
        owner == jobOwner(facts) || owner == directOwner(facts)
    }

    private func directOwner(_ facts: some AccessFacts) -> String {
        guard case .pod(let name) = self, let owner = facts.owner(ofPod: name), case .pattern = owner else {
            return jobOwner
        }
        return owner.text
    }
}

extension NodeCore {
    public func jobOwner(_ authority: Authority) -> String { authority.jobOwner(state) }

    /// Whether the recorded owner of a job is an operator, or a credential with the permission `admin`.
    public func isAdministrator(jobOwner owner: String) -> Bool { state.isAdministrator(jobOwner: owner) }
}

extension ReplicatedState {
    func isAdministrator(jobOwner owner: String) -> Bool {
        owner.isEmpty || claims(ofJobOwner: owner)?.contains(.admin) ?? false
    }

    /// False for a pod, a workload, and a credential that is no longer valid.
    package func canLogIn(asJobOwner owner: String) -> Bool { owner.isEmpty || claims(ofJobOwner: owner) != nil }

    private func claims(ofJobOwner owner: String) -> [Claim]? { credential(ofJobOwner: owner).flatMap(claims(of:)) }

    func credential(ofJobOwner owner: String) -> CredentialID? {
        CredentialID(text: owner.suffix(16)).flatMap { Authority.credential($0).jobOwner == owner ? $0 : nil }
    }

    /// Turns the acknowledgement of somebody else's result into a skim, because its owner has still not seen it.
    func attributing(_ command: ClientCommand, to authority: Authority) -> ClientCommand {
        guard case .scatter(let sent) = command.command, case .deliver(let position, true, let run) = sent.action,
            let owner = owner(ofJob: sent.id), !authority.owns(jobsOf: owner, self)
        else { return command }
        var skim: ClientCommand = command
        skim.command = .scatter(ScatterJobCommand(sent.id, key: sent.key, .skim(position: position, run: run)))
        return skim
    }
}

enum JobsPermission {
    /// Decides a request of a client that has the permission `jobs`, and whose other permissions do not cover `needed`.
    /// Nil if the request concerns no job.
    static func verdict(
        on request: AccessRequest, needing needed: [Claim], by authority: Authority, _ facts: some AccessFacts
    )
        -> Verdict?
    {
        let id: String
        switch request {
        case .command(.scatter(let command)):
            switch command.action {
            case .create(let job): return verdict(onPods: [job.rootPod, job.leafPod].compactMap { $0 }, of: command.id)
            case .feed, .claim, .commit, .finish, .retry, .resume, .deliver, .skim, .noteAttempts, .update, .checkpoint,
                .identifyDirectory:
                id = command.id
            case .rootFailed, .nodeEnded, .reclaim, .relocate, .handOver, .release, .pin: return nil
            }
        case .command(.scheduling(.cancelGather(let named))), .command(.scheduling(.forgetGather(let named))):
            id = named
        default:
            guard needed.count == 1, case .gather(let named, _) = needed[0] else { return nil }
            id = named
        }
        guard let owner = facts.owner(ofJob: id) else { return .unknownJob }
        guard !authority.owns(jobsOf: owner, facts) else { return .allowed }
        return .refused(
            CoterieError(
                .notAllowed, "gather \(id) is somebody else's", hint: "other people's jobs need the permission pods"))
    }

    private static func verdict(onPods pods: [PodSpec], of id: String) -> Verdict {
        guard let what = pods.lazy.compactMap({ excess(of: $0, job: id) }).first else { return .allowed }
        return .refused(
            CoterieError(
                .notAllowed, "the permission jobs does not allow a job with \(what)",
                hint: "leave that out, or ask for the permission pods"))
    }

    /// Describes what the pod asks for beyond running code, such as a host path or a Secret. Nil if it asks for nothing
    /// more.
    private static func excess(of pod: PodSpec, job id: String) -> String? {
        if pod.hostNetwork { return "hostNetwork" }
        if let name = pod.annotations.keys.sorted().first(where: {
            $0.hasPrefix("coterie.internal/") && $0 != PodSpec.egressAnnotation
        }) {
            return "the annotation \(name)"
        }
        // Labels are refused, because a label can attract the traffic of somebody else's Service.
        if let label = pod.labels.sorted(by: <).first(where: { $0 != ("coterie.internal/gather", id) }) {
            return "the label \(label.key)"
        }
        if let claim = pod.claims.first(where: { $0 != .gather(id, reports: true) }) {
            return "a container that needs \(claim)"
        }
        // Copy only the fields that are known to be harmless, and refuse the pod if it differs from the copy. So fields
        // that are added to pods in the future are refused by default.
        var harmless = PodSpec(
            name: pod.name, labels: pod.labels, annotations: pod.annotations, initContainers: pod.initContainers,
            containers: pod.containers, volumes: pod.volumes, restartPolicy: pod.restartPolicy,
            terminationGracePeriod: pod.terminationGracePeriod, hostname: pod.hostname, nodeName: pod.nodeName,
            nodeSelector: pod.nodeSelector, activeDeadline: pod.activeDeadline)
        harmless.affinity = pod.affinity
        harmless.hostAliases = pod.hostAliases
        harmless.here = pod.here
        if pod != harmless { return "groups of its own choice, or imagePullSecrets" }
        return (pod.volumes.compactMap { excess(of: $0.source) } + pod.allContainers.compactMap { excess(of: $0) })
            .first
    }

    private static func excess(of container: ContainerSpec) -> String? {
        if container.ports.contains(where: { $0.hostPort != nil }) { return "a hostPort" }
        let rights = container.rights
        if rights.user != nil || rights.group != nil || !rights.added.isEmpty {
            return "a user, group or capability of its own choice"
        }
        return container.environment.compactMap { excess(of: $0.value) }.first
    }

    private static func excess(of volume: Volume.Source) -> String? {
        switch volume {
        case .emptyDir: nil
        case .hostPath(let path, _): "the host path \(path)"
        case .claim(let use): "the volume claim \(use.name)"
        case .files(_, let origin): origin.flatMap { excess(of: $0.object) }
        case .fields(let fields): fields.sorted { $0.key < $1.key }.compactMap { excess(of: $0.value) }.first
        case .projected(let parts): parts.compactMap { excess(of: $0) }.first
        }
    }

    private static func excess(of variable: EnvironmentVariable.Source) -> String? {
        if case .key(_, let object, _) = variable { excess(of: object) } else { nil }
    }

    private static func excess(of object: ConfigReference) -> String? {
        object.kind == .secret ? "the Secret \(object.name)" : nil
    }
}
