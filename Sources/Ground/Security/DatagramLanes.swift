// The datagrams of one process while its cluster changes from one key to the next. Each key has its own
// ``DatagramChannel``, called a lane here.
//
// A sender does not know which keys a peer has: a node that was offline knows only the old key. So each datagram is
// sent once with each key, until a datagram with the newest key has arrived from that address. In a cluster whose key
// is not being replaced there is one lane, and each datagram is sent once.
import Model

/// Seals and opens the datagrams of one process. Not thread-safe.
public final class DatagramLanes {
    /// Maximum number of addresses that are remembered. At the limit all are forgotten, which only causes some
    /// duplicate datagrams.
    static let addressLimit = 4_096

    private final class Lane {
        let key: String
        var channel: DatagramChannel

        init(_ key: ClusterKey, _ sender: NodeID, _ run: RunID) throws(SecurityError) {
            self.key = key.name
            channel = try DatagramChannel(key: key, sender: sender, run: run)
        }
    }

    private let sender: NodeID
    private let run: RunID
    /// Newest key first.
    private var lanes: [Lane]
    /// Names of all keys that ever had a lane. A second lane with the same key would count from 0 again, and so use a nonce twice.
    private var used: Set<String>
    /// The addresses from which gossip with the newest key has arrived, each with the run id of its sender.
    private var changedOver: [SocketAddress: RunID] = [:]

    /// `run` must be random, and new in each process.
    public init(_ keyring: Keyring, sender: NodeID, run: RunID) throws(SecurityError) {
        self.sender = sender
        self.run = run
        var lanes: [Lane] = []
        for key in keyring.keys { lanes.append(try Lane(key, sender, run)) }
        self.lanes = lanes
        used = Set(lanes.map(\.key))
    }

    /// Switches to the keys of this keyring, and keeps the lanes of the keys that remain.
    public func use(_ keyring: Keyring) throws(SecurityError) {
        var next: [Lane] = []
        for key in keyring.keys {
            if let lane = lanes.first(where: { $0.key == key.name }) {
                next.append(lane)
            } else if !used.contains(key.name) {
                next.append(try Lane(key, sender, run))
                used.insert(key.name)
            }
        }
        guard let newest = next.first else { return }
        if newest !== lanes.first { changedOver = [:] }
        lanes = next
    }

    /// The datagrams to send, so that whoever is at the address can open one of them.
    public func seal(_ plain: [UInt8], to address: SocketAddress) throws(SecurityError) -> [[UInt8]] {
        var sealed: [[UInt8]] = []
        for lane in lanes {
            sealed.append(try lane.channel.seal(plain, to: address))
            if changedOver[address] != nil { break }
        }
        return sealed
    }

    /// Decrypts a datagram. Throws if it is not authentic, or was seen before.
    public func open(_ sealed: ArraySlice<UInt8>, from address: SocketAddress) throws(SecurityError)
        -> DatagramChannel.Arrival
    {
        var refusal = SecurityError.forgedDatagram
        for (place, lane) in lanes.enumerated() {
            do throws(SecurityError) {
                let arrival = try lane.channel.open(sealed, from: address)
                // Only accepted gossip shows which key a peer has now. Any other datagram may be a replayed recording.
                if lanes.count > 1, arrival.gossip != nil {
                    note(try DatagramHeader(sealed).origin.run, at: address, hasNewest: place == 0)
                }
                return arrival
            } catch {
                // Try the next lane even after a replay error. That check comes before decryption, and the datagram may
                // belong to another lane, which has its own counters.
                if error != .forgedDatagram { refusal = error }
            }
        }
        throw refusal
    }

    private func note(_ process: RunID, at address: SocketAddress, hasNewest: Bool) {
        if hasNewest {
            if changedOver.count >= DatagramLanes.addressLimit { changedOver = [:] }
            changedOver[address] = process
        } else if changedOver[address] != process {
            // Another process has taken the address, and has only the old key.
            changedOver[address] = nil
        }
    }
}
