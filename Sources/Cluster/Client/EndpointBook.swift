// The addresses at which a client looks for its cluster, and the error message when no node answers.
import Model

/// Addresses of nodes, shared by all connections of a client. The address that worked last is tried first.
final class EndpointBook {
    /// Maximum number of addresses learned from the cluster, in addition to the given ones.
    static let learnedLimit = 64

    private(set) var endpoints: [SocketAddress]
    private var given: Int
    /// The addresses as the user wrote them, from which the first ``given`` endpoints were resolved. Nil unless they
    /// contain host names.
    let names: GivenAddresses?
    /// Where the addresses come from, as text for error messages.
    let origin: String
    /// If set, nodes of clusters with another name are refused.
    var cluster: String?
    /// If set, the client uses only the given addresses, and learns none from the cluster.
    var isFixed: Bool = false
    /// Whether connections take the ``NodeDialer/route`` of the process, if it has one.
    var usesRoute: Bool = true
    private(set) var preferred = 0
    private var lookupError: CoterieError?
    /// Whether any node has ever answered. If so, the cluster exists and may become reachable again.
    private(set) var hasAnswered = false
    /// Whether a host has refused the last round of connection attempts, which shows that the network works.
    var isRefused: Bool = false
    var renewal: KeyRenewal?

    init(_ endpoints: [SocketAddress], names: GivenAddresses? = nil, origin: String) {
        self.names = names?.hasNames == true ? names : nil
        self.endpoints = endpoints
        given = endpoints.count
        self.origin = origin
    }

    /// All addresses, beginning with the preferred one.
    var inOrder: [SocketAddress] { Array(endpoints[preferred...] + endpoints[..<preferred]) }

    func worked(_ address: SocketAddress) {
        hasAnswered = true
        isRefused = false
        renewal?.reset()
        if let index = endpoints.firstIndex(of: address) { preferred = index }
    }

    /// Prefers the next address, because this one stopped working or has no leader.
    func avoid(_ address: SocketAddress) {
        guard let index = endpoints.firstIndex(of: address), index == preferred else { return }
        preferred = (index + 1) % endpoints.count
    }

    /// Adds the addresses of other members, so that the client finds the cluster even if all given nodes are gone.
    func learn(_ addresses: [SocketAddress]) {
        guard !isFixed else { return }
        let current = endpoints.indices.contains(preferred) ? endpoints[preferred] : nil
        var known = Array(endpoints[..<given])
        for address in addresses where !known.contains(address) && known.count < given + EndpointBook.learnedLimit {
            known.append(address)
        }
        if let current, !known.contains(current) { known.append(current) }
        endpoints = known
        preferred = current.flatMap { known.firstIndex(of: $0) } ?? 0
    }

    /// Replaces the given addresses by those that their names stand for now. Returns the new ones, which are tried first.
    func lookedUp(_ result: Result<[SocketAddress], CoterieError>) -> [SocketAddress] {
        guard case .success(let addresses) = result else {
            if case .failure(let error) = result { lookupError = error }
            return []
        }
        lookupError = nil
        let new = addresses.filter { !endpoints.contains($0) }
        guard !new.isEmpty else { return [] }
        endpoints =
            new + addresses.filter { !new.contains($0) } + endpoints[given...].filter { !addresses.contains($0) }
        given = addresses.count
        preferred = 0
        return new
    }

    func noCluster(_ failures: [(address: SocketAddress, error: CoterieError)]) -> CoterieError {
        if endpoints.isEmpty, let lookupError { return CoterieError(.noCluster, lookupError.message) }
        guard !endpoints.isEmpty else {
            return CoterieError(.noCluster, "there is no address to ask", hint: "start one with: coterie up")
                .caused(by: .noNodeAnswers)
        }
        let tried =
            failures.isEmpty ? endpoints.map { "\($0)" } : failures.map { "\($0.address) (\($0.error.message))" }
        return CoterieError(
            .noCluster, "no cluster answers at \(tried.joined(separator: ", ")); the address comes from \(origin)",
            hint: "start one with: coterie up"
        ).caused(by: .noNodeAnswers)
    }

    static func missingKey(_ address: SocketAddress) -> CoterieError {
        CoterieError(
            .notAllowed, "\(address) is reached with the cluster's key or a credential only, and none is given",
            hint: "set COTERIE_KEY_FILE, or pass --key FILE before the name of the command")
    }
}
