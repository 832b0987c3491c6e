// The permissions of clients: no other place in an agent decides them. The listener through which a client connected,
// and the key that it showed, give an ``Authority``. An authority has claims (permissions), and a request needs claims:
//
//     listener ──▶ Authority ──▶ [Claim] ── cover? ──▶ [Claim] ◀── AccessRequest
//
//     stream port, cluster key    operator       everything
//     agent.sock                  operator       everything
//     stream port, credential     credential     its record in the replicated state
//     pod.sock                    pod            its manifest, and its own gather
//     queue port                  queuePort      every queue, but nothing else
//     agent.sock, the console     console        read
//
// docs/reference/permissions.md describes the same rules for users.
//
// A gather is a scatter job.
import Credentials
import Leases
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Wire

/// The permissions of a connection. The socket through which it came, and the key, decide them.
public enum Authority: Hashable, Sendable {
    /// A client with the cluster's key, or the node's owner on the local socket.
    case `operator`
    /// A client with the key of this credential.
    case credential(CredentialID)
    /// A process in the pod of this name, through the pod's own socket.
    case pod(String)
    /// A client of the queue port, whose protocol knows no keys.
    case queuePort
    /// The console that the agent runs.
    case console
}

/// A request as far as permissions depend on it.
public enum AccessRequest: Sendable {
    /// A document, or a subscription to it.
    case query(Query)
    case command(StateCommand)
    /// An admin request with this verb.
    case order(String)
    /// To record the attempts to run the shards of this scatter job.
    case attempts(gather: String)
    /// A read of the queue protocol.
    case queueQuery(BeanstalkSession.Query)
    /// To offer a service under the pod's own name, or to accept a connection to such a service.
    case listen
    /// A connection to a service of this pod.
    case dial(pod: String)
    /// To run a command in a container of this pod.
    case exec(pod: String)
    /// A connection to a port on the localhost of this pod.
    case forward(pod: String)
    /// To upload or download the content of images.
    case images
    /// To store or fetch the data of this scatter job.
    case content(gather: String)
    /// To store or fetch a copy of any job's data, as other nodes do.
    case replicas

    /// Throws for a path that is no ``Query``.
    public init(_ request: ClientRequest) throws(CoterieError) {
        switch request {
        case .query(let path), .watch(let path): self = .query(try Query(path: path))
        case .command(let command): self = .command(command.command)
        case .admin(let order):
            let verb = order["verb"]?.stringValue ?? ""
            self = verb == "attempts" ? .attempts(gather: order["gather"]?.stringValue ?? "") : .order(verb)
        }
    }
}

/// The part of the replicated state on which permissions depend.
public protocol AccessFacts {
    /// The claims of a credential; nil if there is no such credential (any more).
    func claims(of credential: CredentialID) -> [Claim]?
    func claims(ofPod name: String) -> [Claim]
    /// The claims of the pods of a scatter job.
    func claims(ofJob id: String) -> [Claim]
    func owner(ofPod name: String) -> PodOwner?
    /// The CronJob that owns the scatter jobs which this pod submits.
    func cronJob(ofPod name: String) -> String?
    /// The tube of a queue job; nil if there is no such job. A job never moves to another tube.
    func tube(ofJob id: UInt64) -> String?
    /// The ``Authority/jobOwner`` of a scatter job; nil if there is no such job.
    func owner(ofJob id: String) -> String?
    /// The Unix account to which a credential is bound.
    func account(of credential: CredentialID) -> String?
    func hasPod(named name: String) -> Bool
    func hasJob(_ id: String, key: UInt64) -> Bool
    /// The shared directory in which a pod or job runs. Nil unless the pod or job runs under its submitter's account.
    func sharedDirectory(ofPod name: String) -> SharedDirectory?
    func sharedDirectory(ofJob id: String) -> SharedDirectory?
    /// Whether the cluster has the setting `up --login-env` or `up --like-ssh`.
    var hasLoginEnvironment: Bool { get }
    /// Whether the cluster has the setting `up --like-ssh`.
    var hasPlainJobs: Bool { get }
}

public enum Verdict: Hashable, Sendable {
    case allowed
    case refused(CoterieError)
    /// The permission depends on a job that does not exist, or is not known yet to this node.
    case unknownJob
}

public enum AccessTable {
    /// The claims that a request needs, or another condition.
    private enum Need {
        case claims([Claim])
        case unknownJob
        /// Only pods may make the request.
        case pod
        /// A pod may make the request if the target pod has the same owner, such as the same scatter job. All other
        /// clients need the claim.
        case sibling(of: String, orElse: Claim)
    }

