// Jobs with the option `here` run in a shared directory under their submitter's account, so whoever can control such a
// job acts as that user. These rules come before all permissions: only the submitter and the job's own pods may change
// such a job, or reach its pods. The same holds for jobs with the login environment, which can write to that user's home.
import Model
import Protocol
import ScatterJobs
import Scheduling

enum SharedJobAccess {
    /// The verdict of these rules. Nil if they do not apply, so that the client's ordinary permissions decide.
    static func verdict(on request: AccessRequest, by authority: Authority, _ facts: some AccessFacts) -> Verdict? {
        switch request {
        case .command(.scatter(let command)):
            if case .create(let job) = command.action { return verdict(onCreating: job, by: authority, facts) }
            return verdict(on: command, by: authority, facts)
        case .command(.scheduling(let command)):
            guard command.newPods.contains(where: { $0.here != nil }) else { return nil }
            return refused("only the pods of a scatter job can run under an account", "submit a job with --here")
        // These rules do not apply to the cluster's key, because nodes use that key to forward their clients' streams.
        // For `exec`, the node that runs the pod still learns who has sent the command.
        case .exec(let pod), .forward(let pod):
            guard authority != .operator, let here = facts.sharedDirectory(ofPod: pod) else { return nil }
            guard isSubmitter(authority, of: here) else { return .refused(here.refusal(concerning: "the pod \(pod)")) }
            // The submitter needs no further permission, unless the credential was revoked. In that case, leave the
            // request to the ordinary check, which refuses it.
            if case .credential(let id) = authority, facts.claims(of: id) != nil { return .allowed }
            return nil
        case .dial(let pod):
            let own = directory(of: authority, facts)
            let other = facts.sharedDirectory(ofPod: pod)
            guard authority != .operator, let here = own ?? other else { return nil }
            // Connections must be restricted, because a leaf would accept shards from any pod that has the name of its
            // root. If the target pod does not exist yet, let the connection wait: the check is repeated when the pod
            // appears.
            if !facts.hasPod(named: pod) { return nil }
            let isOwn: Bool = other != nil && (own?.owner == other?.owner || isSubmitter(authority, of: here))
            return isOwn ? nil : .refused(here.refusal(concerning: "the pod \(pod)"))
        default: return nil
        }
    }

    /// The account that a request concerns, for the audit log.
    static func account(in request: AccessRequest, _ facts: some AccessFacts) -> String? {
        let here: SharedDirectory?
        switch request {
        case .command(.scatter(let command)):
            if case .create(let job) = command.action {
                here = job.sharedDirectory
            } else {
                here = facts.sharedDirectory(ofJob: command.id)
            }
        case .exec(let pod), .forward(let pod): here = facts.sharedDirectory(ofPod: pod)
        default: here = nil
        }
        return here.flatMap { $0.account.isEmpty ? nil : $0.account }
    }

    private static func verdict(onCreating job: ScatterJob, by authority: Authority, _ facts: some AccessFacts)
        -> Verdict?
    {
        let marks: [SharedDirectory] = [job.rootPod?.here, job.leafPod?.here].compactMap { $0 }
        guard job.spec.here != nil || !marks.isEmpty else { return nil }
        let account: String?
        switch authority {
        // On container workers every job runs as the agent's user without a sandbox, so `here` grants nothing more.
        // Neither does it in a plain job.
        case .credential(let id):
            let isPlain: Bool =
                facts.claims(of: id)?.contains(.admin) == true && facts.hasPlainJobs && !job.needsSandbox
            account = facts.account(of: id) ?? (job.image.isNeeded || isPlain ? SharedDirectory.agentAccount : nil)
        case .operator: account = SharedDirectory.agentAccount
        case .pod, .queuePort, .console: account = nil
        }
        guard let account, account != SharedDirectory.sshAccount,
            marks.allSatisfy({ $0.account == account && $0.owner == authority.jobOwner })
        else {
            return refused(
                "a job in your directory (here) needs a credential that is bound to an account, and never runs as root",
                "run coterie up as an ordinary user; or start the nodes with --shared-dir DIR, and use the key from: "
                    + "coterie credential create --role runner --account USER")
        }
        return job.sharingViolation.map { .refused(CoterieError(.badInput, $0.why, hint: $0.hint)) }
    }

