import Model

@testable import Membership

/// A single node that gets hand-made datagrams.
struct Bench {
    var core: Membership
    var now = MonotonicTime.zero
    var effects: [Membership.Effect] = []

    init(options: MembershipOptions = .init(), incarnation: UInt64 = 1 << 20) {
        core = Membership(
            options: options, id: NodeID(high: 100, low: 1), name: "me", address: Bench.address(100),
            cluster: "test",
            incarnation: incarnation, generator: SeededGenerator(seed: 7), now: .zero)
    }

    static func address(_ short: UInt64) -> SocketAddress {
        SocketAddress(host: .v4(0x0A00_0000 + UInt32(short)), port: 7630)
    }

    static func alive(_ short: UInt64, _ incarnation: UInt64 = 1, tags: [String: String] = [:]) -> Record {
        .alive(
            AliveRecord(
                GossipMember(
                    id: NodeID(high: short, low: 1), name: "m\(short)", address: address(short),
                    incarnation: incarnation,
                    tags: tags)))
    }

    mutating func feed(_ input: Membership.Input) {
        core.handle(input, now: now)
        core.checkInvariants()
        effects += core.takeEffects()
    }

    mutating func receive(
        _ body: Datagram.Body = .gossip, from: UInt64, to: UInt64 = 100, _ records: [Record] = [],
        cluster: String = "test",
        digest: UInt64? = nil
    ) {
        let datagram = Datagram(
            cluster: clusterHash(cluster), from: from, to: to, digest: digest ?? core.digest, health: 0, body: body,
            records: records)
        feed(.datagram(Codec.encode(datagram)[...], from: Bench.address(from)))
    }

    /// Lets time pass up to `span`, and fires each timer on time.
    mutating func advance(_ span: TimeSpan) {
        let end = now + span
        while core.nextDeadline <= end {
            now = max(now, core.nextDeadline)
            feed(.timer)
        }
        now = end
    }

    mutating func take() -> [Membership.Effect] {
        defer { effects = [] }
        return effects
    }

    /// The datagrams sent since the last call, decoded, each with the short id of its receiver.
    mutating func sent() throws -> [(to: UInt64, Datagram)] {
        try take().compactMap { effect in
            guard case .datagram(let bytes, let address) = effect, case .v4(let host) = address.host else {
                return nil
            }
            return (UInt64(host & 0xFF_FFFF), try Codec.decode(bytes[...]))
        }
    }

    mutating func kinds() -> [MemberEvent.Kind] {
        take().compactMap { if case .event(let event) = $0 { event.kind } else { nil } }
    }

    func state(_ short: UInt64) -> MemberState? { core.member(NodeID(high: short, low: 1))?.state }
}