    public static func verdict(on request: AccessRequest, by authority: Authority, _ facts: some AccessFacts) -> Verdict
    {
        if let verdict = SharedJobAccess.verdict(on: request, by: authority, facts) { return verdict }
        if let verdict = verdict(onSourcesOf: request, by: authority, facts) { return verdict }
        let needed: [Claim]
        // Most commands come from authorities that may send every command of that kind. This fast path allows such
        // commands without building a list of claims.
        switch (authority, request) {
        case (_, .command(.tick)): return .refused(CoterieError(.notAllowed, "only a leader lets time pass"))
        case (_, .command(.level(.raise))):
            return .refused(
                CoterieError(.notAllowed, "only a leader knows when every node is ready for a feature level"))
        case (_, .order("join-token")) where authority != .operator:
            return .refused(
                CoterieError(
                    .notAllowed, "a credential cannot make a join token, because that leads to the cluster key",
                    hint: "ask on a member, as the user of its agent"))
        case (_, .command(.scheduling(let command)))
        where authority != .operator && ReplicatedHostList.isChanged(by: command):
            return .refused(
                CoterieError(.notAllowed, "only the cluster's owner changes its hosts", hint: "use coterie up --hosts"))
        case (_, .command(.scatter(let command)))
        where command.action == .resume
            && facts.owner(ofJob: command.id).map({ !authority.owns(jobsOf: $0, facts) }) == true:
            return .refused(CoterieError(.notAllowed, "only its own client can resume gather \(command.id)"))
        case (.operator, .command), (.queuePort, .command(.queue)): return .allowed
        default: break
        }
        switch need(of: request, facts) {
        case .claims(let claims): needed = claims
        case .unknownJob: return authority == .operator ? .allowed : .unknownJob
        case .pod:
            if case .pod = authority { return .allowed }
            return .refused(CoterieError(.notAllowed, "only a pod can listen, under its own name"))
        case .sibling(let pod, let claim):
            if case .pod(let name) = authority, let owner = facts.owner(ofPod: name), facts.owner(ofPod: pod) == owner {
                return .allowed
            }
            needed = [claim]
        }
        // Allow a request that needs no claims before checking the credential: such requests also clean up after a
        // client whose credential was revoked.
        guard !needed.isEmpty else { return .allowed }
        guard let claims = claims(of: authority, facts) else {
            return .refused(invalidCredential)
        }
        if !claims.contains(.admin), let error = refusal(ofHostPathsIn: request, facts) { return .refused(error) }
        let missing = needed.filter { need in !claims.contains { $0.covers(need) } }
        if !missing.isEmpty, claims.contains(.jobs),
            let verdict = JobsPermission.verdict(on: request, needing: needed, by: authority, facts)
        {
            return verdict
        }
        return missing.isEmpty ? .allowed : .refused(refusal(of: authority, missing: missing))
    }

    /// Checks a request that creates a job from the results of other jobs. Returns nil unless the client may not read
    /// the data of one of those source jobs, or a source job is unknown.
    private static func verdict(onSourcesOf request: AccessRequest, by authority: Authority, _ facts: some AccessFacts)
        -> Verdict?
    {
        guard case .command(.scatter(let command)) = request, case .create(let job) = command.action else { return nil }
        // Compare the source job's key as well as its id. The id may have been reused by another job, and the
        // permission must be checked for the job that the command will actually read.
        return job.chain.sources.lazy.map { source in
            facts.hasJob(source.id, key: source.key)
                ? verdict(on: .content(gather: source.id), by: authority, facts) : .unknownJob
        }.first { $0 != .allowed }
    }

    /// Whether the client may read the results of a job that has, or had, this id and owner.
    static func mayReadResults(_ authority: Authority, _ id: String, owner: String?, _ facts: some AccessFacts) -> Bool
    {
        let claims: [Claim] = claims(of: authority, facts) ?? []
        return claims.contains { $0.covers(.gather(id, reports: true)) }
            || claims.contains(.jobs) && owner.map { authority.owns(jobsOf: $0, facts) } == true
    }

    static let invalidCredential = CoterieError(
        .notAllowed, "this credential is not valid: it was revoked, or ended long ago",
        hint: "ask for a new one, made with: coterie credential create")

    // MARK: - What a client has

    static func claims(of authority: Authority, _ facts: some AccessFacts) -> [Claim]? {
        switch authority {
        case .operator: return [.admin]
        // Every credential may list the members, because a client that knows only one node must find other nodes when
        // that node stops.
        case .credential(let id): return facts.claims(of: id).map { $0 + [.members] }
        case .pod(let name):
            guard case .gather(let id) = facts.owner(ofPod: name) else { return facts.claims(ofPod: name) }
            return facts.claims(ofPod: name) + [.gather(id, reports: true)]
        case .queuePort: return [.queue("*", .manage)]
        case .console: return [.read]
        }
    }

