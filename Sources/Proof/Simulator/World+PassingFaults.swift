// Faults that pass within the grace period, or that leave no quorum, one after another. Long work must outlast them all.
// Some runs end with a host that stays away while leaders change: its work must move, but not before the grace period.
import Model
import NodeCore
import Wire

public enum PassingFault: Sendable, CaseIterable {
    case flappingLink, flappingNetwork, networkOutage, packetLoss, closedPort, cutLink, frozenDisk
}

extension World {
    /// The time for the cluster to notice that a fault is over, and to end what it has wrongly given up.
    private static let aftermath: TimeSpan = .seconds(15)
    private static let electionPause: TimeSpan = .seconds(7)

    func awaitLongWork() throws {
        guard longProcesses.count < hosts.count * LongProcess.Kind.allCases.count else {
            // The root reports a shard only after a moment.
            return after(.seconds(2)) { $0.pass($0.settings.passingFaults[...]) }
        }
        guard now - .zero < settings.timeout else { throw Violation("the long work does not start") }
        after(.milliseconds(200)) { try $0.awaitLongWork() }
    }

    private func pass(_ faults: ArraySlice<PassingFault>) {
        generator = faultPlan.fork()
        let order: [Int] = hosts.indices.shuffled(using: &generator)
        guard let fault = faults.first else { return settings.endsWithLostHost ? lose(order[0]) : endLongWork() }
        note(61, UInt64(order[0]), text: "passing fault \(fault) at \(order[0]), partner \(order[1])")
        let before: [LongProcess] = longProcesses
        let span: TimeSpan = plant(fault, at: order[0], partner: order[1])
        // No lease can be renewed without a quorum.
        let excused: LongProcess.Kind? = fault == .networkOutage ? .singleton : nil
        expect(before, toOutlast: span + World.aftermath, of: "\(fault) at \(order[0])", except: excused) {
            $0.pass(faults.dropFirst())
        }
    }

    /// Returns how long the fault lasts.
    private func plant(_ fault: PassingFault, at victim: Int, partner: Int) -> TimeSpan {
        let others: [Int] = hosts.indices.filter { $0 != victim }
        let inbound: [Int] = others.map { link($0, victim) }
        let own: [Int] = inbound + others.map { link(victim, $0) }
        let rest: [Int] = others.flatMap { from in others.filter { $0 != from }.map { link(from, $0) } }
        var span: TimeSpan = random(10_000_000..<23_000_000)
        switch fault {
        case .flappingLink, .flappingNetwork:
            span = .zero
            for _ in 0..<5 {
                let outage: TimeSpan = random(2_000_000..<12_000_000)
                limit(fault == .flappingLink ? own : own + rest, to: .cut, from: span, for: outage)
                span = span + outage + random(8_000_000..<10_000_000)
            }
        case .networkOutage:
            span = span + settings.silentNodeGrace
            limit(rest, to: .cut, for: span)
            span = span + random(0..<5_000_000)
            limit(own, to: .cut, for: span)
        case .packetLoss:
            // TCP hides a loss, but stands still for a time that doubles with each lost repetition.
            span = .zero
            for _ in 0..<10 {
                let stall: TimeSpan = .milliseconds(200 << Int64(generator.next() % 6))
                let flow: TimeSpan = random(2_000_000..<5_000_000)
                limit(own, to: LinkLimits(carriesStreams: false, loss: 0.3), from: span, for: stall)
                limit(own, to: LinkLimits(loss: 0.3), from: span + stall, for: flow)
                span = span + stall + flow
            }
        case .closedPort: limit(inbound, to: LinkLimits(takesConnections: false), for: span)
        case .cutLink: limit([link(victim, partner), link(partner, victim)], to: .cut, for: span)
        case .frozenDisk:
            lasting.hungDisks = [victim]
            after(span) { $0.lasting.hungDisks = [] }
        }
        return span
    }

    private func limit(_ links: [Int], to limits: LinkLimits, from start: TimeSpan = .zero, for span: TimeSpan) {
        after(start) { for at in links { $0.lasting.links[at] = limits } }
        after(start + span - .microseconds(1)) { world in
            for at in links { world.lasting.links[at] = nil }
            world.networkChanged()
        }
    }

    // MARK: - A host that stays away

    private func lose(_ victim: Int) {
        note(62, UInt64(victim), text: "host \(victim) stays away")
        let before: [LongProcess] = longProcesses
        isolate(victim)
        changeLeaders()
        expect(before, toOutlast: settings.silentNodeGrace, of: "a lost host, too early", except: .singleton) {
            $0.after(World.aftermath * 2) { try $0.checkMoved(before, from: victim) }
        }
    }

    private func changeLeaders() {
        after(World.electionPause) { world in
            guard world.sides.contains(1) else { return }
            if let leader = world.leader {
                world.feed(
                    leader, .request(RequestID(connection: 0, channel: 0), .admin(["verb": "transfer"]), .operator))
            }
            world.changeLeaders()
        }
    }

    private func checkMoved(_ before: [LongProcess], from victim: Int) throws {
        let elsewhere: [LongProcess] = longProcesses.filter { $0.host != victim }
        for kind in [LongProcess.Kind.shard, .job] where elsewhere.count(where: { $0.kind == kind }) < hosts.count {
            throw Violation("a \(kind) still waits for node \(victim), long after the grace period")
        }
        heal()
        after(World.aftermath) { world in
            let present: [LongProcess] = world.longProcesses
            let lasting: [LongProcess] = before.filter { $0.kind == .tied || $0.host != victim } + elsewhere
            if let ended = lasting.first(where: { !present.contains($0) }) {
                throw Violation("\(ended.key.name) is ended by the loss or the return of node \(victim)")
            }
            world.endLongWork()
        }
    }

    private func endLongWork() {
        beginPeace()
        for leaf in scatter.leaves where !leaf.running.isEmpty { beginWork(at: leaf) }
    }
}
