// Requests of clients: first ``AccessTable`` decides whether the client may do it, then the request goes on to the
// command router, the documents or the handling of admin requests.
import Model
import Protocol
import Queues
import Wire

/// Requests whose permission depends on a job that this node does not know. Either there is no such job, or this node
/// has not applied the entry with it yet. A linearizable read tells which.
struct HeldRequests: Sendable {
    enum Request: Sendable {
        case query(RequestID, Query, Authority)
        case client(RequestID, ClientRequest, Authority)
        case local(UInt64, ClientCommand, Authority)
        /// A command of the queue protocol that arrived during a replay, and has not been judged at all.
        case early(UInt64, ClientCommand, Authority)

        var origin: CommandOrigin {
            switch self {
            case .query(let id, _, _), .client(let id, _, _): .request(id)
            case .local(let id, _, _), .early(let id, _, _): .local(id)
            }
        }
    }

    private var waiting: [UInt64: Request] = [:]
    /// Requests whose read is done, in order, with the error of the read if it failed.
    private var ready: [(Request, CoterieError?)] = []
    private var next: UInt64 = 1

    var hasReady: Bool { !ready.isEmpty }

    fileprivate mutating func hold(_ request: Request) -> UInt64 {
        defer { next += 1 }
        waiting[next] = request
        return next
    }

    mutating func readDone(_ id: UInt64, _ error: CoterieError?) {
        if let request = waiting.removeValue(forKey: id) { ready.append((request, error)) }
    }

    mutating func cancel(_ matches: (CommandOrigin) -> Bool) {
        guard !waiting.isEmpty || !ready.isEmpty else { return }
        waiting = waiting.filter { !matches($0.value.origin) }
        ready.removeAll { matches($0.0.origin) }
    }

    fileprivate mutating func takeReady() -> [(Request, CoterieError?)] {
        defer { ready = [] }
        return ready
    }
}

extension Query {
    /// Whether a node can answer alone. All other reads are linearizable and ask the leader first.
    var isLocal: Bool {
        switch self {
        case .status, .members, .leader, .version, .roundTrip, .raft: true
        default: false
        }
    }
}

extension NodeCore {
    /// Decides on a request that the driver serves itself, such as a watch, and notes it for the audit log.
    public mutating func decide(_ request: AccessRequest, by authority: Authority, from: AuditSource) -> CoterieError? {
        switch judge(request, by: authority, from: from) {
        case .allowed: nil
        case .refused(let error): error
        case .unknownJob: CoterieError(.notFound, "there is no such job")
        }
    }

    /// Decides again on a stream that has waited for its pod, which may have appeared or been replaced since.
    public func refusalOfWaiting(_ request: AccessRequest, by authority: Authority) -> CoterieError? {
        if case .refused(let error)? = SharedJobAccess.verdict(on: request, by: authority, state) { return error }
        return refusal(ofGuest: authority, request)
    }

    private mutating func judge(_ request: AccessRequest, by authority: Authority, from: AuditSource) -> Verdict {
        if let error = replayRefusal(of: request, by: authority) { return .refused(error) }
        var verdict: Verdict = AccessTable.verdict(on: request, by: authority, state)
        if case .allowed = verdict, let error = refusal(ofGuest: authority, request) { verdict = .refused(error) }
        for var fact in AuditFact.all(request, by: authority, verdict) {
            fact.account = SharedJobAccess.account(in: request, state)
            effects.append(.audit(fact, from))
        }
        return verdict
    }

    mutating func receive(_ request: ClientRequest, _ id: RequestID, _ authority: Authority) {
        let asked: AccessRequest
        do { asked = try AccessRequest(request) } catch { return effects.append(.respond(id, .failure(error))) }
        switch (judge(asked, by: authority, from: .request(id)), asked, request) {
        case (.refused(let error), _, _): effects.append(.respond(id, .failure(error)))
        case (.allowed, .query(.ownGathers(var filter)), .query):
            filter.owner = jobOwner(authority)
            startRead(.query(id, .ownGathers(filter), viewer: authority))
        case (.allowed, .query(let query), .query):
            if query.isLocal {
                serve(query, id, for: authority)
            } else {
                startRead(.query(id, query, viewer: authority))
            }
        case (.allowed, _, .command(let command)) where withholds(command, from: authority, origin: .request(id)): break
        case (.allowed, _, .command(let command)):
            carryOut(.command(markingGuest(state.attributing(command, to: authority), from: authority)), id)
        case (.allowed, _, _): carryOut(request, id)
        case (.unknownJob, .query(let query), .query): hold(.query(id, query, authority))
        case (.unknownJob, _, _): hold(.client(id, request, authority))
        }
    }

