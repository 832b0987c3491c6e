// The audit log of a node records requests that change something, and requests that were refused.
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling

/// Where a request came in, so that the driver finds the client's address.
public enum AuditSource: Hashable, Sendable {
    case request(RequestID)
    /// A command of the queue protocol, identified by the number that the driver gave it.
    case local(UInt64)
    /// A connection that the core does not know, with the client's address.
    case stream(String)
}

/// One line of the audit log without its time and address. Equal facts are counted, not repeated.
public struct AuditFact: Hashable, Sendable {
    public var who: Authority
    /// The verb, such as `queue.put`.
    public var action: String
    /// The name of the object of the action, such as a queue or pod; empty if there is none.
    public var object: String
    /// Why the request was refused; nil if it was allowed.
    public var refusal: String?
    /// The Unix account under which the job or pod runs. Set only if it runs under the account of the user who
    /// submitted it.
    public var account: String?

    /// Nil if the request does not belong in the audit log: it was allowed and changes nothing, or it only continues an
    /// operation that was allowed before.
    public init?(_ request: AccessRequest, by authority: Authority, _ verdict: Verdict) {
        switch verdict {
        case .allowed: refusal = nil
        case .refused(let error): refusal = error.message
        // Nothing is logged yet, because the request is checked again when this node knows the job.
        case .unknownJob: return nil
        }
        who = authority
        var changes = true
        switch request {
        // These queries are never logged, because every client sends them automatically: to find another node later,
        // and to explain why it waits.
        case .query(.members), .query(.status): return nil
        case .query(let query):
            guard refusal != nil else { return nil }
            (action, object) = ("read", query.path)
        case .queueQuery: (action, object, changes) = ("read", "queues", false)
        case .listen: (action, object, changes) = ("pod.listen", "", false)
        case .dial(let pod): (action, object) = ("pod.dial", pod)
        case .exec(let pod): (action, object) = ("pod.exec", pod)
        case .forward(let pod): (action, object) = ("pod.forward", pod)
        case .images: (action, object) = ("image.transfer", "")
        case .content(let gather): (action, object, changes) = ("gather.data", gather, false)
        case .replicas: (action, object, changes) = ("gather.copy", "", false)
        case .order("trace"), .order("traces"): return nil
        case .order(ReplicatedHostList.verb): (action, object, changes) = ("node.hosts", "", false)
        case .order(JobPreview.verb): (action, object, changes) = ("gather.preview", "", false)
        case .order(let verb): (action, object) = ("node.\(verb)", "")
        case .attempts(let gather): (action, object, changes) = ("gather.attempts", gather, false)
        case .command(let command): (action, object, changes) = AuditFact.words(command)
        }
        if !changes, refusal == nil { return nil }
        // Truncate the object's name, because a path comes from the client and can be long.
        if object.utf8.count > Limits.nameBytes { object = String(object.prefix(Limits.nameBytes)) }
    }

    /// The audit facts of a request. A pipeline (several queue commands in one request) has one fact for each kind of
    /// command in it.
    static func all(_ request: AccessRequest, by authority: Authority, _ verdict: Verdict) -> [AuditFact] {
        guard case .command(.queue(.pipeline(let commands))) = request, verdict == .allowed else {
            return AuditFact(request, by: authority, verdict).map { [$0] } ?? []
        }
        var facts: [AuditFact] = []
        for command in commands {
            guard let fact = AuditFact(.command(.queue(command)), by: authority, verdict) else { continue }
            if !facts.contains(fact) { facts.append(fact) }
        }
        return facts
    }

    /// The verb of a command, such as `queue.put`.
    static func action(of command: StateCommand) -> String { words(command).0 }

    private static func words(_ command: StateCommand) -> (String, String, changes: Bool) {
        switch command {
        case .queue(let command): words(command)
        case .lease(.acquire(let key, _, _, _)): ("election.campaign", name(key), true)
        case .lease(.release(let key, _)), .lease(.revoke(let key, _)): ("election.resign", name(key), true)
        case .lease(.renew(let key, _)): ("election.renew", name(key), false)
        case .lease(.check(let key, _)): ("election.check", name(key), false)
        case .scheduling(let command): words(command)
        case .scatter(let command): words(command)
        case .credential(.create(let credential)): ("credential.create", credential.id.description, true)
        case .credential(.renew(let id, _)): ("credential.renew", id.description, true)
        case .credential(.revoke(let id)): ("credential.revoke", id.description, true)
        case .credential(.replaceKey(let replacement)): ("key.rotate", replacement.name, true)
        case .level(.hold(let isHeld)): (isHeld ? "upgrade.hold" : "upgrade.finish", "", true)
        case .level(.raise(let level)): ("upgrade.raise", String(level), true)
        case .tick: ("tick", "", false)
        case .endSession: ("session.end", "", false)
        }
    }

