// Operators' admin requests (`order` in the code): to hand over leadership, and to remove, cordon or drain a node.
// Requests that only the leader can carry out are forwarded to the leader.
import Membership
import Model
import Protocol
import Scheduling
import Wire

/// The sender of an admin request: a client of this node, or a node that forwards a client's request.
enum OrderOrigin: Sendable {
    case request(RequestID)
    case peer(NodeID, UInt64)
}

/// The admin requests under way at this node.
struct AdminRequests: Sendable {
    private static let forwardTimeout = TimeSpan.seconds(5)
    /// How long the removal of a node may take. Shorter than ``forwardTimeout`` of the node that forwarded the request.
    private static let removalTimeout = TimeSpan.milliseconds(4_500)

    fileprivate struct Removal: Sendable {
        var origin: OrderOrigin
        var node: NodeID
        var deadline: MonotonicTime
    }

    /// Admin requests that the leader was asked to carry out, by the number that this node gave them.
    private var forwarded: [UInt64: (request: RequestID, deadline: MonotonicTime)] = [:]
    /// Requests to remove a node, answered when the node has left the committed configuration.
    fileprivate var removals: [Removal] = []
    /// The numbers of the forwarded requests that ask for this node's own removal.
    fileprivate var forwardedLeaves: [UInt64] = []
    /// Set when this node was asked to leave: until this time, the message that it was removed is expected and ignored.
    private(set) var leavingUntil = MonotonicTime.zero
    /// Whether that message has come. A repeated request to leave then needs no leader, which a removed node lacks.
    fileprivate var hasLeft: Bool = false

    var forwardedCount: Int { forwarded.count }
    var hasRemovals: Bool { !removals.isEmpty }

    fileprivate mutating func leaves(now: MonotonicTime) { leavingUntil = now + .seconds(30) }

    fileprivate mutating func forwards(_ id: UInt64, for request: RequestID, now: MonotonicTime) {
        forwarded[id] = (request, now + AdminRequests.forwardTimeout)
    }

    fileprivate mutating func takeForwarded(_ id: UInt64) -> RequestID? { forwarded.removeValue(forKey: id)?.request }

    /// Removes and returns the forwarded requests that the leader has not answered in time.
    fileprivate mutating func takeOverdue(now: MonotonicTime) -> [RequestID] {
        let overdue = forwarded.filter { $0.value.deadline <= now }.sorted { $0.key < $1.key }
        for (id, _) in overdue { forwarded[id] = nil }
        return overdue.map(\.value.request)
    }

    fileprivate mutating func removes(_ node: NodeID, for origin: OrderOrigin, now: MonotonicTime) {
        removals.append(Removal(origin: origin, node: node, deadline: now + AdminRequests.removalTimeout))
    }
}

extension NodeCore {
    private mutating func reply(_ origin: OrderOrigin, _ response: ClientResponse) {
        switch origin {
        case .request(let id): effects.append(.respond(id, response))
        case .peer(let peer, let id):
            guard let address = membership.address(of: peer) else { return }
            var writer = ByteWriter()
            writer.u64(id)
            response.encode(into: &writer)
            effects.append(.peerFrame(.forwarded, writer.bytes, to: peer, address: address))
        }
    }

    private mutating func refuse(
        _ origin: OrderOrigin, _ code: CoterieError.Code, _ message: String, hint: String? = nil
    ) {
        reply(origin, .failure(CoterieError(code, message, hint: hint)))
    }

