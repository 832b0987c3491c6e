// The reason that a node gives for not having joined.
import Model
import Testing
import Wire

@testable import NodeCore

@Suite struct JoinDiagnosisTests {
    private static let seed = "10.0.0.1:7630"
    private let member = JoinDiagnosis.Peer(name: "h1", isMember: true, expect: 0)
    private let nobody = SeedAnswer(seed: seed, status: .failure(CoterieError(.noCluster, "nobody answers")))

    private func answer(
        cluster: String = "c", address: String = seed, leader: JSONValue = ["name": "h1"], times: Int = 2
    )
        -> SeedAnswer
    {
        let status: JSONValue = [
            "cluster": ["name": .string(cluster)], "node": ["address": .string(address)], "leader": leader,
            "quorum": ["voters": 3],
        ]
        return SeedAnswer(seed: JoinDiagnosisTests.seed, status: .success(status), successes: times)
    }

    private func reason(_ answers: [SeedAnswer], _ edit: (inout JoinDiagnosis) -> Void = { _ in }) -> String? {
        var diagnosis = JoinDiagnosis(
            cluster: "c", address: SocketAddress(host: .v4(0x0A00_0002), port: 7_630), expect: 0, isMember: false,
            answers: answers)
        edit(&diagnosis)
        return diagnosis.blocker?.message
    }

    @Test func theMostSpecificAnswerOfAnySeedCounts() {
        let refusal = SeedAnswer(seed: "10.0.0.3:7630", status: .failure(CoterieError(.notAllowed, "wrong key")))
        #expect(reason([nobody]) == "nobody answers")
        #expect(reason([nobody, refusal]) == "10.0.0.3:7630 refuses this node: wrong key")
        #expect(reason([nobody, answer(cluster: "d")]) == "10.0.0.1:7630 belongs to the cluster d, and this node to c")
        #expect(reason([nobody, answer()]) == "10.0.0.1:7630 answers over TCP, but not over UDP")
        #expect(reason([nobody, answer(times: 1)]) == nil, "gossip has not had its chance yet")
    }

    @Test func loopbackIsBlamedOnTheSideThatAdvertisesIt() {
        #expect(
            reason([answer()]) { ($0.address, $0.peers) = (.loopback(port: 1), [member]) }
                == "this node advertises 127.0.0.1:1, which 10.0.0.1:7630 cannot reach")
        #expect(
            reason([answer(address: "127.0.1.1:7630")])
                == "10.0.0.1:7630 advertises 127.0.1.1:7630, which this node cannot reach")
    }

    @Test func aNodeThatGossipsWaitsForALeader() {
        #expect(reason([answer()]) { $0.peers = [member] }?.hasPrefix("the leader h1 has not reached") == true)
        #expect(reason([answer(leader: .null)]) { $0.peers = [member] }?.contains("has no leader") == true)
        #expect(reason([nobody]) { $0.peers = [member] } == "nobody answers")
    }

    @Test func foundersSayWhoIsMissing() {
        let founder = JoinDiagnosis.Peer(name: "h1", isMember: false, expect: 3)
        let other = JoinDiagnosis.Peer(name: "h3", isMember: false, expect: 5)
        #expect(reason([]) { $0.expect = 3 } == "waiting for founders: 1 of 3 are present")
        #expect(
            reason([nobody]) { ($0.expect, $0.peers) = (3, [founder, other]) }
                == "waiting for founders: 2 of 3 are present, and h3 expects 5")
        #expect(reason([]) { $0.peers = [founder] } == "none of the nodes found belongs to a cluster yet")
    }

    @Test func aMemberComplainsOnlyWhileItIsAloneWithoutALeader() {
        #expect(reason([nobody]) { $0.isMember = true } == "nobody answers")
        #expect(reason([nobody]) { ($0.isMember, $0.hasLeader) = (true, true) } == nil)
        #expect(reason([nobody]) { ($0.isMember, $0.peers) = (true, [member]) } == nil)
    }
}
