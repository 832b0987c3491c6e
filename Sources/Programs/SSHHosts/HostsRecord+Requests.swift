// Single requests to a recorded host, for commands that need no survey of all hosts.
import CommandKit
import EventLoop
import Model
import Wire

extension HostsRecord {
    /// Nil if that machine does not have the node. Throws `unavailable` if ssh does not reach it, and `notAllowed` if it
    /// refuses the user.
    func ask<Order: HostRequest>(_ entry: Entry, _ request: Order, loop: EventLoop) async throws(CoterieError) -> Order
        .Answer?
    {
        let link: HostLink = HostLink(entry.host, loop: loop)
        let bootstrap: HostBootstrap = HostBootstrap(
            cluster: cluster, data: data, programs: try ProgramBundle(), creates: false)
        var answer: Order.Answer?
        do throws(CoterieError) {
            if try await HostLink.open([link], bootstrap, record: entry.isLearned ? nil : self)[0].get() {
                let identity: NodeIdentity = try await link.ask(Request.Identify())
                if identity.mark == mark, entry.id == nil || identity.id == entry.id {
                    answer = try await link.ask(request)
                }
            }
        } catch {
            await link.close()
            throw link.wasRefused ? CoterieError(.notAllowed, error.message, hint: error.hint) : error
        }
        await link.close()
        return answer
    }

    /// Asks the full members in turn, until one answers. If none does, an error from a host outranks one from ssh.
    func askAny<Order: HostRequest>(_ request: Order, loop: EventLoop) async throws(CoterieError) -> Order.Answer {
        var failures: [CoterieError] = []
        for entry in entries where !entry.isWorker {
            do { if let answer = try await ask(entry, request, loop: loop) { return answer } } catch {
                failures.append(
                    CoterieError(error.code, "\(entry.host.destination): \(error.message)", hint: error.hint))
            }
        }
        throw failures.first { $0.code != .unavailable } ?? failures.last
            ?? CoterieError(.noCluster, "no host has a node of \(shownName)", hint: "run: \(upCommand)")
    }

    /// Gets a join token through ssh, because the credential of the saved login is not allowed to create one.
    package func joinToken(lifetime: TimeSpan, loop: EventLoop) async throws(CoterieError) -> JSONValue {
        try await askAny(Request.JoinToken(seconds: Int64(lifetime.seconds.rounded(.up))), loop: loop).json
    }
}
