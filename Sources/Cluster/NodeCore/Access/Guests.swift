// Tells the owner's work from a guest's. A guest is a client without `admin`, or a pod that such a client has applied.
// A node that runs as a person shows that person's files only to the owner's work, so no guest may control that work.
import Model
import Protocol
import ScatterJobs
import Scheduling

extension ReplicatedState {
    func isGuest(_ authority: Authority) -> Bool {
        switch authority {
        case .operator: false
        case .credential(let id): claims(of: id)?.contains(.admin) != true
        case .pod(let name): isGuests(pod: name)
        case .queuePort, .console: true
        }
    }

    /// An unknown pod counts as a guest's, and so does one whose job is gone.
    func isGuests(pod name: String) -> Bool {
        guard let pod = scheduling.pod(named: name), !pod.isGuests else { return true }
        guard case .gather(let id) = pod.owner else { return false }
        return scatter[id].map(isGuests(job:)) ?? (scheduling.gather(id) == nil)
    }

    func isGuests(job: ScatterJob) -> Bool {
        guard let leaf = job.leafPod else { return true }
        // Only a job of the owner has an account without a shared directory. It keeps that when its login is revoked.
        if leaf.isOfPlainJob || leaf.here != nil && !leaf.sharesDirectory { return false }
        return leaf.annotations[PodSpec.guestAnnotation] != nil
            || credential(ofJobOwner: job.owner).map { isGuest(.credential($0)) } ?? false
    }

    /// The owner's pod or job that a request would control.
    fileprivate func ownersWork(controlledBy request: AccessRequest) -> String? {
        switch request {
        case .exec(let name):
            let isExposed: Bool = scheduling.pod(named: name)?.spec.leadsToHost ?? false
            return isExposed && !isGuests(pod: name) ? "the pod \(name)" : nil
        // A leaf runs the shards of whoever connects to it, and a root takes their results.
        case .dial(let name):
            guard case .gather = owner(ofPod: name), !isGuests(pod: name) else { return nil }
            return "the pod \(name)"
        case .command(.scatter(let command)):
            switch command.action {
            case .feed, .claim, .commit, .retry, .resume, .checkpoint, .identifyDirectory:
                return scatter[command.id].map(isGuests(job:)) == false ? "gather \(command.id)" : nil
            case .create, .finish, .update, .deliver, .skim, .noteAttempts, .rootFailed, .nodeEnded, .reclaim,
                .relocate, .handOver, .release, .pin:
                return nil
            }
        default: return nil
        }
    }
}

extension PodSpec {
    /// Whether a command in this pod reaches the host's files or sockets, or can start work that does.
    fileprivate var leadsToHost: Bool {
        hostNetwork || annotations[PodSpec.listenAnnotation] != nil
            || allContainers.contains { ImageReference.isHost($0.image) }
            || volumes.contains { if case .hostPath = $0.source { true } else { false } }
            || claims.contains { claim in
                if case .gather = claim { true } else { [.jobs, .pods, .admin].contains(claim) }
            }
    }
}

extension NodeCore {
    public func isGuests(pod name: String) -> Bool { state.isGuests(pod: name) }

    /// Whether a job's credential lacks `pods`. A pod's jobs do not: whoever has applied that pod had the permission.
    public func hasOnlyJobsPermission(_ job: ScatterJob) -> Bool {
        guard let id = state.credential(ofJobOwner: job.owner) else { return false }
        return state.claims(of: id)?.contains { $0.covers(.pods) } != true
    }

    /// Gossip says nothing of a host that has been off for long, so every cluster over ssh counts.
    private var hasPersonalNode: Bool {
        state.hostList != nil
            || membership.members.lazy.map(isolation).contains {
                $0.contains(.sharesAccount) && !$0.contains(.unsandboxed)
            }
    }

    /// Refuses a guest's request that its permissions allow, if it would control the owner's work.
    func refusal(ofGuest authority: Authority, _ request: AccessRequest) -> CoterieError? {
        guard authority != .operator, let work = state.ownersWork(controlledBy: request), state.isGuest(authority),
            hasPersonalNode
        else { return nil }
        return CoterieError(
            .notAllowed, "\(work) needs the permission admin, because it can read the files of the cluster's owner",
            hint: "ask the owner, or run your own")
    }

    /// The command with the mark of a guest if it has one as its sender, and otherwise without.
    func markingGuest(_ command: ClientCommand, from authority: Authority) -> ClientCommand {
        var command: ClientCommand = command
        command.isFromGuest = false
        switch command.command {
        case .scheduling: command.isFromGuest = state.isGuest(authority) && usableLevel >= FeatureLevel.guestWork
        // A credential's job names its credential. A pod may be gone while its job still runs.
        case .scatter(let sent):
            guard case .pod = authority, case .create(var job) = sent.action, state.isGuest(authority) else { break }
            job.leafPod?.annotations[PodSpec.guestAnnotation] = "true"
            command.command = .scatter(ScatterJobCommand(sent.id, key: sent.key, .create(job)))
        default: break
        }
        return command
    }
}