    mutating func carryOut(_ order: JSONValue, origin: OrderOrigin) {
        guard let verb = order["verb"]?.stringValue else { return refuse(origin, .badInput, "an order needs a verb") }
        switch verb {
        case "transfer", "remove":
            guard let raft else { return reply(origin, .failure(.noLeader)) }
            guard raft.isLeader else { return forward(order, origin) }
            if verb == "transfer" { transfer(order, origin) } else { remove(order, origin) }
        case "leave":
            // First the leader removes this node from the voters, then the driver is told to stop.
            guard case .request = origin else { return }
            orders.leaves(now: now)
            if orders.hasLeft { return reply(origin, .done) }
            let force: JSONValue = .bool(order["force"] == true)
            carryOut(
                ["verb": "remove", "node": .string(options.id.description), "self": true, "force": force],
                origin: origin)
        case "trace", "traces":
            guard case .request(let id) = origin else { return }
            reply(origin, trace(id, isBeginning: verb == "trace"))
        case ReplicatedHostList.verb: reply(origin, .success(state.hostListDocument.utf8))
        case "cordon", "uncordon", "drain":
            let name = order["node"]?.stringValue ?? ""
            guard let node = memberID(name) else { return refuse(origin, .notFound, "there is no member \(name)") }
            let command: SchedulingCommand = verb == "drain" ? .drain(node) : .cordon(node, verb == "cordon")
            guard case .request(let id) = origin else { return reply(origin, .failure(.noLeader)) }
            // The client gets its answer when the change is committed.
            submit(.scheduling(command), origin: .order(id))
        default: refuse(origin, .badInput, "unknown order \(verb)")
        }
    }

    /// A name can belong to two members, because a node that restarts with an empty data directory gets a new id. This
    /// type says which one a request prefers: the running one (`present`), the one in the Raft configuration
    /// (`toRemove`), or the one that is down (`toForget`).
    private enum Namesake { case present, toRemove, toForget }

    /// The member that `remove` means by this name or id.
    public func member(toRemove name: String) -> NodeID? { memberID(name, .toRemove) }

    private func memberID(_ name: String, _ namesake: Namesake = .present) -> NodeID? {
        let configured = raft?.configuration.members ?? []
        if let id = configured.first(where: { $0.description == name }) { return id }
        func rank(_ member: GossipMember) -> Int {
            let isThere = member.state.isPresent
            let isConfigured = configured.contains(member.id)
            return switch namesake {
            case .present: (isThere ? 0 : 2) + (isConfigured ? 0 : 1)
            case .toRemove: (isConfigured ? 0 : 2) + (isThere ? 1 : 0)
            case .toForget: (isThere ? 2 : 0) + (isConfigured ? 0 : 1)
            }
        }
        let named = membership.members.filter { $0.name == name || $0.id.description == name }
        return named.min { (rank($0), $0.id) < (rank($1), $1.id) }?.id
            ?? (namesake == .present ? nil : state.listedNode(name))
    }

    // MARK: - At the leader

    private mutating func transfer(_ order: JSONValue, _ origin: OrderOrigin) {
        let name = order["node"]?.stringValue
        let node = name.flatMap { memberID($0) }
        if let name, node == nil { return refuse(origin, .notFound, "there is no member \(name)") }
        if let node, !(raft?.configuration.isVoter(node) ?? false) {
            return refuse(origin, .badInput, "\(displayName(node)) is not a voter")
        }
        raftInput(.transfer(to: node))
        reply(origin, .done)
    }

    /// Removes a node. First the log records that the node is retired, so that later leaders know it too; then the node
    /// leaves the configuration.
    private mutating func remove(_ order: JSONValue, _ origin: OrderOrigin) {
        guard let name = order["node"]?.stringValue, let configuration = raft?.configuration else {
            return refuse(origin, .badInput, "remove needs a node")
        }
        let prune = order["prune"] == .bool(true)
        guard let node = memberID(name, prune ? .toForget : .toRemove) else {
            return refuse(origin, .notFound, "there is no member \(name)")
        }
        if !configuration.members.contains(node), state.scheduling.isRetired(node), !prune {
            return reply(origin, .done)
        }
        if let refusal = refusal(toRemove: node, prune: prune) { return reply(origin, .failure(refusal)) }
        if order["force"] != true, let refusal = refusal(toLoseDataOf: node) { return reply(origin, .failure(refusal)) }
        submit(.scheduling(.retire(node, forget: prune)))
        orders.removes(node, for: origin, now: now)
        reconciler.runSoon(now: now)
    }

