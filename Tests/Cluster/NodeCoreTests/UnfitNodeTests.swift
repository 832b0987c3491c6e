// Nodes that gossip but cannot work: what becomes of their pods and clients, and what the other nodes say.
import Model
import Protocol
import Queues
import Scheduling
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

extension Trio {
    /// The kind and the cause of each problem of a node, as `node` lists them.
    func nodeProblems(at node: Int) throws -> [String] {
        let list = try cores[node].problems(for: .operator, wallClock: 0, flows: [], shippers: LogShippers()).get()
        return (list["items"]?.arrayValue ?? []).filter { $0["object"]?["kind"] == "Node" }.map {
            [$0["kind"], $0["object"]?["name"], $0["lastError"]].compactMap { $0?.stringValue }.joined(separator: ": ")
        }
    }
}

@Suite struct UnfitNodeTests {
    /// A cluster in which one follower runs a singleton, a pod that can move, and one that cannot.
    private struct Scene {
        var trio: Trio
        let leader: Int
        let node: Int

        init() throws {
            trio = try Trio()
            leader = try #require(trio.leader)
            node = (leader + 1) % 3
            trio.cordon(allBut: node, true)
            for (kind, name) in [("LeaderElection", "single"), ("Deployment", "tied"), ("Deployment", "web")] {
                let template = PodSpec(
                    name: "", containers: [ContainerSpec(name: "app", image: "x")],
                    nodeName: name == "tied" ? "n\(node)" : nil)
                let definition = WorkloadDefinition(
                    id: WorkloadID(kind: kind, name: name), replicas: 1, template: template)
                trio.cores[leader].submit(.scheduling(.workload(.apply(definition))))
            }
            trio.run(.milliseconds(600))
            let status = PodStatus(
                phase: .running, containers: [ContainerStatus(name: "app", state: .running, ready: true)])
            let reports = pods.map { $0.report(by: Trio.id(node), status: status, gone: false) }
            trio.cores[node].handle(.podReports(reports), now: trio.now)
            trio.cordon(allBut: node, false)
            trio.run(.milliseconds(100))
            try #require(pods.count == 3)
        }

        var pods: [PodRecord] { trio.cores[leader].state.scheduling.pods(on: Trio.id(node)) }
    }

    @Test(arguments: [false, true]) func podsLeaveABadDiskUnlessTheyCannot(hangs: Bool) throws {
        var scene = try Scene()
        let (leader, node) = (scene.leader, scene.node)
        scene.trio.cores[node].handle(.localRead(1), now: scene.trio.now)
        scene.trio.settle()
        if hangs {
            scene.trio.hungDisks = [node]
        } else {
            scene.trio.cores[node].handle(.storageFailed("EIO"), now: scene.trio.now)
        }
        _ = scene.trio.put(1, at: leader)
        scene.trio.run(.seconds(30))
        #expect(scene.pods.map(\.name) == ["single-0", "tied-0"], "the singleton's lease has not ended")
        scene.trio.run(.seconds(3))
        #expect(scene.pods.map(\.name) == ["tied-0"] && scene.pods.first?.isReady == true)

        let cause = hangs ? "the disk hangs" : "the disk has failed"
        let third = 3 - leader - node
        #expect(try scene.trio.nodeProblems(at: third) == ["nodeUnhealthy: n\(node): \(cause)"])
        #expect(try scene.trio.cores[third].document(.status).get()["toleratedFailures"] == 0)
        #expect(try scene.trio.cores[third].document(.pod("tied-0")).get()["status"]?["reason"] == "NodeNotReporting")
        let put = scene.trio.put(2, at: node)
        scene.trio.settle()
        #expect(scene.trio.failure(put)?.code == .noLeader && scene.trio.failure(put)?.message.hasSuffix(cause) == true)
    }

    /// Neither a firewall that refuses connections nor a jump of the leader's clock ends the pod on its node.
    @Test(arguments: [false, true]) func aSingletonKeepsItsWholeLease(clockJumps: Bool) throws {
        var scene = try Scene()
        let (leader, node) = (scene.leader, scene.node)
        scene.trio.cores[node].handle(.localRead(1), now: scene.trio.now)
        scene.trio.settle()
        scene.trio.down = [node]
        scene.trio.run(.seconds(15))
        if clockJumps {
            scene.trio.clockJumps[leader] = .seconds(10)
        } else {
            scene.trio.cores[leader].handle(.peerLost(Trio.id(node), crashed: true), now: scene.trio.now)
        }
        scene.trio.run(PodRecord.leaseLength - .seconds(15))
        try #require(scene.trio.leader == leader)
        #expect(scene.pods.contains { $0.name == "single-0" })
        scene.trio.run(.seconds(3))
        #expect(!scene.pods.contains { $0.name == "single-0" })
    }

