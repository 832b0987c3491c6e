// The steps of `up` for `--through-ssh`: gives each host its key, opens the tunnels, and names the pairs of hosts that have
// no way to each other. Confined to the event loop.
import CommandKit
import EventLoop
import Model
import NodeCore
import NodeFiles

final class HostsTunnels {
    static let portHint: String = "open that port between the hosts, for TCP and UDP, or add --through-ssh"
    static let sshdHint: String = "one of the two must reach the other's sshd, which must read ~/.ssh/authorized_keys"

    private let keys: HostsTunnelKeys
    private let loop: EventLoop
    private var reports: [String: TunnelReport] = [:]

    /// `name` is the user's name for the cluster.
    init(name: String, mark: String, isFounding: Bool, loop: EventLoop) {
        keys = HostsTunnelKeys(Request.ExamineTunnels(name: name, mark: mark, isFounding: isFounding), loop: loop)
        self.loop = loop
    }

    static func nodeName(of host: ClusterHost) -> String {
        host.hasNode ? host.identity?.name ?? "" : host.entry?.node ?? host.host.nodeName
    }

    /// A new host that has no way to another one gets that as its failure.
    func open(between group: [ClusterHost]) async throws(CoterieError) {
        let new: [ClusterHost] = group.filter { $0.tunnel == nil }
        guard !new.isEmpty else { return }
        await keys.examine(new)
        if let outdated = new.compactMap(\.failure).first(where: { $0.code == .conflict }) { throw outdated }
        await keys.admit(group)
        let order = Request.OpenTunnels(
            hosts: group.sound.compactMap { host in
                host.tunnel.map {
                    TunnelListing(
                        host: $0, name: HostsTunnels.nodeName(of: host), node: host.id,
                        directory: host.identity?.directory ?? "")
                }
            })
        await logIn(from: group.sound, order)
        await outlastRateLimits(in: group, order)
        // A login that was not confined has withdrawn lines.
        await keys.admit(group)
        // The later host of a pair is the one to fail, so that a single bad host does not take the others with it.
        let ranked: [ClusterHost] = group.filter(\.hasNode) + group.filter { !$0.hasNode }
        for (index, host) in ranked.enumerated() {
            for other in ranked[..<index] where host.failure == nil && other.failure == nil {
                if await areConnected(host, other) { continue }
                let failure: CoterieError = unconnected(host, other)
                // A node that is a member already may be needed for the majority.
                if host.hasNode { writeWarning("\(failure)") } else { host.state.failure = failure }
            }
        }
    }

    private func logIn(from hosts: [ClusterHost], _ order: Request.OpenTunnels) async {
        await hosts.each(on: loop) { [self] host throws(CoterieError) in
            reports[host.name] = TunnelReport(try await host.link.ask(order))
        }
    }

    /// Gives each host that may have met a rate limit one more try, after a silence, and a few at a time for each server.
    private func outlastRateLimits(in group: [ClusterHost], _ order: Request.OpenTunnels) async {
        var untried: [ClusterHost] = group
        while true {
            var logins: [String: Int] = [:]
            var batch: [ClusterHost] = []
            var reason: String?
            for host in untried.sound {
                var servers: [ClusterHost] = []
                for other in group.sound where reports[host.name]?.limited.contains(other.tunnel?.id ?? "") == true {
                    if await !areConnected(host, other) { servers.append(other) }
                }
                guard let first = servers.first,
                    servers.allSatisfy({ logins[$0.name] ?? 0 < LoginLimit.loginsPerCycle })
                else { continue }
                for server in servers { logins[server.name, default: 0] += 1 }
                batch.append(host)
                reason = reason ?? fault(from: host, to: first).map { "from \(host.name): \($0.reason)" }
            }
            guard !batch.isEmpty else { return }
            writeError(
                "coterie: waiting \(LoginLimit.quietTime) for a possible rate limit on ssh to pass, before another login "
                    + "from \(batch.names); \(reason ?? "")")
            await loop.sleep(LoginLimit.quietTime)
            await logIn(from: batch, order)
            untried.removeAll { host in batch.contains { $0 === host } }
        }
    }

    /// Takes the tunnels out of the list for `--unset through-ssh`. Returns an error instead if a node needs them.
    static func giveUp(in survey: HostsSurvey) async -> CoterieError? {
        let sound: [ClusterHost] = survey.hosts.sound
        let order = Request.NeedTunnels(addresses: sound.compactMap(\.address))
        for host in sound {
            guard let place = ((try? await host.link.ask(order).silent) ?? order.addresses).first else { continue }
            return CoterieError(
                .conflict, "--through-ssh stays, because \(host.name) cannot reach \(place) without it",
                hint: "first open that port between the hosts, for TCP and UDP")
        }
        let listed: [HostList.Entry] = survey.list.entries.filter { !$0.isRemoved && $0.tunnel != nil }
        if let absent = listed.first(where: { entry in !sound.contains { $0.id == entry.id } }) {
            return CoterieError(
                .conflict, "--through-ssh stays, because \(absent.host.destination) was not reached, and may need it",
                hint:
                    "run this command again when it answers, or first: \(survey.record.command("remove " + shellQuoted(absent.node)))"
            )
        }
        for host in sound { host.tunnel = nil }
        for var entry in listed {
            entry.tunnel = nil
            survey.cluster.list.update(entry)
        }
        return nil
    }

    func unconnected(_ one: ClusterHost, _ other: ClusterHost) -> CoterieError {
        let reasons: [String] = [(one, other), (other, one)].compactMap { from, to in
            fault(from: from, to: to).map { "; from \(from.name): \($0.reason)" }
        }
        return CoterieError(
            .unavailable,
            "\(one.name) and \(other.name) reach each other neither directly nor through ssh" + reasons.joined(),
            hint: [one, other].allSatisfy { $0.tunnel?.obstacle.isEmpty == false }
                ? "neither host admits the other's login: correct that on one, or open the nodes' TCP port between them"
                : HostsTunnels.sshdHint)
    }

    private func fault(from host: ClusterHost, to other: ClusterHost) -> TunnelFault? {
        reports[host.name]?.faults.first { $0.to == HostsTunnels.nodeName(of: other) }
    }

    private func areConnected(_ host: ClusterHost, _ other: ClusterHost) async -> Bool {
        if isOpen(from: host, to: other) || isOpen(from: other, to: host) { return true }
        return await reaches(host, other) ? await reaches(other, host) : false
    }

    private func isOpen(from host: ClusterHost, to other: ClusterHost) -> Bool {
        reports[host.name]?.open.contains(other.tunnel?.id ?? "") == true
    }

    /// Whether the port of the other host's node is open to this host.
    private func reaches(_ host: ClusterHost, _ other: ClusterHost) async -> Bool {
        let isRunning: Bool = other.wasRunning || other.node != nil
        let listening: [String]? =
            isRunning ? other.address.map { [$0] } : try? await other.link.ask(Request.Listen(always: true)).addresses
        guard let listening, let silent = try? await host.link.ask(Request.Probe(addresses: listening)).silent else {
            return false
        }
        return silent.count < listening.count
    }
}
