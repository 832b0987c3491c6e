// Counts one forwarded connection in its flow. It is delivered once the service has accepted it; its bytes are not counted.
import PatternKit
import Protocol

struct ConnectionTally {
    private let counter: FlowCounter?
    private var isWaiting: Bool = true
    private var hasFailedAttempt: Bool = false

    init(_ counter: FlowCounter?) {
        self.counter = counter
        counter?.account.waiting += 1
    }

    mutating func connected() {
        guard isWaiting else { return }
        stopWaiting()
        counter?.account.delivered += 1
    }

    mutating func attemptFailed(_ error: String) {
        hasFailedAttempt = true
        counter?.account.lastError = error
    }

    /// A client that leaves before any attempt has failed has dropped the connection on purpose.
    mutating func closed() {
        guard isWaiting else { return }
        stopWaiting()
        if hasFailedAttempt { counter?.account.failed += 1 } else { counter?.account.filtered += 1 }
    }

    private mutating func stopWaiting() {
        isWaiting = false
        counter?.account.waiting -= 1
    }
}