    @Test func theNodeThatReachesBothEndsLeadsAndTheLostEndReturns() throws {
        var scene = try Scene()
        let ends = [scene.leader, scene.node].sorted()
        let third = 3 - ends[0] - ends[1]
        scene.trio.lacksStreams = { [$0, $1].sorted() == ends }
        scene.trio.run(.seconds(25))
        #expect(scene.trio.leader == third)
        let problems = try scene.trio.nodeProblems(at: third)
        #expect(problems == ["nodeUnreachable: n\(scene.node): connections fail between n\(ends[0]) and n\(ends[1])"])
        #expect(scene.pods.filter { !$0.deleting }.map(\.name) == ["single-0", "tied-0"])
        scene.trio.run(.seconds(50))
        #expect(scene.pods.filter { !$0.deleting }.map(\.name) == ["tied-0"])
        #expect(scene.trio.evictions[third].map { $0["name"] } == ["web-0", "single-0"])
        scene.trio.lacksStreams = { _, _ in false }
        scene.trio.run(.seconds(6))
        #expect(try scene.trio.nodeProblems(at: third) == [] && scene.trio.leader == third)
    }

    @Test func aNodeThatRelapsesKeepsItsPodsAndItsVoteWhileItRecovers() throws {
        var scene = try Scene()
        let (leader, node) = (scene.leader, scene.node)
        func conditions() throws -> Set<String?> {
            Set(
                try scene.trio.cores.map {
                    try $0.document(.members).get()["members"]?.arrayValue?[node]["condition"]?.stringValue
                })
        }
        for (number, afterwards) in [(UInt32(1), "healthy"), (2, "recovering")] {
            scene.trio.loses = { _, to, kind in to == node && kind == .raft }
            _ = scene.trio.put(number, at: leader)
            scene.trio.run(.seconds(9))
            #expect(try conditions() == ["unhealthy"])
            scene.trio.loses = { _, _, _ in false }
            scene.trio.run(.seconds(5))
            #expect(try conditions() == [afterwards])
        }
        #expect(try scene.trio.cores[leader].document(.status).get()["toleratedFailures"] == 1)
        #expect(scene.trio.cores[leader].scatterNodes.count { $0.isUsable } == 2)
        scene.trio.run(.seconds(15))
        #expect(try conditions() == ["healthy"] && scene.pods.count == 3)
    }

    @Test func aPodThatFitsNowhereElseWaitsForASilentNodeAndSaysSo() throws {
        var scene = try Scene()
        scene.trio.down = [scene.node]
        scene.trio.run(.seconds(10))
        #expect(scene.pods.map(\.name) == ["single-0", "tied-0"] && !scene.pods.contains { $0.isReady })
        scene.trio.run(.seconds(60))
        #expect(scene.pods.map(\.name) == ["tied-0"])
        let status = try scene.trio.cores[scene.leader].document(.pod("tied-0")).get()["status"]
        #expect(status?["message"]?.stringValue?.hasSuffix("no other node can take the pod") == true)
    }

    @Test func aLeaderWithoutStreamsIsReplaced() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        trio.lacksStreams = { $0 == leader || $1 == leader }
        let put = trio.put(1, at: (leader + 1) % 3)
        trio.run(.seconds(14))
        #expect(trio.isDone(put) && trio.leader != leader)
    }

    @Test func aLostQuorumMovesNoPodAndItsCauseIsNamed() throws {
        var scene = try Scene()
        let before = scene.pods
        scene.trio.lacksStreams = { _, _ in true }
        _ = scene.trio.put(1, at: scene.leader)
        scene.trio.run(.seconds(25))
        #expect(try scene.trio.nodeProblems(at: scene.node).count == 2)
        scene.trio.lacksStreams = { _, _ in false }
        scene.trio.run(.seconds(15))
        #expect(scene.trio.leader != nil && scene.pods == before)
    }

    @Test func everyNodeNamesAFence() throws {
        var trio = try Trio()
        trio.down = [2]
        trio.cores[0].handle(.peerFenced(Trio.id(2)), now: trio.now)
        trio.run(.seconds(20))
        #expect(try trio.nodeProblems(at: 1).first?.hasPrefix("nodeDown: n2: it is fenced") == true)
    }
}