    private func refusal(toRemove node: NodeID, prune: Bool) -> CoterieError? {
        guard let raft else { return nil }
        if prune, membership.member(node)?.state.isPresent ?? false {
            return CoterieError(
                .conflict, "\(displayName(node)) is running and cannot be forgotten",
                hint: "stop it first, or remove it without --prune")
        }
        let left = raft.configuration.voters.filter { $0 != node }
        guard raft.configuration.isVoter(node) else { return nil }
        var plan = VoterPlan(raft, membership, now: now)
        plan.noteLearners(raft, roster)
        guard !left.isEmpty else {
            guard plan.keepingUp.isEmpty else { return nil }
            return CoterieError(
                .conflict, "\(displayName(node)) is the only voter", hint: "first join another host, without --worker")
        }
        guard plan.canDecide(left) else {
            let there = left.count { plan.inContact.contains($0) && !plan.absent.contains($0) }
            return CoterieError(
                .conflict,
                "without \(displayName(node)) only \(there) of \(left.count) voters could be reached, and nothing decided",
                hint: "bring another voter back, or remove one that is dead")
        }
        return nil
    }

    /// Refuses to remove a running node that holds the only copy of job data. The command line moves such data before
    /// it asks for the removal, so this check guards against other clients, and against two removals at once.
    private func refusal(toLoseDataOf node: NodeID) -> CoterieError? {
        guard membership.member(node)?.state == .alive,
            case let data = roster.departure(of: node, from: state.scatter), data.soleBytes > 0
        else { return nil }
        return CoterieError(
            .conflict,
            "\(displayName(node)) has the only copy of data of \(counted(data.soleJobs.count, "scatter job"))",
            hint: "move it with: coterie drain --finish \(shellQuoted(displayName(node))), or give it up with --force")
    }

    /// Answers the pending leave requests, because this node has heard that it is removed. The leader that accepted
    /// those requests may itself have left meanwhile, without answering them.
    mutating func endLeaving() {
        orders.hasLeft = true
        for id in orders.forwardedLeaves {
            if let request = orders.takeForwarded(id) { reply(.request(request), .done) }
        }
        orders.forwardedLeaves = []
    }

    /// Answers the admin requests that have been completed, or that have timed out.
    mutating func endOrders() {
        for request in orders.takeOverdue(now: now) {
            refuse(.request(request), .outcomeUnknown, "the leader did not answer: the outcome is unknown")
        }
        guard orders.hasRemovals else { return }
        let waiting = orders.removals
        orders.removals = []
        for removal in waiting {
            let isOut = raft.map { !$0.configuration.members.contains(removal.node) && !$0.isChangingConfiguration }
            if isOut ?? false, state.scheduling.isRetired(removal.node) {
                reply(removal.origin, .done)
                if let member = membership.member(removal.node) { refuseIfRemoved(member) }
            } else if now >= removal.deadline {
                let why = "the removal of \(displayName(removal.node)) is not done yet: the outcome is unknown"
                refuse(removal.origin, .outcomeUnknown, why, hint: "see: coterie status")
            } else {
                orders.removals.append(removal)
            }
        }
    }

    // MARK: - To the leader, and back

    private mutating func forward(_ order: JSONValue, _ origin: OrderOrigin) {
        guard let leader = raft?.leader, let address = membership.address(of: leader),
            case .request(let request) = origin
        else { return reply(origin, .failure(.noLeader)) }
        let id = router.takeID()
        orders.forwards(id, for: request, now: now)
        if order["self"] == true { orders.forwardedLeaves.append(id) }
        var writer = ByteWriter()
        writer.u64(id)
        writer.slice(order.utf8)
        effects.append(.peerFrame(.forwardAdmin, writer.bytes, to: leader, address: address))
    }

    mutating func receiveAdminRequest(_ payload: [UInt8], from: NodeID) throws(WireError) {
        var reader = ByteReader(payload)
        let id = try reader.u64()
        let text = try reader.slice(max: 65_536)
        guard let order = try? JSONValue(parsing: text), raft?.isLeader ?? false else {
            return reply(.peer(from, id), .failure(.noLeader))
        }
        carryOut(order, origin: .peer(from, id))
    }

    /// Returns true if `id` belongs to an admin request that this node forwarded.
    mutating func answerAdminRequest(_ id: UInt64, _ response: ClientResponse) -> Bool {
        guard let request = orders.takeForwarded(id) else { return false }
        effects.append(.respond(request, response))
        return true
    }
}

/// A count with its noun in singular or plural, such as `1 job` or `2 jobs`.
package func counted(_ count: Int, _ noun: String) -> String { "\(count) \(noun)" + (count == 1 ? "" : "s") }
