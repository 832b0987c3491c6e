// Tokens as text, and the file of a node's peers.
import EventLoop
import Glibc
import Model
import NodeCore
import Security
import Testing

@testable import Node
@testable import NodeFiles

@Suite struct JoiningTests {
    private func token() throws -> AccessToken {
        AccessToken(
            kind: .join, addresses: ["10.0.0.1:7630", "[fd00::1]:9"].compactMap { SocketAddress(text: $0) }, cluster: 7,
            key: try Keyring(ClusterKey.random()).credential(CredentialID(3)), proof: [1, 2, 3])
    }

    @Test func aTokenSurvivesItsTextAndLineBreaks() throws {
        let token = try token()
        let read = try AccessToken(" \(token.text.prefix(50))\n\(token.text.dropFirst(50))\r\n", kind: .join)
        #expect(read.addresses == token.addresses && read.cluster == 7 && read.proof == [1, 2, 3])
        #expect(read.key.secretText == token.key.secretText)
    }

    @Test func aTokenThatIsCutChangedOrOfTheOtherKindIsRefused() throws {
        let text = Array(try token().text)
        for index in text.indices {
            var changed = text
            changed[index] = text[index] == "A" ? "B" : "A"
            for wrong in [String(text[..<index]), String(changed)] {
                #expect(throws: CoterieError.self) { try AccessToken(wrong, kind: .join) }
            }
        }
        let error = #expect(throws: CoterieError.self) { try AccessToken(String(text), kind: .login) }
        #expect(error?.message == "this is a join token, not a login token")
    }

    @Test func aProofFitsOneCredentialAndOneKey() throws {
        let (key, other) = (try ClusterKey.random(), try ClusterKey.random())
        let proof = hexadecimal(try TokenRequests.proof(of: CredentialID(1), key: key))
        #expect(TokenRequests.isProof(proof, of: CredentialID(1), keys: [other, key]))
        #expect(!TokenRequests.isProof(proof, of: CredentialID(2), keys: [key]))
        #expect(!TokenRequests.isProof(proof, of: CredentialID(1), keys: [other]))
        #expect(!TokenRequests.isProof("", of: CredentialID(1), keys: [key]))
    }

    @Test func peersAreRememberedForOneNodeAndOneHistory() throws {
        try onLoop { loop in
            let scratch = Scratch()
            let ids = (1...3).map { NodeID(high: $0, low: 0) }
            func stored(by id: NodeID = NodeID(high: 1, low: 0), _ lineage: Lineage = .original) -> [UInt16] {
                KnownPeers(loop: loop, directory: scratch.path, id: id).load(lineage: lineage).map(\.port)
            }
            let first = KnownPeers(loop: loop, directory: scratch.path, id: ids[0])
            first.follow(ids, lineage: .original) { .loopback(port: UInt16($0.high)) }
            await until(loop, "the peers are stored") { stored() == [2, 3] }
            #expect(stored(by: ids[1]).isEmpty && stored(Lineage(rawValue: 1 << 60)).isEmpty)

            // After a restart, gossip has met only one of them, at a new address.
            let second = KnownPeers(loop: loop, directory: scratch.path, id: ids[0])
            _ = second.load(lineage: .original)
            second.follow(ids, lineage: .original) { $0 == ids[1] ? .loopback(port: 9) : nil }
            await until(loop, "the other keeps its address") { stored() == [9, 3] }
        }
    }
}