    private static func refusal(of authority: Authority, missing: [Claim]) -> CoterieError {
        // The claim for a single scatter job cannot be granted explicitly, so the message names a broader claim that
        // covers it.
        let grantable: [Claim] = missing.map { claim in
            if case .gather(_, let reports) = claim { reports ? .pods : .read } else { claim }
        }
        var seen: Set<String> = []
        let names = grantable.map(\.description).filter { seen.insert($0).inserted }.prefix(4).joined(separator: ",")
        switch authority {
        case .pod(let name):
            return CoterieError(
                .notAllowed, "the pod \(name) may not do this: its manifest does not allow \(names)",
                hint: "add to metadata.annotations: \(PodSpec.allowAnnotation): \"\(names)\"")
        case .credential(let id):
            return CoterieError(
                .notAllowed, "the credential \(id) does not allow \(names)",
                hint: "ask for one made with: coterie credential create --allow \(names)")
        case .queuePort, .console, .operator:
            return CoterieError(
                .notAllowed, "this is not allowed here: it needs \(names)",
                hint: "ask with the cluster's key, or on the node's socket")
        }
    }

    // MARK: - What a request needs

    private static func need(of request: AccessRequest, _ facts: some AccessFacts) -> Need {
        switch request {
        case .query(let query): need(of: query.permission, facts)
        case .command(let command): need(of: command, facts)
        // These requests need no claim, because they only tell a client about its own commands.
        case .order("trace"), .order("traces"): .claims([])
        // No claim is needed here, because the agent itself checks that the client's credential is a join or login
        // token.
        case .order("redeem-token"): .claims([])
        case .order("credential-key"), .order("replacement-key"), .order("login-token"): .claims([.admin])
        // The agent also checks that the client may create the job.
        case .order(JobPreview.verb): .claims([.jobs])
        case .order: .claims([.nodes])
        case .attempts(let gather): .claims([.gather(gather, reports: true)])
        case .queueQuery(let query): need(of: query, facts)
        case .listen: .pod
        case .dial(let pod):
            .sibling(of: pod, orElse: ScatterPods.job(ofRoot: pod).map { .gather($0, reports: true) } ?? .pods)
        case .content(let gather): .claims([.gather(gather, reports: true)])
        case .replicas: .claims([.admin])
        case .exec, .forward, .images: .claims([.pods])
        }
    }

    private static func need(of permission: Query.Permission, _ facts: some AccessFacts) -> Need {
        switch permission {
        case .anybody: .claims([])
        case .claim(let claim): .claims([claim])
        case .queueOfJob(let id, let use): job(id, use, facts)
        case .logsOfPod(let pod): .claims([claim(forLogsOf: pod, facts)])
        }
    }

    /// A pod that submits jobs prints their results and standard error.
    private static func claim(forLogsOf pod: String, _ facts: some AccessFacts) -> Claim {
        if let id = gather(ofPod: pod, facts) { return .gather(id, reports: true) }
        return facts.claims(ofPod: pod).contains { $0.covers(.jobs) } ? .pods : .read
    }

    /// The scatter job for which a pod works, also if the pod was applied by hand.
    private static func gather(ofPod name: String, _ facts: some AccessFacts) -> String? {
        if case .gather(let id) = facts.owner(ofPod: name) { return id }
        for case .gather(let id, _) in facts.claims(ofPod: name) { return id }
        return nil
    }

    private static func need(of query: BeanstalkSession.Query, _ facts: some AccessFacts) -> Need {
        switch query {
        case .stats, .listTubes: .claims([.queue("*", .stats)])
        case .statsTube(let tube): .claims([.queue(tube, .stats)])
        case .statsJob(let id): job(id, .stats, facts)
        case .peek(let id): job(id, .read, facts)
        case .peekNext(let tube, _): .claims([.queue(tube, .read)])
        }
    }

    private static func job(_ id: UInt64, _ use: Claim.QueueUse, _ facts: some AccessFacts) -> Need {
        facts.tube(ofJob: id).map { .claims([.queue($0, use)]) } ?? .unknownJob
    }

    private static func need(of command: StateCommand, _ facts: some AccessFacts) -> Need {
        switch command {
        case .queue(let command): need(of: command, facts)
        case .lease(let command): need(of: command)
        case .scheduling(let command): need(of: command)
        case .scatter(let command):
            .claims(command.neededClaims + (command.changesPods ? facts.claims(ofJob: command.id) : []))
        case .credential: .claims([.admin])
        case .level: .claims([.nodes])
        case .endSession, .tick: .claims([])
        }
    }

