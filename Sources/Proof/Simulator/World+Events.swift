// Everything that can happen in a world, and who handles it.
import Model
import NodeCore
import Protocol
import Wire

extension World {
    enum Event {
        case start(Int)
        /// End of a node's turn: take its effects and carry them out.
        case flush(Int, life: Int)
        case timer(Int, generation: Int)
        case datagram(from: Int, to: Int, [UInt8])
        /// The node learns by ICMP that no process listened for its datagram.
        case refused(Int, life: Int, by: Int)
        case frame(from: Int, to: Int, epoch: Int, FrameKind, [UInt8])
        /// A second copy of a Raft message.
        case lateFrame(from: NodeID, to: Int, life: Int, [UInt8])
        case dialled(from: Int, to: Int, epoch: Int, attempt: Int)
        /// A stream has delivered nothing for too long: break it.
        case linkTimeout(from: Int, to: Int, epoch: Int)
        case confirmDeath(seenBy: Int, life: Int, of: Int)
        case disk(Int, life: Int, SimulatedStorage.Thread)
        case diskRetry(Int, life: Int)
        case pods(Int, life: Int, due: MonotonicTime)
        case request(connection: UInt64, channel: UInt32, ClientRequest)
        case cancel(connection: UInt64, channel: UInt32)
        case response(connection: UInt64, channel: UInt32, ClientResponse)
        case connected(client: Int, host: Int, attempt: Int)
        case connectionBroken(connection: UInt64)
        case connectionClosed(connection: UInt64)
        case clientTurn(Int)
        case clientClock(Int)
        case resend(client: Int, number: UInt64)
        /// An elector renews or releases its lease.
        case holdsUntil(client: Int, token: UInt64)
        /// A worker deletes, releases or touches its job.
        case worksOn(client: Int, job: UInt64, lease: UInt64, step: Int)
        case endWait(UInt64)
        case cancelLocal(UInt64)
        case later(() throws -> Void)
        case restartIfFailed(Int)
        /// Inject the next fault.
        case fault
        /// End all faults.
        case peace
        /// Check whether the current stage is complete.
        case poll
    }

    /// The time at which a process reads a peer's frame after a pause. The process's sockets become readable in any
    /// order. So a deposed leader may hear from a client before it hears that it was deposed.
    private func readableAgain(from: Int, to: Int) -> MonotonicTime {
        let end = hosts[to].pausedUntil
        return end + .microseconds(Int64((end.nanoseconds / 1_000 &+ UInt64(from) &* 7_919) % 4_000))
    }

    /// Whether process `i` has not restarted since the event was scheduled (its start count is still `life`), and can
    /// handle the event now. If the process is paused, the event is rescheduled.
    private func isReady(_ i: Int, life: Int, for event: Event) -> Bool {
        hosts[i].life == life && !postponed(i, event)
    }

    /// Whether the event's stream still exists, and its receiver can handle the event now.
    private func isReady(_ i: Int, link: Int, epoch: Int, for event: Event) -> Bool {
        links[link].epoch == epoch && !postponed(i, event)
    }

    /// The node at the other end of a client's connection, if that process can handle the event now.
    private func node(behind connection: UInt64, for event: Event) -> Int? {
        guard let open = connections[connection], isReady(open.host, life: open.life, for: event) else { return nil }
        return open.host
    }

    /// Returns true if the event cannot be handled now: it is rescheduled if the process is paused, and lost if the
    /// process is down.
    private func postponed(_ i: Int, _ event: Event) -> Bool {
        guard hosts[i].isUp else { return true }
        guard hosts[i].pausedUntil > now else { return false }
        schedule(at: hosts[i].pausedUntil, event)
        return true
    }

