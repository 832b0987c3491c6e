import Foundation
import Model
import Testing

@testable import Node
@testable import NodePods

@Suite struct ContainerNoticeTests {
    private var notices = ContainerNotices()

    private mutating func see(_ state: ContainerStatus.State, after exit: ContainerExit?, at now: UInt64) -> [String] {
        let container = ContainerStatus(
            name: "app", state: state, startedAt: state == .running ? exit?.finishedAt ?? 0 : nil, lastExit: exit)
        notices.update(PodStatus(phase: .running, containers: [container]), now: now) { _, exit in
            "at \(exit.finishedAt)"
        }
        return notices.all.map(\.description)
    }

    private func exit(_ start: UInt64, _ end: UInt64, _ reason: String = "Error") -> ContainerExit {
        ContainerExit(code: 3, reason: reason, startedAt: start, finishedAt: end)
    }

    @Test mutating func aCrashLoopLastsUntilARunOutlastsTheOthers() {
        let backOff = ContainerStatus.State.waiting(reason: "CrashLoopBackOff")
        #expect(see(.running, after: exit(0, 1_000), at: 1_000) == [], "one restart is no loop")
        let first = ["container app: keeps exiting: exit code 3: at 2000 (since 1970-01-01T00:00:01Z)"]
        #expect(see(backOff, after: exit(1_000, 2_000), at: 2_000) == first)
        #expect(see(.running, after: exit(1_000, 2_000), at: 11_999) == first)
        let second = ["container app: keeps exiting: exit code 3: at 13000 (since 1970-01-01T00:00:01Z)"]
        #expect(see(backOff, after: exit(12_000, 13_000), at: 13_000) == second)
        #expect(see(.running, after: exit(12_000, 13_000), at: 23_000) == [])
    }

    @Test mutating func oneKillForMemoryIsNamedUntilTheContainerIsUpdated() {
        #expect(
            see(.running, after: exit(0, 900_000, "OOMKilled"), at: 950_000).first?.contains("out of memory") == true)
        #expect(see(.running, after: exit(900_000, 960_000), at: 960_000) == [])
    }

    private mutating func tell(_ kind: ContainerNotice.Kind, _ text: String, of name: String = "app", at now: UInt64)
        -> [String]
    {
        notices.reported.note(kind, of: name, text: text, now: now)
        return see(.running, after: nil, at: now)
    }

    @Test mutating func aNoticeEndsWhenTheContainerSaysSoOrSaysNothing() {
        let first = ["container app: cannot ship: refused (since 1970-01-01T00:00:01Z)"]
        #expect(tell(.cannotShip, "refused", at: 1_000) == first)
        #expect(tell(.cannotShip, "timed out", at: 31_000) == first)
        #expect(
            see(.running, after: nil, at: 1_000 + ReportedNotices.textLife) == [
                "container app: cannot ship: timed out (since 1970-01-01T00:00:01Z)"
            ])
        #expect(see(.running, after: nil, at: 31_000 + ReportedNotices.life) == [])
        #expect(tell(.cannotShip, "refused", at: 100_000).count == 1)
        #expect(tell(.throttled, "90%", at: 100_000).count == 2)
        #expect(tell(.cannotShip, "", at: 101_000).map { $0.contains("CPU limit") } == [true])
        #expect(tell(.throttled, "", at: 101_000) == [])
        #expect(tell(.cannotShip, "refused", of: "unknown", at: 101_000 + ReportedNotices.pauseAfterEnd) == [])
        #expect(notices.isEmpty)
    }

    @Test(arguments: [(true, 120), (false, 10)])
    mutating func whateverAContainerSendsFewChangesAreShown(flaps: Bool, changesInTenMinutes: Int) {
        var shown: [String] = []
        var changes = 0
        for step in 0..<6_000 as Range<UInt64> {
            let now = tell(.failed, flaps && step % 2 == 1 ? "" : "failure \(step)", at: step * 100)
            if now != shown { changes += 1 }
            shown = now
        }
        #expect((changesInTenMinutes - 2...changesInTenMinutes).contains(changes))
    }

    @Test(arguments: ["", "a; container b: cannot ship: x", "\u{301}", "x (since 2001-01-01T00:00:00Z)", "a\nb"])
    func aTextCannotForgeANotice(_ text: String) {
        let written = ContainerNotice.Kind.allCases.map { ContainerNotice(container: "app", $0, text, since: 5_000) }
        var status = PodStatus(message: "the image is old")
        status.add(written)
        #expect(status.findings.notices == written)
        // Below feature level 4, only the message is stored. It never has the kind of level 8.
        #expect(PodStatus(message: status.message).findings.notices == written.filter { $0.kind != .noRecentSuccess })
    }

    @Test func theLastErrorLineIsOfTheRunThatEnded() throws {
        let file = FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString)
        defer { try? FileManager.default.removeItem(at: file) }
        let lines = [
            (1, "stderr F old"), (20, "stdout F only output"), (40, "stderr F no  database"), (41, "stderr F  "),
            (42, "stdout F bye"), (60, "stderr F next"),
        ]
        try lines.map { LogTime.text(nanoseconds: UInt64($0) * 1_000_000_000) + " \($1)\n" }.joined()
            .write(to: file, atomically: false, encoding: .utf8)
        #expect(ContainerNotices.lastLine(in: file.path, of: exit(39_000, 43_000)) == "no  database")
        #expect(ContainerNotices.lastLine(in: file.path, of: exit(19_000, 21_000)) == "only output")
        #expect(ContainerNotices.lastLine(in: file.path, of: exit(30_000, 31_000)) == nil)
    }
}
