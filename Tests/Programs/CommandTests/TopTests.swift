// The screen of `coterie top`, without a terminal and without a cluster.
import Model
import Testing
import Wire

@testable import CommandKit
@testable import CommandTree

@Suite struct TopTests {
    private func documents(puts: Int, leader: Bool = true) -> TopDocuments {
        func tube(_ name: JSONValue, _ ready: Int, _ puts: Int) -> JSONValue {
            [
                "name": name, "ready": JSONValue(ready), "reserved": 0, "delayed": 0, "buried": 0,
                "puts": JSONValue(puts), "deletes": 0, "nextJobAgeSeconds": 3,
            ]
        }
        func member(_ name: String, _ trip: Double) -> JSONValue {
            [
                "id": .string(name), "name": .string(name), "state": "alive", "role": "voter", "address": "h:1",
                "version": "1", "tags": [:], "rttMilliseconds": .double(trip), "cordoned": false,
            ]
        }
        return TopDocuments(
            status: [
                "cluster": ["name": "home"], "node": ["name": "a"], "leader": leader ? ["name": "b"] : .null, "term": 4,
                "quorum": ["alive": 3, "voters": 3, "needed": 2], "queues": ["ready": 12, "reserved": 0],
            ],
            members: ["members": [member("a", 0.5), member("b", 2), member("c", 1)]],
            metrics: [
                "queue": ["puts": JSONValue(puts)],
                "tubes": [tube("mail", 9, puts), tube("pages", 3, 0), tube("idle", 0, 70), tube(.null, 0, 9)],
            ],
            gathers: ["gathers": []], pods: ["items": []],
            usage: ClusterUsage(nodes: [
                [
                    "name": "a", "cpu": 0.25, "machineCores": 4,
                    "pods": [["name": "leaf", "node": "a", "gather": "j", "shard": 7, "cpu": 1.5, "cpuLimit": 2]],
                ], ["name": "b", "cores": 8, "unknown": "it is down"],
            ]))
    }

    private func statistics(looks: Int = 3) -> TopStatistics {
        var statistics = TopStatistics(hasBlocks: true)
        for look in 0..<looks {
            statistics.update(documents(puts: look * 40), at: MonotonicTime(nanoseconds: UInt64(look) * 2_000_000_000))
        }
        return statistics
    }

    @Test func graphsShowTheNewestValuesFromZeroToTheHighest() {
        var history = TopHistory()
        for value in [9, 0, 1, 4, 8] { history.add(Double(value)) }
        #expect(history.graph(4, blocks: true) == " ▂▅█")
        #expect(history.graph(7, blocks: false) == "  @ :=#")
    }

