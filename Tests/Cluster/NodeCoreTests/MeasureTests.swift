// What nodes tell about themselves: figures for /metrics, and where the time of a traced command went.
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

@Suite struct MeasureTests {
    private func statistics(_ trio: inout Trio, _ node: Int) -> JSONValue {
        .object(trio.cores[node].metrics(now: trio.now))
    }

    @Test func eachNodeCountsItsOwnClientsAndTheLeaderTheCommits() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let follower = (leader + 1) % 3
        for number in 0..<4 { _ = trio.put(UInt32(number), at: follower) }
        trio.run(.milliseconds(50))
        _ = trio.ask(.reserve(tubes: ["t"], holder: 0, count: 1), 9, at: leader)
        trio.run(.milliseconds(50))
        func count(_ document: JSONValue?) -> Int64 {
            document?["counts"]?.arrayValue?.reduce(0) { $0 + ($1.intValue ?? 0) } ?? -1
        }
        let (mine, its) = (statistics(&trio, leader), statistics(&trio, follower))
        #expect(count(its["requestSeconds"]?["queue"]) == 4 && count(mine["requestSeconds"]?["queue"]) == 1)
        #expect(count(mine["commitSeconds"]) >= 2 && count(its["commitSeconds"]) == 0)
        #expect(mine["queue"]?["reservations"] == 1 && its["queue"]?["reservations"] == 0)
        #expect(
            mine["queue"]?["puts"] == 4 && its["queue"]?["puts"] == 4, "the cluster's figures are the same everywhere")
        #expect(mine["electionsWon"] == 1 && mine["leaderChanges"] == 1)
        #expect(statistics(&trio, leader) == mine, "to read the figures changes none")
    }

    @Test func theTimeWithoutALeaderIsMeasured() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        trio.down = [leader]
        trio.run(.seconds(20))
        let other = try #require(trio.leader)
        let leaderless = try #require(statistics(&trio, other)["leaderlessSeconds"]?["counts"]?.arrayValue)
        #expect(leaderless.contains { $0 != 0 })
        let silences = trio.cores[other].membership.counters.silences
        let third = trio.cores[3 - leader - other].membership.counters.silences
        #expect(silences.total + third.total >= 1, "whoever found the member dead says how long it had been silent")
    }

    /// Returns the answer to an order of the client with this connection.
    private func order(_ verb: String, _ number: UInt32, _ trio: inout Trio, at node: Int) throws -> JSONValue {
        let id = RequestID(connection: UInt64(node), channel: number)
        trio.cores[node].handle(
            .request(id, .admin(["verb": .string(verb)]), .credential(CredentialID(1))), now: trio.now)
        trio.settle()
        guard case .success(let bytes) = trio.responses[id] else {
            throw CoterieError(.failed, "\(String(describing: trio.responses[id]))")
        }
        return try JSONValue(parsing: bytes)
    }

    @Test func aTraceSaysHowTheCommandFaredAtTheLeader() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        for node in 0..<3 {
            _ = trio.put(100 + UInt32(node), at: node)
            _ = try order("trace", 1, &trio, at: node)
            let id = trio.put(UInt32(200 + node), at: node)
            trio.run(.milliseconds(20))
            #expect(trio.isDone(id))
            let traces = try order("traces", 2, &trio, at: node)["traces"]?.arrayValue ?? []
            let trace = try #require(traces.first)
            #expect(traces.count == 1, "commands from before the order are not traced")
            #expect(
                trace["action"] == "queue.put" && trace["node"] == .string("n\(node)")
                    && trace["leader"] == .string("n\(leader)"))
            let times = try #require(trace["milliseconds"])
            #expect(
                times["commit"]?.isNull == false && times["gathering"]?.isNull == false
                    && times["total"]?.isNull == false)
            #expect((times["unsent"]?.isNull == true) == (node == leader))
            trio.cores[node].handle(.connectionClosed(UInt64(node)), now: trio.now)
        }
        trio.run(.milliseconds(20))
        #expect(trio.cores.allSatisfy { !$0.traces.isOn }, "nothing is noted for nobody")
    }

    @Test func aLeaderThatKnowsNoTracesLosesNoCommand() throws {
        var trio = try Trio()
        let node = (try #require(trio.leader) + 1) % 3
        trio.loses = { _, _, kind in kind == .traceAsk }
        _ = try order("trace", 1, &trio, at: node)
        let id = trio.put(2, at: node)
        trio.run(.milliseconds(20))
        #expect(trio.isDone(id))
        let trace = try order("traces", 3, &trio, at: node)["traces"]?.arrayValue?.first
        #expect(trace?["milliseconds"]?["total"]?.isNull == false && trace?["milliseconds"]?["commit"]?.isNull == true)
    }
}
