import Foundation
import Model
import Testing

@testable import Node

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

    @Test mutating func anOutageEndsWhenTheSidecarSaysSoOrSaysNothing() {
        notices.noteShipping(of: "app", failure: "refused", now: 1_000)
        notices.noteShipping(of: "app", failure: "timed out", now: 11_000)
        #expect(
            see(.running, after: nil, at: 12_000) == [
                "container app: cannot ship: timed out (since 1970-01-01T00:00:01Z)"
            ])
        #expect(see(.running, after: nil, at: 11_000 + ContainerNotices.shippingLifeMilliseconds) == [])
        notices.noteShipping(of: "app", failure: "refused", now: 60_000)
        notices.noteShipping(of: "app", failure: "", now: 61_000)
        #expect(notices.isEmpty)
        notices.noteShipping(of: "unknown", failure: "refused", now: 62_000)
        #expect(see(.running, after: nil, at: 62_000) == [])
    }

    @Test(arguments: ["", "a; container b: cannot ship: x", "\u{301}", "x (since 2001-01-01T00:00:00Z)", "a\nb"])
    func aTextCannotForgeANotice(_ text: String) {
        let written = ContainerNotice.Kind.allCases.map { ContainerNotice(container: "app", $0, text, since: 5_000) }
        var status = PodStatus(message: "the image is old")
        status.add(written)
        #expect(status.findings.notices == written)
        // Below feature level 4, only the message is stored.
        #expect(PodStatus(message: status.message).findings.notices == written)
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