    private static func words(_ command: ScatterJobCommand) -> (String, String, changes: Bool) {
        switch command.action {
        case .create: ("gather.create", command.id, true)
        case .retry: ("gather.retry", command.id, true)
        case .update: ("gather.update", command.id, true)
        case .resume: ("gather.resume", command.id, true)
        case .finish: ("gather.finish", command.id, true)
        case .feed, .claim, .commit, .noteAttempts, .checkpoint, .identifyDirectory, .deliver, .skim, .rootFailed,
            .nodeEnded, .reclaim,
            .relocate,
            .handOver, .release,
            .pin:
            ("gather.report", command.id, false)
        }
    }

    private static func name(_ key: String) -> String { String(key.split(separator: "/", maxSplits: 1).last ?? "") }

    private static func words(_ command: QueueCommand) -> (String, String, changes: Bool) {
        switch command {
        case .put(let jobs): ("queue.put", jobs.first?.tube ?? "", true)
        case .reserve(let tubes, _, _), .reserveAhead(let tubes, _, _): ("queue.reserve", tubes.first ?? "", true)
        case .reserveJob: ("queue.reserve", "", true)
        case .delete: ("queue.delete", "", true)
        case .release: ("queue.release", "", true)
        case .bury: ("queue.bury", "", true)
        case .touch: ("queue.touch", "", false)
        case .kick(let tube, _): ("queue.kick", tube, true)
        case .kickJob: ("queue.kick", "", true)
        case .pause(let tube, _, _): ("queue.pause", tube, true)
        case .purge(let tube): ("queue.purge", tube, true)
        case .setTube(let tube, _): ("queue.set", tube, true)
        case .releaseHolder: ("queue.release", "", false)
        case .pipeline: ("queue.pipeline", "", true)
        case .putAwaited(let job): ("queue.put", job.tube, true)
        case .complete: ("queue.delete", "", true)
        case .fail(_, _, _, let delay): (delay == nil ? "queue.bury" : "queue.release", "", true)
        case .giveBack, .interrupt: ("queue.release", "", true)
        case .cancel: ("queue.cancel", "", true)
        }
    }

    private static func words(_ command: SchedulingCommand) -> (String, String, changes: Bool) {
        switch command {
        case .createPods(let pods, _), .applyPods(let pods, _): ("pod.apply", pods.first?.name ?? "", true)
        case .deletePods(let names): ("pod.delete", names.first ?? "", true)
        case .deleteOwned(.gather(let name)), .deleteOwned(.pattern(_, let name)): ("pod.delete", name, true)
        case .createGather(let definition, _): ("gather.create", definition.id, true)
        case .updateGather(let id, _): ("gather.report", id, false)
        case .finishGather(let id, _, _): ("gather.finish", id, true)
        case .cancelGather(let id): ("gather.cancel", id, true)
        case .forgetGather(let id): ("gather.forget", id, true)
        case .cordon(let node, let isOn): (isOn ? "node.cordon" : "node.uncordon", node.description, true)
        case .drain(let node): ("node.drain", node.description, true)
        case .mark(let node, _, let isSet): (isSet ? "node.drain" : "node.uncordon", node.description, true)
        case .retire(let node, _): ("node.retire", node.description, true)
        case .giveUpAwaitedNodes: ("node.retire", "missing", true)
        case .applyClaim(let spec, _): ("volumeclaim.apply", spec.name, true)
        case .setPodNetwork(let range): ("pod.network", range.description, true)
        case .reportVolumes(let report): ("volumeclaim.report", report.node.description, true)
        case .deleteClaim(let name): ("volumeclaim.delete", name, true)
        case .applyConfig(let object, _): ("config.apply", object.reference.description, true)
        case .deleteConfig(let reference): ("config.delete", reference.description, true)
        case .nameImage(let image): ("image.name", image.name, true)
        case .removeImage(let name): ("image.remove", name, true)
        case .applyService(let spec, _): ("service.apply", spec.name, true)
        case .deleteService(let name): ("service.delete", name, true)
        case .workload(.apply(let definition)): ("workload.apply", definition.id.name, true)
        case .workload(.scale(let id, _)): ("workload.scale", id.name, true)
        case .workload(.undo(let id)), .workload(.revert(let id, _, _)), .workload(.revertToChange(let id, _)):
            ("workload.undo", id.name, true)
        case .workload(.restart(let id)): ("workload.restart", id.name, true)
        case .bind, .explain, .report, .nodeGone, .nodeDown, .nodeSilent, .workload(.take), .workload(.adjust),
            .workload(.start), .workload(.judge):
            ("pod.report", "", true)
        }
    }
}
