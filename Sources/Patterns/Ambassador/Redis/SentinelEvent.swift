// Reads the messages that a Sentinel publishes during a failover. No I/O.
import PatternKit

enum SentinelEvent: Equatable {
    /// The Sentinel that leads the failover promotes this replica in its next turn, about 100 ms later.
    case selected(Endpoint)
    /// The Sentinel names another master from now on.
    case switched

    static let channels: [String] = ["+switch-master", "+selected-slave", "+failover-state-reconf-slaves"]

    /// Nil unless `message` is one of the ``channels``, about the master with this name.
    init?(_ message: RESPValue, masterName: String) {
        guard let items = message.items, items.count == 3, let text = items[2].text else { return nil }
        let words: [String] = text.split(separator: " ").map(String.init)
        switch items[1].text {
        // NAME OLD-IP OLD-PORT NEW-IP NEW-PORT
        case "+switch-master" where words.first == masterName: self = .switched
        // master NAME OLD-IP OLD-PORT
        case "+failover-state-reconf-slaves" where words.dropFirst().first == masterName: self = .switched
        // slave IP:PORT IP PORT @ NAME OLD-IP OLD-PORT
        case "+selected-slave" where words.count == 8 && words[5] == masterName:
            guard let port = UInt16(words[3]), let replica = Endpoint(host: words[2], port: port) else { return nil }
            self = .selected(replica)
        default: return nil
        }
    }
}
