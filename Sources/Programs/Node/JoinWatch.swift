// Queries the seed addresses over TCP while this node has not joined a cluster, so that the core can explain why it has
// not (see `JoinDiagnosis`).
import Client
import EventLoop
import Model
import NodeCore
import Security
import Wire

final class JoinWatch {
    /// How long to wait before the first query. A successful join normally finishes within this time.
    private static let silence = TimeSpan.milliseconds(1_000)
    /// The timeout of a query. It exceeds that of a connection attempt, so that the error says why the connection
    /// failed.
    private static let timeout = TimeSpan.milliseconds(2_500)
    private static let seedLimit = 16

    private struct Probe {
        var client: ClusterClient?
        var answer: SeedAnswer?
        var attempts = 0
        var next = MonotonicTime.zero
    }

    private let loop: EventLoop
    private var seeds: [(address: SocketAddress, origin: String)] = []
    private var probes: [SocketAddress: Probe] = [:]
    /// Since when the node has been joining; nil while it is not.
    private var since: MonotonicTime?
    private var logged: String?
    /// The seed host names that have not been resolved to an address yet.
    var unresolved: [String] = []
    /// Called when a seed address has answered over TCP, so that gossip tries it again at once.
    var onReached: ((SocketAddress) -> Void)?

    /// Whether this host's interfaces no longer have the advertised address. Nil until an interface has had that
    /// address, so it stays nil behind NAT.
    private var isAddressLost: Bool?

    init(loop: EventLoop) { self.loop = loop }

    /// Returns true if the host has just lost the address, false if it has just got the address back, and nil if
    /// nothing has changed.
    func addressChange(_ address: SocketAddress) -> Bool? {
        guard !address.isLoopback, let hosts = SocketAddress.Host.askInterfaces() else { return nil }
        let wasLost = isAddressLost
        let isLost = !hosts.contains(address.host)
        guard wasLost != nil || !isLost else { return nil }
        isAddressLost = isLost
        return wasLost == !isLost ? isLost : nil
    }

    /// `origin` says where the addresses come from, for error messages.
    func add(_ addresses: [SocketAddress], origin: String) {
        for address in addresses where seeds.count < JoinWatch.seedLimit {
            if !seeds.contains(where: { $0.address == address }) { seeds.append((address, origin)) }
        }
    }

    /// Queries the seed addresses that are due. Returns their latest answers, or nil if it is too early for a
    /// diagnosis.
    func answers(key: ClusterKey) -> [SeedAnswer]? {
        let began = since ?? loop.now
        since = began
        guard loop.now - began >= JoinWatch.silence else { return nil }
        for seed in seeds { ask(seed.address, origin: seed.origin, key: key) }
        let known = seeds.compactMap { probes[$0.address]?.answer }
        guard known.count == seeds.count else { return nil }
        return known
            + unresolved.map {
                SeedAnswer(seed: $0, status: .failure(CoterieError(.notFound, "the name has no address")))
            }
    }

    private func ask(_ address: SocketAddress, origin: String, key: ClusterKey) {
        var probe = probes[address] ?? Probe()
        guard probe.client == nil, loop.now >= probe.next else { return }
        let client = ClusterClient(
            loop: loop, endpoints: [address], key: key, origin: origin, timeout: JoinWatch.timeout)
        probe.client = client
        probes[address] = probe
        client.query(.status) { [weak self] status in self?.answered(address, status) }
    }

    private func answered(_ address: SocketAddress, _ status: Result<JSONValue, CoterieError>) {
        guard var probe = probes[address], let client = probe.client else { return }
        probe.client = nil
        probe.attempts += 1
        probe.next = loop.now + (probe.attempts < 10 ? .milliseconds(700) : .seconds(3))
        let isReached = (try? status.get()) != nil
        probe.answer = SeedAnswer(
            seed: address.description, status: status, successes: isReached ? (probe.answer?.successes ?? 0) + 1 : 0)
        probes[address] = probe
        client.close()
        if isReached { onReached?(address) }
    }

    /// Whether this reason for not joining differs from the one logged last. Remembers it as logged.
    func isNews(_ blocker: CoterieError) -> Bool {
        defer { logged = blocker.message }
        return logged != blocker.message
    }

    /// Ends all queries. Returns false if the node was not joining.
    @discardableResult func stop() -> Bool {
        guard since != nil else { return false }
        let clients = probes.values.compactMap(\.client)
        probes = [:]
        since = nil
        logged = nil
        for client in clients { client.close() }
        return true
    }
}

extension Agent {
    /// Looks for the cluster at the given seed addresses, and at the peers of the previous run.
    func beginJoining() {
        joinWatch.unresolved = options.joinNames
        joinWatch.onReached = { [weak self] in self?.input(.join([$0])) }
        let isOnHosts: Bool = directoryEntries(directory.path).contains(ReplicatedHostList.fileName)
        joinWatch.add(options.join.filter { $0 != ready.address }, origin: isOnHosts ? "up --hosts" : "--join")
        let remembered = (knownPeers.load(lineage: core.lineage, seeds: options.join) + formerPeers).filter {
            $0 != ready.address
        }
        joinWatch.add(remembered, origin: knownPeers.path)
        if !options.join.isEmpty || !remembered.isEmpty { input(.join(options.join + remembered)) }
        watchJoining()
    }

    /// Logs why this node has not joined, once for each reason.
    func watchJoining() {
        if let isLost = joinWatch.addressChange(ready.address) {
            input(.addressLost(isLost))
            if isLost, let blocker = core.joinBlocker, joinWatch.isNews(blocker) {
                log(.warning, "cannot join: \(blocker)")
            }
            onSummary?(summary)
        }
        guard core.isJoining else {
            if joinWatch.stop() { input(.seedAnswers(nil)) }
            return
        }
        guard let answers = joinWatch.answers(key: keys.keyring.newest) else { return }
        input(.seedAnswers(answers))
        guard let blocker = core.joinBlocker, joinWatch.isNews(blocker) else { return }
        log(blocker.code == .notAllowed ? .error : .warning, "cannot join: \(blocker)")
        onSummary?(summary)
    }
}
