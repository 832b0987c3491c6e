// Simulates a peer without the cluster key that sends nodes their own datagrams back. Such a datagram passes
// authentication, so the node must recognise it as its own and ignore it. The peer reflects three kinds of datagrams:
// those sent to its own address, which every node has as a seed address; those sent to machines that are off; and some
// that are in transit to other nodes.
import Model
import NodeCore

extension World {
    /// A seed address of all nodes, at which only the reflecting peer listens.
    static let mirror = SocketAddress(host: .v4(0x0A00_00FE), port: 7630)

    /// Sends a datagram back to its sender, as if it came from the address to which it was sent.
    func reflect(_ bytes: [UInt8], to i: Int, from address: SocketAddress) {
        let life = hosts[i].life
        // Half of the reflections arrive before the real answer.
        let longest: UInt64 = traffic.chance(0.5) ? 30 : 2_000
        schedule(
            after: .microseconds(Int64(5 + traffic.next() % longest)),
            .later { [weak self] in try self?.hearsItself(i, life, bytes, from: address) })
    }

    private func hearsItself(_ i: Int, _ life: Int, _ bytes: [UInt8], from address: SocketAddress) throws {
        let host = hosts[i]
        guard host.isUp, host.life == life, host.pausedUntil <= now else { return }
        note(35, UInt64(i), text: "a datagram of \(i) comes back \(World.checksum(bytes))")
        statistics.reflections += 1
        // Fire due timers first, so that their effects are not attributed to the datagram.
        feed(i, .timer)
        let before = host.core?.beliefs()
        feed(i, .datagram(bytes[...], from: address))
        guard host.core?.beliefs() == before else { throw Violation("node \(i) believes or answers its own datagram") }
    }
}
