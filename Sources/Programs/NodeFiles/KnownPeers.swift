// Stores the addresses of a node's peers in `DIR/peers`, so that restarted nodes find each other even if their seed
// addresses no longer answer:
//
//     OWN-ID LINEAGE
//     PEER-ID HOST:PORT      one line for each peer, voters first
//     moved HOST:PORT        one line for each seed address that belonged to a peer whose address has changed
//
// The first line ties the file to one node and one lineage (Raft history). Recovery and restore start a new lineage,
// and the node must then not contact its former cluster by itself, because nodes stop when they meet a later lineage. A
// node that was reset has no lineage.
import EventLoop
import Model
import NodeCore
import Transport

package final class KnownPeers {
    private static let limit = 16
    private static let retryInterval = TimeSpan.seconds(30)

    package let path: String
    private let loop: EventLoop
    private let id: NodeID
    private var addresses: [NodeID: SocketAddress] = [:]
    private var seeds: [SocketAddress] = []
    private var movedSeeds: [SocketAddress] = []
    private var written = ""
    private var writeAfter = MonotonicTime.zero
    package var onFailure: ((String) -> Void)?

    package init(loop: EventLoop, directory: String, id: NodeID) {
        self.loop = loop
        self.id = id
        path = directory + "/peers"
    }

    private func header(_ lineage: Lineage) -> String { "\(id) \(hexadecimal(lineage.rawValue))" }

    /// The file is only a hint, so lines that cannot be read are skipped.
    package static func read(_ path: String) -> (
        text: String, header: String, peers: [(id: NodeID, address: SocketAddress)]
    ) {
        let text = String(decoding: (try? readFile(path, limit: 16_384)) ?? [], as: UTF8.self)
        let lines = text.split(separator: "\n")
        let peers: [(id: NodeID, address: SocketAddress)] = lines.dropFirst().compactMap { line in
            let words = line.split(separator: " ")
            guard words.count == 2, let peer = NodeID(text: String(words[0])),
                let address = SocketAddress(text: words[1])
            else { return nil }
            return (peer, address)
        }
        return (text, String(lines.first ?? ""), peers)
    }

    private func movedSeeds(in text: String) -> [SocketAddress] {
        text.split(separator: "\n").filter { $0.hasPrefix("moved ") }.compactMap {
            SocketAddress(text: $0.dropFirst(6))
        }
    }

    /// Returns the stored peer addresses. `seeds` are the seed addresses in the node's configuration.
    package func load(lineage: Lineage, seeds: [SocketAddress] = []) -> [SocketAddress] {
        self.seeds = seeds
        let file = KnownPeers.read(path)
        movedSeeds = movedSeeds(in: file.text)
        guard file.header == header(lineage) else { return [] }
        written = file.text
        for peer in file.peers { addresses[peer.id] = peer.address }
        return file.peers.map(\.address)
    }

    /// Whether the options or the file suggest that the cluster has other nodes.
    package func mayExist(_ options: AgentOptions, own: SocketAddress) -> Bool {
        options.expect ?? 1 > 1 || options.join.contains { $0 != own } || !options.joinNames.isEmpty
            || !KnownPeers.read(path).peers.isEmpty
    }

    /// The peer addresses from before `coterie reset`, for a node that has not joined since. Empty if the node may now
    /// be meant for another cluster: its options bootstrap a cluster, or name a seed address that was not a peer's.
    package func beforeReset(_ options: AgentOptions, own: SocketAddress) -> [SocketAddress] {
        let file = KnownPeers.read(path)
        let former: [SocketAddress] = file.peers.map(\.address)
        let known: [SocketAddress] = [own] + former + movedSeeds(in: file.text)
        guard !file.header.hasPrefix("\(id) "), options.expect != 1, options.joinNames.isEmpty,
            options.join.allSatisfy(known.contains)
        else { return [] }
        return former
    }

    /// Stores the addresses of these members if they have changed. A member that gossip has not met since the start
    /// keeps its stored address.
    package func follow(_ members: [NodeID], lineage: Lineage, address: (NodeID) -> SocketAddress?) {
        guard !members.isEmpty, loop.now >= writeAfter else { return }
        let peers = members.filter { $0 != id }.prefix(KnownPeers.limit)
        var current: [NodeID: SocketAddress] = [:]
        var text = header(lineage) + "\n"
        for peer in peers {
            guard let known = address(peer) ?? addresses[peer] else { continue }
            current[peer] = known
            text += "\(peer) \(known)\n"
        }
        movedSeeds = seeds.filter {
            (movedSeeds.contains($0) || addresses.values.contains($0)) && !current.values.contains($0)
        }
        for seed in movedSeeds { text += "moved \(seed)\n" }
        guard text != written, !current.isEmpty || !written.isEmpty else { return }
        addresses = current
        writeAfter = .distantFuture
        loop.blocking { [path, text] () -> CoterieError? in
            do throws(CoterieError) {
                try writeFileDurably(path, Array(text.utf8), mode: 0o600)
                return nil
            } catch { return error }
        } then: { [weak self, text] error in
            guard let self else { return }
            writeAfter = loop.now + (error == nil ? .zero : KnownPeers.retryInterval)
            if let error { onFailure?("the addresses of the peers are not stored: \(error)") } else { written = text }
        }
    }
}
