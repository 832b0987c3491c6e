// Clients that talk to a node from inside its process, as connections of the queue protocol do. Such a client loses its
// connection when the process ends. Unlike other clients, it can end a wait early.
import Model
import Protocol
import Wire

/// A command or read from inside a node.
struct LocalCall {
    var client: Int
    var host: Int
    var life: Int
    /// Nil for a read.
    var command: (session: SessionID, sequence: UInt64, waits: Bool)?
    var seenIndex: UInt64
    /// Index in the recorded history.
    var recorded: Int?
    var then: (Ending) throws -> Void
}

extension World {
    private func isConnected(_ client: SimulatedClient) -> Bool {
        guard let connection = client.connection else { return false }
        return hosts[connection.host].isUp && hosts[connection.host].life == connection.life
    }

    /// Returns true if the client has a node to talk to. Each connection has a session of its own.
    private func connect(_ client: SimulatedClient) -> Bool {
        if isConnected(client) { return true }
        let host = Int(client.generator.next() % UInt64(hosts.count))
        guard hosts[host].isUp, hosts[host].pausedUntil <= now else { return false }
        client.connection = SimulatedClient.Connection(id: 0, host: host, life: hosts[host].life)
        client.lanes.append(SimulatedClient.Lane(id: SessionID(using: &client.generator), waits: false))
        return true
    }

    func askLocal(
        _ client: SimulatedClient, _ command: StateCommand, wait: TimeSpan?, then: @escaping (Ending) throws -> Void
    ) {
        guard let connection = client.connection, isConnected(client) else {
            return schedule(after: .microseconds(1), .later { try then(.unknown(wasSent: false)) })
        }
        let lane = client.lanes.count - 1
        let sequence = client.lanes[lane].next
        client.lanes[lane].next += 1
        client.lanes[lane].outstanding.insert(sequence)
        let id = nextOperation
        nextOperation += 1
        client.active += 1
        let session = client.lanes[lane].id
        localCalls[id] = LocalCall(
            client: client.index, host: connection.host, life: connection.life,
            command: (session, sequence, wait != nil),
            seenIndex: oracle.committedIndex, recorded: record(client, command)
        ) { ending in
            client.lanes[lane].outstanding.remove(sequence)
            try then(ending)
        }
        let full = ClientCommand(
            session: session, sequence: sequence, firstOutstanding: client.lanes[lane].firstOutstanding, wait: wait,
            command: command)
        feed(connection.host, .local(id, full))
        guard wait != nil else { return }
        // Some workers stop waiting early, either by ending the wait and taking whatever job they got, or by
        // disconnecting.
        switch client.generator.next() % 6 {
        case 0: schedule(after: client.random(1_000..<300_000), .endWait(id))
        case 1: schedule(after: client.random(1_000..<300_000), .cancelLocal(id))
        default: break
        }
    }

    func takeLocalTurn(_ client: SimulatedClient) {
        guard connect(client), let connection = client.connection, client.active < 4 else { return }
        switch client.generator.next() % 8 {
        case 0, 1: put(client, count: 1) { _ in }
        case 2: readLocally(client, on: connection.host)
        default: reserveOnce(client, isDraining: false) { _ in }
        }
    }

    func readLocally(_ client: SimulatedClient, on host: Int) {
        let id = nextOperation
        nextOperation += 1
        client.active += 1
        localCalls[id] = LocalCall(
            client: client.index, host: host, life: hosts[host].life, seenIndex: oracle.committedIndex
        ) { _ in }
        feed(host, .localRead(id))
    }

    func endLocal(_ id: UInt64, _ ending: Ending) throws {
        guard let call = localCalls.removeValue(forKey: id) else { return }
        note(17, id, text: "local \(call.client) \(id) ends")
        clients[call.client].active -= 1
        recordEnd(call.recorded, ending, waited: call.command?.waits ?? false)
        if case .unknown = ending { statistics.unknownOutcomes += 1 } else { statistics.localAnswers += 1 }
        try call.then(ending)
    }

    func endWaitEarly(_ id: UInt64) {
        guard let call = localCalls[id], hosts[call.host].life == call.life else { return }
        feed(call.host, .endWait(id))
    }

    func cancelLocal(_ id: UInt64) throws {
        guard let call = localCalls[id], hosts[call.host].life == call.life else { return }
        feed(call.host, .cancelLocal(id))
        try endLocal(id, .unknown(wasSent: true))
    }

    /// Ends the local calls of a process that is gone.
    func localCallsGone(with host: Int) {
        for id in localCalls.keys.sorted() where localCalls[id]?.host == host {
            schedule(after: .microseconds(1), .later { [weak self] in try self?.endLocal(id, .unknown(wasSent: true)) })
        }
    }

    func localResult(_ id: UInt64, _ result: Result<StateResult, CoterieError>, from host: Int) throws {
        guard let call = localCalls[id] else { return }
        guard call.host == host, let command = call.command else {
            throw Violation("node \(host) answers a local command of another")
        }
        switch result {
        case .success(let value):
            try oracle.check(
                value, session: command.session, sequence: command.sequence, waits: command.waits,
                seenIndex: call.seenIndex,
                by: hosts[host])
            try endLocal(id, .result(value))
        case .failure(let error): try endLocal(id, .refused(error))
        }
    }

    func localReadReady(_ id: UInt64, _ error: CoterieError?, from host: Int) throws {
        if id == World.podRead { return try podReadReady(error, at: host) }
        if (1 << 60..<scatter.nextRead).contains(id) {
            return try scatter.reads.removeValue(forKey: id)?(error == nil) ?? ()
        }
        guard let call = localCalls[id] else { return }
        if error == nil, (hosts[host].core?.appliedIndex ?? 0) < call.seenIndex {
            throw Violation(
                "node \(host) lets a local read see \(hosts[host].core?.appliedIndex ?? 0) after \(call.seenIndex) was committed"
            )
        }
        try endLocal(id, .refused(error ?? CoterieError(.failed, "read")))
    }
}