    func handle(_ event: Event) throws {
        switch event {
        case .start(let i): if !hosts[i].isUp, !hosts[i].isLost, !hosts[i].isLate { try start(i) }
        case .flush(let i, let life): if isReady(i, life: life, for: event) { try flush(i) }
        case .timer(let i, let generation):
            guard hosts[i].timerGeneration == generation, !postponed(i, event) else { return }
            hosts[i].timerAt = nil
            feed(i, .timer)
        case .disk(let i, let life, let thread): if isReady(i, life: life, for: event) { try finishDisk(i, thread) }
        case .diskRetry(let i, let life): if isReady(i, life: life, for: event) { hosts[i].storage?.retry() }
        case .pods(let i, let life, let due):
            if isReady(i, life: life, for: event) { try hosts[i].pods?.advance(due: due) }
        case .datagram, .refused, .frame, .lateFrame, .dialled, .linkTimeout, .confirmDeath: arrive(event)
        case .request, .cancel, .connectionClosed: arriveFromClient(event)
        case .response(let connection, let channel, let response): try answered(connection, channel, response)
        case .connected(let client, let host, let attempt): connected(client, host, attempt: attempt)
        case .connectionBroken(let connection): connectionBroken(connection)
        case .clientTurn(let i): try takeTurn(clients[i])
        case .clientClock(let i): try clientClock(clients[i])
        case .resend(let client, let number):
            if let operation = clients[client].operations[number], operation.channel == nil {
                send(operation, of: clients[client])
            }
        case .holdsUntil(let client, let token): renewOrRelease(clients[client], token: token)
        case .worksOn(let client, let job, let lease, let step):
            workOn(clients[client], job: job, lease: lease, step: step)
        case .endWait(let id): endWaitEarly(id)
        case .cancelLocal(let id): try cancelLocal(id)
        case .later(let action): try action()
        case .restartIfFailed(let i): if hosts[i].storage?.hasFailed ?? false { restart(i) }
        case .fault:
            guard !isPeaceful, !settings.hasLongWork else { return }
            generator = faultPlan.fork()
            schedule(after: random(20_000..<settings.faultPause.nanoseconds / 1_000), .fault)
            if !lasting.isOverdue { try inject() }
        case .peace: beginPeace()
        case .poll: try poll()
        }
    }

    /// Something arrives at a node from the network between nodes.
    private func arrive(_ event: Event) {
        switch event {
        case .datagram(let from, let to, let bytes):
            guard reaches(from, to) else { return }
            guard hosts[to].isUp else {
                if settings.reflections > 0, !hosts[to].isPowered { reflect(bytes, to: from, from: hosts[to].address) }
                return refuseDatagram(from: from, to: to)
            }
            guard !postponed(to, event) else { return }
            note(
                1, UInt64(from), UInt64(to), UInt64(bytes.count),
                text: "datagram \(from)>\(to) \(World.checksum(bytes))")
            feed(to, .datagram(bytes[...], from: hosts[from].address))
        case .refused(let i, let life, let by):
            if isReady(i, life: life, for: event) { feed(i, .refusedDatagram(hosts[by].address)) }
        case .frame(let from, let to, let epoch, let kind, let payload):
            guard links[link(from, to)].epoch == epoch else { return }
            let readable = hosts[to].isUp ? readableAgain(from: from, to: to) : now
            guard readable <= now else { return schedule(at: readable, event) }
            arrive(from: from, to: to, epoch: epoch, kind, payload)
        case .lateFrame(let from, let to, let life, let payload):
            guard isReady(to, life: life, for: event) else { return }
            note(22, UInt64(to), UInt64(payload.count), text: "late frame >\(to) \(World.checksum(payload))")
            feed(to, .peerFrame(.raft, payload, from: from))
        case .dialled(let from, let to, let epoch, let attempt):
            guard isReady(from, link: link(from, to), epoch: epoch, for: event) else { return }
            dialled(from: from, to: to, epoch: epoch, attempt: attempt)
        case .linkTimeout(let from, let to, let epoch):
            guard !links[link(from, to)].held.isEmpty,
                isReady(from, link: link(from, to), epoch: epoch, for: event)
            else { return }
            breakLink(from: from, to: to, confirm: true)
        case .confirmDeath(let witness, let life, let dead):
            if isReady(witness, life: life, for: event) { confirmDeath(of: dead, seenBy: witness) }
        default: preconditionFailure("\(event) is no event of the network between nodes")
        }
    }

    /// Something arrives at a node from one of its clients.
    private func arriveFromClient(_ event: Event) {
        switch event {
        case .request(let connection, let channel, let request):
            guard let host = node(behind: connection, for: event), let client = connections[connection]?.client
            else { return }
            note(2, connection, UInt64(channel), text: "request \(client)>\(host) \(connection)/\(channel)")
            feed(host, .request(RequestID(connection: connection, channel: channel), request, .operator))
        case .cancel(let connection, let channel):
            guard let host = node(behind: connection, for: event) else { return }
            feed(host, .cancel(RequestID(connection: connection, channel: channel)))
        case .connectionClosed(let connection):
            guard let open = connections[connection] else { return }
            guard hosts[open.host].life == open.life, hosts[open.host].isUp else {
                connections[connection] = nil
                return
            }
            guard !postponed(open.host, event) else { return }
            connections[connection] = nil
            feed(open.host, .connectionClosed(connection))
        default: preconditionFailure("\(event) is no event of a client's connection")
        }
    }
}
