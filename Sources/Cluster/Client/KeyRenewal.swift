// Renews a client's credential when nodes refuse it, once for all its connections. The key itself stays the same.
// Confined to the event loop.
import EventLoop
import Model

package final class KeyRenewal {
    /// How long after a renewal a refusal may come from a node that lags behind.
    private static let lag: TimeSpan = .seconds(5)

    /// For this long, the outcome of a renewal stands, so that a refusal with another cause does not repeat it.
    private static let pause: TimeSpan = .seconds(60)

    private(set) var isUnderWay: Bool = false
    private let loop: EventLoop
    private let renew: () async -> CoterieError?
    private var last: (at: MonotonicTime, failure: CoterieError?)?

    /// - Parameter renew: returns why it has failed. It must have a deadline of its own.
    package init(loop: EventLoop, renew: @escaping () async -> CoterieError?) {
        self.loop = loop
        self.renew = renew
    }

    /// Returns the error to report for this refusal, or nil if the caller should try to connect again.
    func verdict(on refusal: CoterieError) -> CoterieError? {
        guard !isUnderWay else { return nil }
        if let last, loop.now - last.at < KeyRenewal.pause {
            guard let failure = last.failure else { return loop.now - last.at < KeyRenewal.lag ? nil : refusal }
            return CoterieError(.notAllowed, "\(refusal.message); \(failure.message)", hint: failure.hint)
        }
        isUnderWay = true
        loop.spawn { [self] in
            let failure: CoterieError? = await renew()
            last = (loop.now, failure)
            isUnderWay = false
        }
        return nil
    }

    /// Forgets the last outcome, because a node has accepted the key, or because none answers any more.
    func reset() { last = nil }
}
