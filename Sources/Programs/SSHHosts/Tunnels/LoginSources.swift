// Finds out which hosts share an address at a server, as behind one router. Only that server sees it, so it tells each
// host in their session, and the host remembers it for the time without sessions. Pure.
import Model

/// The server's side: where the other hosts' logins have come from.
struct LoginSources {
    /// By ``TunnelHost/id``.
    private var latest: [String: (address: String, time: MonotonicTime)] = [:]
    private var bursting: Set<String> = []

    mutating func record(_ id: String, from address: String, now: MonotonicTime) {
        // A local proxy before sshd hides the addresses, so each host counts as having its own.
        let source: String = ["", "127.0.0.1", "::1"].contains(address) ? id : address
        latest[id] = (source, now)
        let recent: Int = latest.values.count { $0.address == source && now - $0.time < LoginLimit.disproof.time }
        if recent >= LoginLimit.disproof.logins { bursting.insert(source) }
    }

    mutating func forget(_ id: String) { latest[id] = nil }

    /// Nil for a host that has not logged in here.
    func news(for id: String) -> Neighbours.News? {
        guard let own = latest[id]?.address else { return nil }
        let ids: [String] = latest.keys.sorted()
        return Neighbours.News(
            near: ids.filter { latest[$0]?.address == own }, apart: ids.filter { latest[$0]?.address != own },
            admitsBursts: bursting.contains(own))
    }
}

/// What a host remembers of its logins to one server.
struct Neighbours: HostMessage, Equatable, Sendable {
    struct News: HostMessage, Equatable {
        /// The hosts with the receiver's address, including the receiver, and those with another.
        var near: [String] = []
        var apart: [String] = []
        var admitsBursts: Bool = false

        mutating func fields(_ field: inout MessageFields) {
            field("near", &near)
            field("apart", &apart)
            field("bursts", &admitsBursts)
        }
    }

    /// Empty until the server has told.
    var ids: [String] = []
    var admitsBursts: Bool = false
    /// The host of the endpoint that has worked last.
    var endpoint: String?

    mutating func fields(_ field: inout MessageFields) {
        field("ids", &ids)
        field("bursts", &admitsBursts)
        field("endpoint", &endpoint)
    }

    /// A server that has just started has not seen all hosts yet, so those that it does not name stay.
    mutating func learn(_ news: News) {
        ids = Set(ids).subtracting(news.apart).union(news.near).sorted()
        admitsBursts = admitsBursts || news.admitsBursts
    }

    /// `listed` are all hosts but the server. Until the server has told, any of them may have this host's address, unless
    /// no router lies between this host and the server.
    func share(of own: String, among listed: [String], isOnSameNetwork: Bool) -> LoginLimit.Share {
        let others: [String] = listed.filter { $0 != own && (ids.isEmpty ? !isOnSameNetwork : ids.contains($0)) }
        return LoginLimit.Share(index: others.count { $0 < own }, count: others.count + 1, admitsBursts: admitsBursts)
    }
}
