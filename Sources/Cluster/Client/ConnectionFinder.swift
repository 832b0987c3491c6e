// Tries the addresses of a client, round after round, until a node accepts the connection. An address that is slow to
// answer does not hold up the next one: the attempts then overlap, and the first welcome wins.
import EventLoop
import Model
import Security

/// One search for a reachable node. Calls back once, and never after ``cancel()``.
final class ConnectionFinder {
    /// How long to search if no node answers.
    enum SearchLimit {
        /// Until this time. Ends earlier if no node listens at any address and the client has never reached its
        /// cluster.
        case until(MonotonicTime)
        /// Until the owner cancels.
        case forever
    }

    /// How long a connection attempt runs alone before the next address is tried in parallel.
    static let headStart = TimeSpan.milliseconds(500)

    /// An address that the search skips.
    var excluded: SocketAddress?
    private let loop: EventLoop
    private let book: EndpointBook
    private let key: (any AccessKey)?
    private let searchLimit: SearchLimit
    private let givesUpOnNobody: Bool
    private var backOff: RetryDelays
    private var rest: [SocketAddress] = []
    /// Whether the names were looked up in this round.
    private var hasLookedUp = false
    private var isLookingUp = false
    private var attempts: [SocketAddress: OpeningConnection] = [:]
    private let timer: LoopTimer
    private var done: ((Result<OpenConnection, CoterieError>) -> Void)?
    /// The error of each address in the last complete round.
    private(set) var failures: [(address: SocketAddress, error: CoterieError)] = []
    private var round: [(address: SocketAddress, failure: OpenFailure)] = []

    init(
        loop: EventLoop, book: EndpointBook, key: (any AccessKey)?, searchLimit: SearchLimit, givesUpOnNobody: Bool,
        backOff: RetryDelays,
        done: @escaping (Result<OpenConnection, CoterieError>) -> Void
    ) {
        self.loop = loop
        self.book = book
        self.key = key
        self.searchLimit = searchLimit
        self.givesUpOnNobody = givesUpOnNobody
        self.backOff = backOff
        self.done = done
        timer = LoopTimer(loop: loop)
    }

    /// Starts the search after `delay`.
    func start(after delay: TimeSpan = .zero) {
        // Use the timer even without a delay, so that no call-back runs before this method returns.
        timer.start(after: delay) { [weak self] in self?.beginRound() }
    }

    func cancel() {
        done = nil
        timer.close()
        for attempt in attempts.values { attempt.cancel() }
        attempts = [:]
    }

    private func beginRound() {
        rest = book.inOrder.reversed()
        round = []
        hasLookedUp = false
        next()
    }

    /// Looks up the given names again, because a host that did not answer may have another address now. New addresses
    /// are tried before the remaining ones.
    private func lookUp(_ names: GivenAddresses) {
        hasLookedUp = true
        isLookingUp = true
        loop.blocking {
            Result { () throws(CoterieError) in try names.lookUp() }
        } then: { [weak self] result in
            guard let self, done != nil else { return }
            isLookingUp = false
            let new = book.lookedUp(result)
            rest += new.reversed()
            if !new.isEmpty || attempts.isEmpty { next() }
        }
    }

    private func next() {
        guard done != nil else { return }
        timer.stop()
        rest.removeAll { $0 == excluded || attempts[$0] != nil }
        guard let address = rest.popLast() else {
            if !hasLookedUp, let names = book.names { return lookUp(names) }
            if attempts.isEmpty, !isLookingUp { endRound() }
            return
        }
        let opening = OpeningConnection(loop: loop, address: address, key: key, cluster: book.cluster) {
            [weak self] result in
            guard let self else { return }
            attempts[address] = nil
            switch result {
            case .success(let connection):
                book.worked(address)
                finish(.success(connection))
            case .failure(var failure):
                if failure.isBlocked, book.hasAnswered { failure.isFinal = false }
                round.append((address, failure))
                // Look up the names now instead of at the end of the round: each attempt at a lost host takes seconds,
                // and its name may already resolve to another address.
                if !hasLookedUp, !rest.isEmpty, let names = book.names { lookUp(names) }
                next()
            }
        }
        attempts[address] = opening
        timer.start(after: ConnectionFinder.headStart) { [weak self] in self?.next() }
        opening.start(usesRoute: book.usesRoute)
    }

    private func endRound() {
        failures = round.map { ($0.address, $0.failure.error) }
        book.isRefused =
            round.contains { $0.failure.isFinal }
            || NodeDialer.route?.reachesHosts ?? round.contains { $0.failure.isNobody }
        renewKey()
        var delay = backOff.next()
        if case .until(let deadline) = searchLimit {
            // If every address has either refused this client or has no listener, give up. Report the refusal, because
            // it explains more than the addresses at which no node listens.
            if let final = round.first(where: { $0.failure.isFinal }),
                round.allSatisfy({ $0.failure.isFinal || $0.failure.isNobody })
            {
                return finish(.failure(final.failure.error))
            }
            if (round.isEmpty && book.names == nil)
                || (givesUpOnNobody && !book.hasAnswered && round.allSatisfy({ $0.failure.isNobody }))
                || loop.now >= deadline
            {
                return finish(.failure(book.noCluster(failures)))
            }
            delay = min(delay, max(.milliseconds(1), deadline - loop.now))
        }
        timer.start(after: delay) { [weak self] in self?.beginRound() }
    }

    /// If a node has refused a key that can be renewed, that refusal is final only once the renewal has not helped.
    private func renewKey() {
        guard let renewal = book.renewal else { return }
        if !book.isRefused { renewal.reset() }
        for (index, (_, failure)) in round.enumerated() where failure.error.code == .notAllowed && !failure.isBlocked {
            let verdict: CoterieError? = renewal.verdict(on: failure.error)
            round[index].failure = OpenFailure(error: verdict ?? failure.error, isFinal: verdict != nil)
        }
    }

    private func finish(_ result: Result<OpenConnection, CoterieError>) {
        guard let done else { return }
        cancel()
        done(result)
    }
}

/// The delays between attempts to reach a node: from 50 ms to one second, with jitter from a separate random generator.
struct RetryDelays {
    private var backOff = BackOff(first: .milliseconds(50), longest: .seconds(1))
    private var generator: SeededGenerator

    init(generator: SeededGenerator) { self.generator = generator }

    mutating func reset() { backOff.reset() }
    mutating func next() -> TimeSpan { backOff.next(using: &generator) }
}
