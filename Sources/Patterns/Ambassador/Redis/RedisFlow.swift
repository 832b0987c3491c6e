// Counts the commands of the Redis ambassador's clients.
import Protocol

struct RedisFlow {
    /// The errors with which a server refuses work in general. Others, such as `WRONGTYPE` or `NOSCRIPT`, are answers
    /// that healthy applications get too.
    private static let refusals: [String] = [
        "-NOAUTH ", "-NOPERM ", "-OOM ", "-READONLY ", "-MISCONF ", "-NOREPLICAS ", "-MASTERDOWN ", "-LOADING ",
        "-BUSY ",
    ]

    private(set) var account: FlowAccount = FlowAccount("redis", unit: "commands")

    mutating func answered(_ slot: RedisSlot) {
        guard slot.isError else { return account.delivered += 1 }
        // Client libraries send optional commands when they connect, and ignore their errors.
        let isRefused: Bool =
            (slot.showsData || slot.mayWrite) && RedisFlow.refusals.contains { slot.held.starts(with: $0.utf8) }
        if isRefused || slot.held.starts(with: "-WRONGPASS ".utf8) { failed(slot.held) } else { account.delivered += 1 }
    }

    mutating func failed(_ reply: [UInt8]) {
        account.fail(String(decoding: reply.dropFirst().prefix { $0 != 13 }, as: UTF8.self))
    }

    mutating func denied() { account.filtered += 1 }
}
