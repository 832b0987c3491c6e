import Model
import Testing
import Wire

@testable import CommandKit
@testable import SSHHosts

@Suite struct HostListTests {
    private func entry(_ name: String, _ digit: Character) throws -> HostList.Entry {
        var entry = HostList.Entry(host: try SSHHost(name), directory: "/d", node: name, isWorker: false)
        entry.id = String(repeating: digit, count: 32)
        return entry
    }

    @Test func copiesMergeToTheSameListInEitherOrder() throws {
        var a = HostList(cluster: "c", mark: "m")
        var first = try entry("lab1", "1")
        a.update(first)
        var b = a
        first.flags = ["--cores", "1"]
        a.update(first)
        a.update(try entry("lab2", "2"))
        b.remove([first.id ?? ""])
        var (ab, ba) = (a, b)
        ab.merge(b)
        ba.merge(a)
        #expect(ab == ba && ab.entries.map(\.isRemoved) == [true, false])
        #expect(try HostList(ab.document) == ab)

        var foreign = HostList(cluster: "c", mark: "other")
        foreign.merge(a)
        #expect(foreign.entries.isEmpty)
    }

    @Test func aStoredNameIsNoOption() {
        for name in ["-oProxyCommand=x", "a;b"] {
            let item: JSONValue = ["host": .string(name), "id": .string(String(repeating: "1", count: 32))]
            #expect(throws: CoterieError.self) { try HostList(["mark": "m", "hosts": [item]]) }
        }
    }

    @Test func aSettingReplacesOnlyItsOwnValues() throws {
        let stored = ["--gpu", "0", "--gpu", "1", "--cores", "1", "--sandbox", "none"]
        let change = try AgentFlags(setting: ["--gpu", "none"], unsetting: ["sandbox"])
        #expect(change.applied(to: stored) == ["--cores", "1", "--gpu", "none"])
        #expect(throws: CoterieError.self) { try AgentFlags(setting: [], unsetting: ["core"]) }
    }

    @Test func otherLinesOfACrontabKeepTheirBytes() {
        let own: [UInt8] = Array("# x\n\n".utf8) + [0xFF, 10]
        let added = Autostart.edited(own + Array("@reboot a 1\n".utf8), prefix: "@reboot a ", adding: "@reboot a 2")
        #expect(added == own + Array("@reboot a 2\n".utf8))
        #expect(Autostart.edited(added, prefix: "@reboot a ", adding: nil) == own)
    }

    @Test func theShortestAgeOfACoveringRuleCounts() {
        func age(_ rules: Substring...) -> Int? { HostConditions.cleaningAge(of: "/var/tmp/c/n", rules: rules) }
        #expect(age("q /var/tmp 1777 root root 30d", "e /var/tmp/c - - - ~amAM:1d12h") == 129_600)
        #expect(age("#q /var/tmp 1777 root root 30d", "q /var/tmp 1777 root root -", "q /var/tm - - - 1s") == nil)
    }
}
