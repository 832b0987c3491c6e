import Client
import Model
import Testing

@Suite struct NetworkWaitTests {
    @Test func aStoppedClusterExtendsNoDeadline() {
        var wait = NetworkWait()
        #expect((0..<200).flatMap { _ in wait.tick(isRefused: true) } == [.reportRefusal])
    }

    @Test func aLeaderIsAwaitedForAnHourInEachOutage() {
        var wait = NetworkWait()
        for _ in 0..<2 {
            let actions = (1..<3_600).flatMap { _ in wait.tickWithoutLeader() }
            #expect(actions.count == 3_600 && actions[9] == .reportNoLeader)
            #expect(actions.last == .awaitLeader(.seconds(1)))
            wait.heard()
            #expect(wait.tickWithoutLeader().isEmpty)
            wait.served()
        }
    }

    @Test func eachOutageIsReportedOnceAndLastsAnHour() {
        var wait = NetworkWait()
        for _ in 0..<2 {
            let actions = (1..<3_600).flatMap { _ in wait.tick() }
            #expect(actions.filter { $0 != .extendDeadlines } == [.reconnect, .report])
            #expect(wait.tick() == [.giveUp])
            wait.heard()
            #expect(!wait.isLost)
        }
    }
}
