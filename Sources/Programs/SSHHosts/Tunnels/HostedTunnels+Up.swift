// What a ``HostSession`` does for `up --through-ssh`.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeFiles
import Wire

extension HostedTunnels {
    /// How long the tunnels may take to lead to a node that has just started.
    private static let routeTimeout: TimeSpan = .seconds(15)
    /// Longer than the pause between a node's probes of a closed UDP port.
    private static let udpTimeout: TimeSpan = .seconds(35)

    /// Gives this host its key, and finds out whether its sshd would confine that.
    func examine(_ order: Request.ExamineTunnels, loop: EventLoop) async throws -> Confinement {
        let isRunning: Bool = try node.setup().isRunning
        guard identity != nil || !isRunning || node.runsThisProgram else {
            throw CoterieError(
                .conflict, "--through-ssh needs a restart, because the nodes run other programs",
                hint: "first run: coterie down \(order.name)")
        }
        if !isRunning { try node.linkProgram() }
        let earlier: Identity = try await makeIdentity(loop: loop)
        let outcome: ConfinementProbe.Outcome = await ConfinementProbe.run(for: earlier.id, of: self, loop: loop)
        let label: String = order.mark + "-" + order.node
        var own: Identity = earlier
        var found: Confinement = Confinement()
        switch outcome {
        case .confined(let hostKeys):
            own.hostKeys = hostKeys
            try await AuthorizedKeys.withOwn(loop: loop) { keys in keys.liftBars { $0 == label } }
        case .unconfined:
            found = Confinement(obstacle: HostedTunnels.unconfinedText, bar: label)
            // `up` repeats this, and reports the lines that remain.
            _ = try? await HostedTunnels.bar(as: label, loop: loop)
        case .unknown(let why):
            // A full disk or a busy sshd must not cut a cluster apart, so an earlier proof stands.
            if !earlier.isProven { found.obstacle = "nothing proves that its sshd confines the cluster's key: \(why)" }
        }
        (own.label, own.isProven) = (label, found.obstacle.isEmpty)
        if own.json != earlier.json { try node.store(own.json, at: identityFile) }
        return found
    }

    /// Bars this host's `authorized_keys`, as far as it can be changed from here.
    static func bar(as label: String, loop: EventLoop) async throws(CoterieError) -> RemainingLines {
        try await AuthorizedKeys.withOwn(loop: loop) { keys throws(CoterieError) in
            var why: String = ""
            do throws(CoterieError) { try keys.bar(as: label) } catch { why = error.message }
            return RemainingLines(ids: try keys.tunnels(), reason: why)
        }
    }

    /// Lets this host's key in, unless there is an `obstacle`.
    func admit(unless obstacle: String, loop: EventLoop) async throws(CoterieError) -> TunnelHost {
        guard let own = identity else { throw CoterieError(.notFound, "its tunnels have vanished") }
        var host: TunnelHost = TunnelHost()
        (host.id, host.key, host.hostKeys) = (own.id, own.privateKey, own.hostKeys)
        do {
            try await authorize(own, unless: obstacle, loop: loop)
            host.endpoints = node.sshEndpoints
        } catch { host.obstacle = error.message }
        return host
    }

    /// Waits until one of these nodes accepts a connection, directly or through a tunnel.
    static func answers(_ addresses: [String], since start: MonotonicTime, loop: EventLoop) async -> Bool {
        while await !RelayRoute.anyAnswers(addresses, loop: loop) {
            guard loop.now < start + routeTimeout else { return false }
            await loop.sleep(.milliseconds(100))
        }
        return true
    }

    static func unreached(_ addresses: [String], loop: EventLoop) async -> [String] {
        let start: MonotonicTime = loop.now
        var silent: [String] = []
        for address in addresses where await !answers([address], since: start, loop: loop) { silent.append(address) }
        return silent
    }

    /// Those of the addresses that are closed to this host for TCP or for UDP.
    static func needed(for addresses: [String], _ agent: ClusterClient, loop: EventLoop) async throws -> [String] {
        var closed: [String] = await HostSession.silent(addresses, loop)
        guard closed.isEmpty else { return closed }
        let deadline: MonotonicTime = loop.now + udpTimeout
        repeat {
            await loop.sleep(.milliseconds(250))
            closed = try await agent.query(.flows(.troubled)).texts("withoutUdp").filter(addresses.contains)
        } while !closed.isEmpty && loop.now < deadline
        return closed
    }

    /// Has the service try all these hosts at once, and returns its report when each has an outcome.
    func open(to hosts: [TunnelListing], loop: EventLoop) async throws(CoterieError) -> TunnelReport {
        let run: String = hexadecimal(UInt64.random(in: 0 ... .max))
        try node.store(["pid": JSONValue(Int(getpid())), "run": .string(run), "hosts": hosts.json], at: trialFile)
        let others: [TunnelListing] = hosts.filter { [own = identity?.id] in $0.host.id != own }
        let deadline: MonotonicTime = loop.now + SSHConnection.longTimeout / 2
        var last: TunnelReport?
        var nextStart: MonotonicTime = loop.now
        while loop.now < deadline {
            if loop.now >= nextStart {
                try startService(loop: loop)
                nextStart = loop.now + .seconds(1)
            }
            await loop.sleep(.milliseconds(50))
            guard let report = TunnelReport(in: node.data), report.trial == run else { continue }
            last = report
            let isSettled: Bool = others.allSatisfy { other in
                (report.open + report.direct).contains(other.host.id) || report.faults.contains { $0.to == other.name }
            }
            if isSettled { break }
        }
        guard let last else {
            throw CoterieError(
                .failed, "its ssh tunnels do not start: \(lastLogLine(node.log))", hint: "see \(node.log) there")
        }
        return last
    }

    /// Leaves the service to the list, and to the node if that runs.
    func endTrial() { unlink(trialFile) }
}