    private static func need(of command: QueueCommand, _ facts: some AccessFacts) -> Need {
        switch command {
        case .put(let jobs):
            var tubes: [String] = []
            // Compare with the last tube first, because the jobs of one command nearly always go to one tube.
            for job in jobs where job.tube != tubes.last && !tubes.contains(job.tube) { tubes.append(job.tube) }
            return queues(tubes, .put)
        case .reserve(let tubes, _, _), .reserveAhead(let tubes, _, _): return queues(tubes, .work)
        case .reserveJob(let id, _), .delete(let id, _), .release(let id, _, _, _), .bury(let id, _, _),
            .touch(let id, _), .kickJob(let id), .complete(let id, _, _), .fail(let id, _, _, _),
            .giveBack(let id, _, _), .interrupt(let id, _, _, _):
            return job(id, .work, facts)
        case .cancel(let id): return job(id, .manage, facts)
        case .putAwaited(let job): return queues([job.tube], .put)
        case .pipeline(let commands):
            var all: [Claim] = []
            for command in commands {
                guard case .claims(let claims) = need(of: command, facts) else { return .unknownJob }
                for claim in claims where !all.contains(claim) { all.append(claim) }
            }
            return all.isEmpty ? queues([], .work) : .claims(all)
        case .kick(let tube, _): return .claims([.queue(tube, .work)])
        case .pause(let tube, _, _), .purge(let tube), .setTube(let tube, _): return .claims([.queue(tube, .manage)])
        // This command releases all jobs that a holder (a worker, identified by a number) has reserved. A client's
        // holder number is random, so knowing it is proof enough, and no claim is needed. The holder numbers of
        // connections and containers can be guessed, so only agents may release those.
        case .releaseHolder(let holder): return .claims(QueueMachine.isHeldThroughAgent(holder) ? [.admin] : [])
        }
    }

    /// The claims for using these queues. A command that names no queue needs the claim for all queues. Such a command
    /// does nothing, but needing no claim would let any client fill the log with it.
    private static func queues(_ tubes: [String], _ use: Claim.QueueUse) -> Need {
        .claims(tubes.isEmpty ? [.queue("*", use)] : tubes.map { .queue($0, use) })
    }

    private static func need(of command: LeaseCommand) -> Need {
        guard command.key.hasPrefix(LeaseMachine.electionPrefix) else { return .claims([.admin]) }
        let name = String(command.key.dropFirst(LeaseMachine.electionPrefix.count))
        if case .check = command { return .claims([.election(name, .observe)]) }
        return .claims([.election(name, .lead)])
    }

    private static func need(of command: SchedulingCommand) -> Need {
        switch command {
        // A pod gets the claims of its manifest, so the client must have all of them: no client can give a pod more
        // than the client has.
        case .createPods(let pods, _), .applyPods(let pods, _), .createGather(_, let pods):
            .claims([.pods] + pods.flatMap(\.claims))
        case .deletePods, .deleteOwned, .cancelGather, .forgetGather, .applyClaim, .deleteClaim, .applyConfig,
            .deleteConfig, .nameImage, .removeImage, .applyService, .deleteService:
            .claims([.pods])
        case .updateGather(let id, _), .finishGather(let id, _, _): .claims([.gather(id, reports: true)])
        case .cordon, .drain: .claims([.nodes])
        case .mark(_, let mark, _): .claims([mark.isOrdered ? .nodes : .admin])
        case .giveUpAwaitedNodes: .claims([.admin])
        case .workload(.apply(let definition)): .claims([.pods] + definition.template.claims)
        case .workload(.scale), .workload(.undo), .workload(.revert), .workload(.revertToChange), .workload(.restart):
            .claims([.pods])
        // These commands are internal: nodes send them about themselves, and the leader about nodes and workloads.
        case .bind, .explain, .report, .reportVolumes, .nodeGone, .nodeDown, .nodeSilent, .retire, .workload(.take),
            .workload(.adjust),
            .workload(.start), .workload(.judge), .setPodNetwork:
            .claims([.admin])
        }
    }
}

extension AccessFacts {
    public func cronJob(ofPod name: String) -> String? { nil }
}

extension ReplicatedState: AccessFacts {
    package func cronJob(ofPod name: String) -> String? { scheduling.pod(named: name).flatMap(scheduling.cronJob) }
    package func claims(of credential: CredentialID) -> [Claim]? { credentials[credential]?.claims }
    package func claims(ofPod name: String) -> [Claim] { scheduling.pod(named: name)?.spec.claims ?? [] }
    package func owner(ofPod name: String) -> PodOwner? { scheduling.pod(named: name)?.owner }
    package func claims(ofJob id: String) -> [Claim] {
        [scatter[id]?.rootPod, scatter[id]?.leafPod].flatMap { $0?.claims ?? [] }
    }
    package func tube(ofJob id: UInt64) -> String? { queues.tube(ofJob: id) }
    package func owner(ofJob id: String) -> String? { scatter[id]?.owner ?? scheduling.gather(id).map { _ in "" } }
}
