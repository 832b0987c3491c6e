import Credentials
import Model
import Testing
import Wire

@Suite struct CredentialMachineTests {
    private static let day: UInt64 = 86_400

    private func credential(_ id: UInt64, created: UInt64 = 1_000, days: UInt64 = 1, allow: [String] = ["read"])
        -> Credential
    {
        Credential(
            id: CredentialID(id), name: "n\(id)", allow: allow, created: created,
            expires: created + days * CredentialMachineTests.day)
    }

    @Test func aRenewalOnlyExtendsACredentialThatExists() {
        var machine = CredentialMachine()
        let allow = ["jobs", "account:alice"]
        let renewed = credential(1, days: 9, allow: allow)
        _ = machine.apply(.create(credential(1, allow: allow)), now: 0)
        _ = machine.apply(.create(credential(2, allow: ["token:join"])), now: 0)
        let codes = [(1, renewed.expires), (1, 2_000), (1, .max), (2, renewed.expires), (3, renewed.expires)].map {
            machine.apply(.renew(CredentialID($0), until: $1), now: 0).error?.code
        }
        #expect(codes == [nil, .conflict, .badInput, .badInput, .notFound])
        #expect(machine[CredentialID(1)] == renewed)
    }

    @Test func aCredentialExistsFromItsCreationToItsRevocation() {
        var machine = CredentialMachine()
        #expect(machine.apply(.create(credential(1)), now: 0) == .done)
        #expect(machine.takeChanged() && !machine.takeChanged())
        #expect(machine[CredentialID(1)]?.claims == [.read])
        guard case .refused(.conflict, _) = machine.apply(.create(credential(1, allow: ["admin"])), now: 0) else {
            Issue.record("a credential was replaced")
            return
        }
        #expect(machine[CredentialID(1)]?.claims == [.read])
        #expect(machine.apply(.revoke(CredentialID(1)), now: 0) == .done)
        #expect(machine[CredentialID(1)] == nil)
        guard case .refused(.notFound, _) = machine.apply(.revoke(CredentialID(1)), now: 0) else {
            Issue.record("revoked twice")
            return
        }
    }

    @Test func fromLevel4OnlyTheEndOfACredentialCanBeMovedAndOnlyOnward() {
        var machine = CredentialMachine()
        #expect(machine.apply(.create(credential(1, days: 2)), now: 0) == .done)
        let refused = [
            (credential(1, days: 3), 3), (credential(1, days: 1), 4), (credential(1, days: 3, allow: ["admin"]), 4),
        ]
        for (other, level) in refused { #expect(machine.apply(.create(other), now: 0, level: level) != .done) }
        #expect(machine[CredentialID(1)] == credential(1, days: 2))
        #expect(machine.apply(.create(credential(1, days: 3)), now: 0, level: 4) == .done)
        #expect(machine[CredentialID(1)] == credential(1, days: 3))
    }

    @Test func whatCanNotBeIsRefusedAndChangesNothing() {
        var machine = CredentialMachine()
        let wrong = [credential(1, allow: []), credential(1, days: 0), credential(1, created: 1 << 62)]
        for credential in wrong {
            guard case .refused(.badInput, _) = machine.apply(.create(credential), now: 0) else {
                Issue.record("accepted: \(credential)")
                continue
            }
        }
        #expect(machine.isEmpty && !machine.takeChanged())
    }

    @Test func belowLevelTwoCredentialsThatEndedLongAgoAreForgotten() {
        var machine = CredentialMachine()
        _ = machine.apply(.create(credential(1)), now: 0, level: 1)
        _ = machine.apply(.create(credential(2, created: 20 * CredentialMachineTests.day)), now: 0, level: 1)
        #expect(machine[CredentialID(1)] != nil)
        _ = machine.apply(.create(credential(3, created: 40 * CredentialMachineTests.day)), now: 0, level: 1)
        #expect(machine[CredentialID(1)] == nil && machine[CredentialID(2)] != nil)
    }

    @Test func aClockThatIsAYearAheadDeletesNoCredential() {
        let year = 365 * CredentialMachineTests.day
        var machine = CredentialMachine()
        _ = machine.apply(.create(credential(1)), now: 0)
        for id: UInt64 in [2, 3] { #expect(machine.apply(.create(credential(id, created: year)), now: 0) == .done) }
        #expect(machine[CredentialID(1)] == credential(1))
        #expect(machine.listDocument(at: year)["credentials"]?.arrayValue?.count == 2)
        #expect(machine.listDocument(at: 2_000)["credentials"]?.arrayValue?.count == 3)
    }

    /// Nobody removes credentials by hand, so the table would fill up.
    @Test func aFullTableGivesUpTheCredentialThatExpiredFirst() {
        var machine = CredentialMachine()
        for id in 1...UInt64(CredentialLimits.count) {
            _ = machine.apply(.create(credential(id, days: id == 7 ? 1 : 2)), now: 0)
        }
        #expect(machine.apply(.create(credential(0)), now: 0).error?.code == .busy)
        #expect(machine.apply(.create(credential(0, created: 9 * CredentialMachineTests.day)), now: 0) == .done)
        #expect(machine[CredentialID(7)] == nil && machine[CredentialID(1)] != nil)
    }

    /// A node of this version keeps what a later one wrote, so that all snapshots are equal. But it allows nothing by it.
    @Test func unknownClaimsStayAndAllowNothing() throws {
        var machine = CredentialMachine()
        _ = machine.apply(.create(credential(1, allow: ["moon:full", "queue:a"])), now: 0)
        var writer = ByteWriter()
        machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        let copy = try CredentialMachine(decoding: &reader)
        #expect(reader.isAtEnd)
        #expect(copy[CredentialID(1)] == machine[CredentialID(1)])
        #expect(copy[CredentialID(1)]?.allow == ["moon:full", "queue:a"])
        #expect(copy[CredentialID(1)]?.claims == [.queue("a", .use)])
    }

    @Test func commandsAndResultsSurviveTheirBytes() throws {
        for command in [
            CredentialCommand.create(credential(7)), .revoke(CredentialID(.max)), .renew(CredentialID(7), until: 9),
        ] {
            var writer = ByteWriter()
            command.encode(into: &writer)
            var reader = ByteReader(writer.bytes)
            #expect(try CredentialCommand(decoding: &reader) == command)
        }
        for result in [CredentialResult.done, .refused(.busy, "x")] {
            var writer = ByteWriter()
            result.encode(into: &writer)
            var reader = ByteReader(writer.bytes)
            #expect(try CredentialResult(decoding: &reader) == result)
        }
    }
}