    @Test func ratesAreThoseSinceTheLastLookAndACounterMayBeginAnew() {
        let statistics = statistics()
        #expect(statistics.puts.perSecond == 20)
        var again = statistics
        again.update(documents(puts: 3), at: MonotonicTime(nanoseconds: 9_000_000_000))
        #expect(again.puts.perSecond == 0)
        #expect(
            statistics.tables[.tubes]?.rows.map(\.name) == ["mail", "pages"],
            "tubes without jobs and changes are left out"
        )
    }

    @Test(arguments: [(20, 8), (80, 24), (300, 60)]) func everythingFitsIntoTheTerminal(columns: Int, rows: Int) {
        let statistics = statistics()
        var screen = TopScreen()
        (screen.columns, screen.rows) = (columns, rows)
        for key in ["1", "2", "3", "4", "5", "?", "x", "/", "m"] {
            _ = screen.press(.character(Character(key)), statistics)
            let lines = screen.draw(statistics)
            #expect(lines.count == rows && lines.allSatisfy { $0.text.count <= columns }, "after \(key)")
        }
    }

    @Test func keysSortAndChooseAndTheChosenRowIsFollowed() {
        let statistics = statistics()
        var screen = TopScreen()
        func names() -> [String] { screen.draw(statistics).dropFirst(5).prefix(3).map { String($0.text.prefix(1)) } }
        #expect(names() == ["a", "b", "c"])
        _ = screen.press(.down, statistics)
        // The round trip is the eleventh column.
        for _ in 0..<11 { _ = screen.press(.right, statistics) }
        #expect(names() == ["b", "c", "a"])
        let chosen = screen.draw(statistics).first {
            $0.parts.contains { $0.style == .selected && $0.text.hasPrefix("b") }
        }
        #expect(chosen != nil)
        _ = screen.press(.character("r"), statistics)
        #expect(names() == ["a", "c", "b"])
        guard case .lookAgain = screen.press(.enter, statistics) else {
            return #expect(Bool(false), "details are wanted")
        }
        #expect(screen.detail?.name == "b")
        _ = screen.press(.escape, statistics)
        #expect(screen.detail == nil && names() == ["a", "c", "b"])
    }

    @Test func usageIsShownOrSaidToBeUnknown() {
        let statistics = statistics()
        var screen = TopScreen()
        screen.columns = 200
        func text() -> String { screen.draw(statistics).map(\.text).joined(separator: "\n") }
        #expect(text().contains(/\na .* 0.25\/4\s/) && text().contains(/\nb .* unknown +unknown +unknown +8\s/))
        #expect(text().contains("the usage of b is unknown: it is down"))
        _ = screen.press(.character("5"), statistics)
        #expect(text().contains(/\nj +7 +1.50\/2 +unknown +unknown +a +leaf/))
    }

    @Test func aSearchLeavesTheRowsThatHaveTheText() {
        let statistics = statistics()
        var screen = TopScreen()
        for key in TopKey.keys(Array("2/PAG\r".utf8)) { _ = screen.press(key, statistics) }
        let text = screen.draw(statistics).map(\.text).joined(separator: "\n")
        #expect(text.contains("pages") && !text.contains("mail"))
        _ = screen.press(.escape, statistics)
        #expect(screen.draw(statistics).contains { $0.text.hasPrefix("mail") })
    }

    @Test func bytesOfTheTerminalAreKeys() {
        #expect(
            TopKey.keys(Array("\u{1B}[A\u{1B}OBq\u{1B}[5~\u{1B}[1;5C\r\u{7F}".utf8)) == [
                .up, .down, .character("q"), .pageUp, .enter, .backspace,
            ])
        #expect(TopKey.keys([27]) == [.escape])
    }

    @Test func theScreenSaysThatThereIsNoLeader() {
        var statistics = statistics()
        statistics.update(documents(puts: 0, leader: false), at: MonotonicTime(nanoseconds: 9_000_000_000))
        var screen = TopScreen()
        #expect(screen.draw(statistics)[0].text.hasPrefix("home  no leader"))
    }

    @Test(arguments: [(0.0, "0"), (3.46, "3.5"), (999.4, "999"), (999.9, "1.0k"), (12_345, "12k"), (3_400_000, "3.4M")])
    func numbersAreShort(value: Double, text: String) { #expect(shortNumber(value) == text) }

    @Test func thePartsOfATraceAddUpToTheWholeTime() {
        let trace: JSONValue = [
            "action": "queue.put", "node": "a", "leader": "b",
            "milliseconds": ["total": 5.0, "unsent": 0.0, "gathering": 0.5, "commit": 3.0, "sync": 2.25],
        ]
        let lines = CommandTrace.lines(trace, .milliseconds(6), .milliseconds(2))
        #expect(lines[0] == "trace: queue.put took 6.00 ms, after 2.00 ms to connect")
        let parts = lines.dropFirst().compactMap { Double($0.split(separator: " ")[0]) }
        #expect(parts == [1, 1.5, 0.5, 3] && parts.reduce(0, +) == 6)
        #expect(lines[4].contains("b's own disk took 2.25 ms"))
    }
}
