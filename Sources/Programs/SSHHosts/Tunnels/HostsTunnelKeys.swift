// The steps of `up` that decide which hosts let the tunnels' keys in. All hosts are examined before any gets its line,
// because in a shared home each sshd reads the lines of all. Confined to the event loop.
import CommandKit
import EventLoop
import Model

final class HostsTunnelKeys {
    private let examination: Request.ExamineTunnels
    private let loop: EventLoop
    /// These are by the host's name.
    private var findings: [String: Confinement] = [:]
    private var offers: [String: TunnelHost] = [:]
    private var told: Set<String> = []

    init(_ examination: Request.ExamineTunnels, loop: EventLoop) {
        self.examination = examination
        self.loop = loop
    }

    func examine(_ group: [ClusterHost]) async {
        await group.each(on: loop) { [self] host throws(CoterieError) in
            var order: Request.ExamineTunnels = examination
            order.node = HostsTunnels.nodeName(of: host)
            findings[host.name] = try await host.link.ask(order)
        }
    }

    /// Gives each host the line that it may have, and sets its ``ClusterHost/tunnel``.
    func admit(_ group: [ClusterHost]) async {
        await offer(group)
        for host in group.sound {
            guard let label = findings[host.name]?.bar else { continue }
            await clearFile(of: host, Request.BarTunnels(label: label), group)
        }
        for host in group.sound {
            guard let obstacle = host.tunnel?.obstacle, !obstacle.isEmpty else { continue }
            warn("\(host.name): the other hosts cannot log in there: \(obstacle)")
        }
    }

    private func offer(_ group: [ClusterHost]) async {
        await group.sound.each(on: loop) { [self] host throws(CoterieError) in
            guard let obstacle = findings[host.name]?.obstacle else { return }
            let offered: TunnelHost = try await host.link.ask(Request.AdmitTunnels(obstacle: obstacle))
            guard offers.updateValue(offered, forKey: host.name) != offered || host.tunnel == nil else { return }
            host.tunnel = await VerifiedHost.completing(offered, of: host.host, earlier: host.entry?.tunnel, loop: loop)
        }
    }

    /// A host may read a file that only others can change, so the owners of the lines that it still sees bar it.
    private func clearFile(of host: ClusterHost, _ order: Request.BarTunnels, _ group: [ClusterHost]) async {
        do throws(CoterieError) {
            let seen: [String] = try await host.link.ask(order).ids
            guard !seen.isEmpty else { return }
            await group.sound.filter { seen.contains($0.tunnel?.id ?? "") }.each(on: loop) {
                owner throws(CoterieError) in try await owner.link.ask(order)
            }
            await offer(group)
            let remaining: RemainingLines = try await host.link.ask(order)
            guard let id = remaining.ids.first else { return }
            throw CoterieError(
                .failed, "a tunnel's key still gets a shell there: \(remaining.reason)",
                hint: HostedTunnels.advice(onLineOf: id) + (remaining.ids.count > 1 ? ", and those like it" : ""))
        } catch { host.state.failure = error }
    }

    private func warn(_ text: String) { if told.insert(text).inserted { writeWarning(text) } }
}