    /// A command of a connection of the queue protocol.
    mutating func receive(_ command: ClientCommand, local id: UInt64, _ authority: Authority) {
        // Clients of this protocol do not try again.
        guard !isReplaying else { return hold(.early(id, command, authority)) }
        if authority == .queuePort { makeRoom(for: command.command) }
        let command = authority == .queuePort ? command : withoutDefaultTube(command, authority)
        switch judge(.command(command.command), by: authority, from: .local(id)) {
        case .allowed where withholds(command, from: authority, origin: .local(id)): break
        case .allowed: submit(command, origin: .local(id))
        case .refused(let error): effects.append(.localResult(id, .failure(error)))
        case .unknownJob: hold(.local(id, command, authority))
        }
    }

    /// Each connection of the queue protocol watches the tube `default` until it says otherwise. If the client may not
    /// use that tube and also watches other tubes, `default` is dropped from its reserve, so that the reserve is not
    /// refused.
    private func withoutDefaultTube(_ command: ClientCommand, _ authority: Authority) -> ClientCommand {
        guard case .queue(let queue) = command.command else { return command }
        var command = command
        command.command = .queue(withoutDefaultTube(queue, authority))
        return command
    }

    private func withoutDefaultTube(_ command: QueueCommand, _ authority: Authority) -> QueueCommand {
        if case .pipeline(let commands) = command {
            return .pipeline(commands.map { withoutDefaultTube($0, authority) })
        }
        guard case .reserve(let tubes, let holder, let count) = command, tubes.count > 1,
            tubes.contains("default"),
            case .refused = AccessTable.verdict(
                on: .command(.queue(.reserve(tubes: ["default"], holder: holder, count: count))), by: authority, state)
        else { return command }
        return .reserve(tubes: tubes.filter { $0 != "default" }, holder: holder, count: count)
    }

    private mutating func carryOut(_ request: ClientRequest, _ id: RequestID) {
        switch request {
        case .command(let command):
            // A reserve of zero jobs always comes back empty. With a wait it would block although jobs are ready.
            if case .queue(.reserve(_, _, let count)) = command.command, count < 1 {
                return effects.append(
                    .respond(id, .failure(CoterieError(.badInput, "a reserve asks for at least one job"))))
            }
            var command = command
            if case .queue(.kick(let tube, let count)) = command.command {
                command.command = .queue(.kick(tube: tube, count: min(count, SteppedKick.stepJobs)))
            }
            if traces.isOn { traces.arrived(command, id, now: now) }
            submit(command, origin: .request(id))
        case .admin(let order): carryOut(order, origin: .request(id))
        case .query, .watch:
            effects.append(.respond(id, .failure(CoterieError(.badInput, "watches are served by the driver"))))
        }
    }

    // MARK: - Jobs that this node does not know

    private mutating func hold(_ request: HeldRequests.Request) { startRead(.permission(held.hold(request))) }

    /// Resumes the requests that waited until this node was up to date.
    mutating func settleHeldRequests() {
        for (request, error) in held.takeReady() {
            if let error {
                answer(request.origin, .failure(error))
                continue
            }
            switch request {
            case .query(let id, let query, let authority):
                if let refusal = decide(.query(query), by: authority, from: .request(id)) {
                    effects.append(.respond(id, .failure(refusal)))
                } else {
                    serve(query, id, for: authority)
                }
            case .client(let id, .command(let command), let authority):
                settle(command, origin: .request(id), authority, from: .request(id))
            case .local(let id, let command, let authority):
                settle(command, origin: .local(id), authority, from: .local(id))
            case .early(let id, let command, let authority): receive(command, local: id, authority)
            case .client(let id, _, _):
                effects.append(.respond(id, .failure(CoterieError(.notFound, "there is no such job"))))
            }
        }
    }

    private mutating func settle(
        _ command: ClientCommand, origin: CommandOrigin, _ authority: Authority, from: AuditSource
    ) {
        switch judge(.command(command.command), by: authority, from: from) {
        case .allowed: submit(markingGuest(state.attributing(command, to: authority), from: authority), origin: origin)
        case .refused(let error): answer(origin, .failure(error))
        // The job does not exist. An earlier attempt of this same command may have deleted it, with the answer lost, so
        // return that earlier reply if there is one. Do not submit the command: by the time it is applied, a new job
        // could have this id.
        case .unknownJob:
            let missing: StateResult =
                if case .queue = command.command { .queue(.notFound) } else { .scheduling(.notFound("such gather")) }
            answer(origin, .success(state.earlierReply(to: command) ?? missing))
        }
    }
}