    private static func verdict(on command: ScatterJobCommand, by authority: Authority, _ facts: some AccessFacts)
        -> Verdict?
    {
        if case .deliver = command.action { return nil }
        if case .skim = command.action { return nil }
        guard command.neededClaims != [.admin] else { return nil }
        // A node that lags behind must not pass on a command for a job that it has not seen.
        guard facts.hasJob(command.id, key: command.key) else { return authority == .operator ? nil : .unknownJob }
        guard let here = facts.sharedDirectory(ofJob: command.id), !isSubmitter(authority, of: here),
            directory(of: authority, facts)?.owner != here.owner
        else { return nil }
        return .refused(here.refusal(concerning: "gather \(command.id)"))
    }

    private static func directory(of authority: Authority, _ facts: some AccessFacts) -> SharedDirectory? {
        if case .pod(let name) = authority { facts.sharedDirectory(ofPod: name) } else { nil }
    }

    private static func isSubmitter(_ authority: Authority, of here: SharedDirectory) -> Bool {
        authority.submitter == here.owner
    }

    private static func refused(_ why: String, _ hint: String) -> Verdict {
        .refused(CoterieError(.notAllowed, why, hint: hint))
    }
}

extension Authority {
    /// The ``SharedDirectory/owner`` of the jobs that this client submits; nil if it can submit none with `here`.
    public var submitter: String? {
        switch self {
        case .credential, .operator: jobOwner
        case .pod, .queuePort, .console: nil
        }
    }
}

extension SharedDirectory {
    /// The error for every client other than the job's submitter.
    public func refusal(concerning subject: String) -> CoterieError {
        let isUnnamed: Bool = [SharedDirectory.agentAccount, SharedDirectory.sshAccount].contains(account)
        return CoterieError(
            .notAllowed,
            "\(subject) runs as \(isUnnamed ? "the user of its cluster" : account), so only "
                + "\(owner.isEmpty ? "that user" : "the \(owner)") may do this",
            hint: "submit a job of your own")
    }
}

extension ReplicatedState {
    /// Whether pods of an earlier job with this id still run under its submitter's account. A new job must not take the
    /// id until they have ended: pods know their job only by its id, so they would run the new job's commands under the
    /// earlier user's account.
    func hasPodsWithAccount(ofEarlierJob id: String) -> Bool {
        scatter[id] == nil && scheduling.pods(ownedBy: .gather(id)).contains { $0.spec.here != nil }
    }

    /// Whether the command creates a job that must wait for such pods. Pods with the login environment need not hold up
    /// their owner's next job that has it too.
    func isKeptOutByEarlierPods(_ command: ScatterJobCommand) -> Bool {
        guard case .create = command.action, hasPodsWithAccount(ofEarlierJob: command.id),
            case .create(let job) = addingLoginEnvironment(to: command).action
        else { return false }
        return scheduling.pods(ownedBy: .gather(command.id)).contains {
            $0.spec.sharesDirectory || $0.spec.here != job.sharedDirectory
        }
    }

    static func earlierPodsRemain(_ id: String) -> SchedulingResult {
        .refused(
            .conflict, "the pods of an earlier job named \(id) are still ending",
            hint: "try again in a moment, or choose another name")
    }

    package func account(of credential: CredentialID) -> String? { credentials[credential]?.account }
    package func hasPod(named name: String) -> Bool { scheduling.pod(named: name) != nil }
    package func sharedDirectory(ofPod name: String) -> SharedDirectory? { scheduling.pod(named: name)?.spec.here }
    package func hasJob(_ id: String, key: UInt64) -> Bool { scatter[id]?.key == key }
    package func sharedDirectory(ofJob id: String) -> SharedDirectory? { scatter[id]?.sharedDirectory }
}
