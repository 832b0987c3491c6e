import EventLoop
import Model
import NodeCore
import Protocol
import Security
import Testing
import Wire

@testable import Node

@Suite struct WatchTests {
    private func watches(_ loop: EventLoop) throws -> Watches {
        let watches = Watches(loop: loop, node: "n", key: try ClusterKey.random())
        watches.respondEnd = { _, _ in }
        return watches
    }

    nonisolated(nonsending) private func turn(_ loop: EventLoop, until isDone: () -> Bool) async {
        for _ in 0..<1_000 where !isDone() { await loop.sleep(.milliseconds(1)) }
    }

    @Test func newWatchersOfEventsTakeTurnsAndLeaveTheLoopToOthers() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            for _ in 0..<1_000 { watches.publish(NodeEvent(kind: "user", subject: .null), now: loop.now) }
            var counts = [Int](repeating: 0, count: 50)
            var (inTurn, longestTurn, longestLead) = (0, 0, 0)
            watches.respondItem = { id, _ in
                if inTurn == 0 { loop.beforeWaiting { inTurn = 0 } }
                inTurn += 1
                counts[Int(id.channel)] += 1
                longestTurn = max(longestTurn, inTurn)
                longestLead = max(longestLead, counts[0] - counts[49])
            }
            for channel: UInt32 in 0..<50 {
                watches.start(
                    RequestID(connection: 1, channel: channel), .events(after: 0, follows: true), authority: .operator)
            }
            await self.turn(loop) { counts.allSatisfy { $0 == 1_000 } }
            #expect(counts.allSatisfy { $0 == 1_000 })
            #expect(longestTurn < 25_000 && longestLead < 200)
        }
    }

    /// A receiver that does not read is cut off while a change is told to all; its other watches must not come back with it.
    @Test func watchesOfAConnectionThatIsCutOffAreGone() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            var version = 0
            watches.document = { $1(.success(JSONValue(version).utf8)) }
            watches.respondItem = { id, _ in if version > 0, id.connection == 1 { watches.connectionClosed(1) } }
            for channel in 1...20 {
                watches.start(RequestID(connection: 1, channel: UInt32(channel)), .pods, authority: .operator)
            }
            watches.start(RequestID(connection: 2, channel: 1), .pods, authority: .operator)
            #expect(watches.count == 21)
            version = 1
            watches.changed([.pods])
            #expect(watches.count == 1)
        }
    }

    @Test func aFollowerThatIsCutOffDuringTheReplayIsGone() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            for _ in 0..<10 { watches.publish(NodeEvent(kind: "user", subject: .null), now: loop.now) }
            watches.respondItem = { id, _ in watches.connectionClosed(id.connection) }
            watches.start(RequestID(connection: 1, channel: 1), .events(after: 0, follows: true), authority: .operator)
            await self.turn(loop) { watches.count == 0 }
            #expect(watches.count == 0)
        }
    }

    @Test func aWatchThatFallsBehindWaitsAndSaysWhatItMissed() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            var (version, isBehind) = (UInt8(0), false)
            var items: [UInt64: [[UInt8]]] = [:]
            var missed: [String] = []
            watches.document = { $1(.success([version])) }
            watches.isBehind = { _ in isBehind }
            watches.respondItem = { items[$0.connection, default: []].append($1) }
            watches.respondMissed = { missed.append($1) }
            watches.start(RequestID(connection: 1, channel: 1), .pods, authority: .operator)
            watches.start(RequestID(connection: 2, channel: 1), .events(after: 0, follows: true), authority: .operator)
            watches.publish(NodeEvent(kind: "user", subject: .null), now: loop.now)
            await self.turn(loop) { items[2] != nil }
            for number in 2...5_000 {
                isBehind = true
                watches.publish(NodeEvent(kind: "user", subject: .null), now: loop.now)
                version = UInt8(min(number - 1, 8))
                watches.changed([.pods])
            }
            #expect(items.mapValues(\.count) == [1: 1, 2: 1])
            isBehind = false
            watches.drained(1)
            watches.drained(2)
            await self.turn(loop) { items[2]?.count == 5_000 - 511 }
            #expect(items[1] == [[0], [8]] && items[2]?.count == 5_000 - 511)
            #expect(missed.count == 2 && missed[0].contains("left out: 7") && missed[1].hasPrefix("events 2 to 512 "))
        }
    }

    @Test func whatHappensWhileAListIsMadeIsInTheNext() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            var making: [(ClientResponse) -> Void] = []
            var items: [UInt64: [UInt8]] = [:]
            watches.document = { making.append($1) }
            watches.respondItem = { items[$0.connection, default: []] += $1 }
            for client: UInt64 in [1, 2] {
                watches.start(RequestID(connection: client, channel: 1), .pods, authority: .operator)
            }
            watches.changed([.pods])
            for version: UInt8 in [1, 2] { making.popLast()?(.success([version])) }
            #expect(making.isEmpty && items == [1: [1, 2], 2: [2]])
        }
    }

    @Test func whatManyWatchIsMadeOnce() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            var made = 0
            watches.document = { _, then in
                made += 1
                then(.success(JSONValue(made).utf8))
            }
            var told = 0
            watches.respondItem = { _, _ in told += 1 }
            for channel in 1...50 {
                watches.start(RequestID(connection: 1, channel: UInt32(channel)), .queues, authority: .operator)
            }
            let before = made
            told = 0
            watches.changed([.queues])
            #expect(told == 50 && made == before + 1)
        }
    }

    @Test func aPodHasSoManyWatchesAndNoneOfThoseOfOthers() throws {
        try onLoop { loop in
            let watches = try self.watches(loop)
            watches.document = { $1(.success([0])) }
            watches.respondItem = { _, _ in }
            var refused = 0
            watches.respondEnd = { _, error in if error?.code == .busy { refused += 1 } }
            for channel in 1...(Watches.podLimit + 5) {
                watches.start(RequestID(connection: UInt64(channel), channel: 1), .queues, authority: .pod("p"))
            }
            #expect(refused == 5 && watches.count == Watches.podLimit)
            watches.start(RequestID(connection: 9_999, channel: 1), .queues, authority: .operator)
            watches.start(RequestID(connection: 9_998, channel: 1), .queues, authority: .pod("q"))
            #expect(refused == 5)
            for connection in 1...(Watches.podLimit + 5) { watches.connectionClosed(UInt64(connection)) }
            #expect(watches.count == 2)
            watches.start(RequestID(connection: 9_997, channel: 1), .queues, authority: .pod("p"))
            #expect(refused == 5 && watches.count == 3)
        }
    }
}
