import Credentials
import Model
import Protocol
import Scheduling
import Testing
import Wire

@testable import NodeCore

@Suite struct ReplicatedHostListTests {
    /// Every credential is an admin's.
    private struct Admins: AccessFacts {
        func claims(of credential: CredentialID) -> [Claim]? { [.admin] }
        func claims(ofPod name: String) -> [Claim] { [.admin] }
        func claims(ofJob id: String) -> [Claim] { [] }
        func owner(ofPod name: String) -> PodOwner? { nil }
        func tube(ofJob id: UInt64) -> String? { nil }
        func owner(ofJob id: String) -> String? { nil }
        func account(of credential: CredentialID) -> String? { nil }
        func hasPod(named name: String) -> Bool { false }
        func hasJob(_ id: String, key: UInt64) -> Bool { false }
        func sharedDirectory(ofPod name: String) -> SharedDirectory? { nil }
        func sharedDirectory(ofJob id: String) -> SharedDirectory? { nil }
        var hasLoginEnvironment: Bool { false }
        var hasPlainJobs: Bool { false }
    }

    @Test func onlyTheOwnerChangesTheList() {
        func allows(_ command: SchedulingCommand, _ authority: Authority) -> Bool {
            AccessTable.verdict(on: .command(.scheduling(command)), by: authority, Admins()) == .allowed
        }
        let admin = Authority.credential(CredentialID(1))
        for command in [ReplicatedHostList.command(storing: [:]), .deleteConfig(ReplicatedHostList.reference)] {
            #expect(allows(command, .operator) && !allows(command, admin) && !allows(command, .pod("p")))
        }
        #expect(allows(.deleteConfig(ConfigReference(.configMap, "hosts")), admin))
    }
}
