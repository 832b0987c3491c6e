// The steps of `up` for `--through-ssh`: gives each host its key, opens the tunnels, and names the pairs of hosts that have
// no way to each other. Confined to the event loop.
import CommandKit
import EventLoop
import Model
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
        await group.sound.each(on: loop) { [self] host throws(CoterieError) in
            reports[host.name] = TunnelReport(try await host.link.ask(order))
        }
        // A login that was not confined has withdrawn lines.
        await keys.admit(group)
        // The later host of a pair is the one to fail, so that a single bad host does not take the others with it.
        let ranked: [ClusterHost] = group.filter(\.hasNode) + group.filter { !$0.hasNode }
        for (index, host) in ranked.enumerated() {
            for other in ranked[..<index] where host.failure == nil && other.failure == nil {
                if isOpen(from: host, to: other) || isOpen(from: other, to: host) { continue }
                if await reaches(host, other), await reaches(other, host) { continue }
                let failure: CoterieError = unconnected(host, other)
                // A node that is a member already may be needed for the majority.
                if host.hasNode { writeWarning("\(failure)") } else { host.state.failure = failure }
            }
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
            reports[from.name]?.faults.first { $0.to == HostsTunnels.nodeName(of: to) }.map {
                "; from \(from.name): \($0.reason)"
            }
        }
        return CoterieError(
            .unavailable,
            "\(one.name) and \(other.name) reach each other neither directly nor through ssh" + reasons.joined(),
            hint: [one, other].allSatisfy { $0.tunnel?.obstacle.isEmpty == false }
                ? "neither host admits the other's login: correct that on one, or open the nodes' TCP port between them"
                : HostsTunnels.sshdHint)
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
