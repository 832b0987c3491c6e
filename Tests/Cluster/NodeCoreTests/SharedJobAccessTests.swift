// Who can act under the account of a job with `here`, whatever program sends the request.
import Model
import Protocol
import ScatterJobs
import Scheduling
import Testing

@testable import NodeCore

private let (alice, bob, admin) = (
    Authority.credential(CredentialID(1)), Authority.credential(CredentialID(2)), Authority.credential(CredentialID(3))
)

private func job(of account: String, owner: Authority, image: String = ImageReference.host) -> ScatterJob {
    var job = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .index(1), here: "/s"))
    var pod = PodSpec(name: "p", containers: [ContainerSpec(name: "c", image: image)])
    pod.here = SharedDirectory(path: "/s", identity: nil)
    (job.rootPod, job.leafPod, job.owner) = (pod, pod, owner.jobOwner)
    job.bind(to: account)
    return job
}

/// Alice's job `j` has the pods `root` and `leaf`. The pod `forged` names that job as its owner, and may do everything.
private struct Facts: AccessFacts {
    let here = job(of: "alice", owner: alice).sharedDirectory

    func claims(of credential: CredentialID) -> [Claim]? { credential.number == 3 ? [.admin] : [.jobs] }
    func claims(ofPod name: String) -> [Claim] { name == "forged" ? [.admin] : [] }
    func claims(ofJob id: String) -> [Claim] { [] }
    func owner(ofPod name: String) -> PodOwner? { .gather("j") }
    func tube(ofJob id: UInt64) -> String? { nil }
    func owner(ofJob id: String) -> String? { alice.jobOwner }
    func account(of credential: CredentialID) -> String? {
        [1: "alice", 2: "bob", 4: SharedDirectory.sshAccount][credential.number]
    }
    func hasJob(_ id: String, key: UInt64) -> Bool { key == 1 }
    func sharedDirectory(ofPod name: String) -> SharedDirectory? { name == "forged" ? nil : here }
    var hasLoginEnvironment = false
    var hasPlainJobs = false
    func sharedDirectory(ofJob id: String) -> SharedDirectory? { here }
}

@Suite struct SharedJobAccessTests {
    private let everybody = [alice, bob, admin, .operator, .pod("leaf"), .pod("forged"), .console, .queuePort]

    private func allowed(_ request: AccessRequest) -> [Authority] {
        everybody.filter { AccessTable.verdict(on: request, by: $0, Facts()) == .allowed }
    }

    private func command(_ action: ScatterJobCommand.Action, key: UInt64 = 1) -> AccessRequest {
        .command(.scatter(ScatterJobCommand("j", key: key, action)))
    }

    @Test func aJobGetsOnlyTheAccountOfItsCredential() {
        for owner in everybody {
            #expect(allowed(command(.create(job(of: "alice", owner: owner)))) == (owner == alice ? [alice] : []))
            #expect(allowed(command(.create(job(of: "root", owner: owner)))) == [])
        }
        #expect(allowed(command(.create(job(of: SharedDirectory.agentAccount, owner: .operator)))) == [.operator])
        #expect(allowed(command(.create(job(of: "alice", owner: alice, image: "debian")))) == [])
        var half = job(of: "bob", owner: bob)
        half.rootPod?.here?.account = "alice"
        #expect(allowed(command(.create(half))) == [])
        half.spec.here = nil
        #expect(allowed(command(.create(half))) == [])
    }

    @Test func noClientMarksItsJobAsPlain() {
        for owner in everybody + [.credential(CredentialID(4))] {
            let request = command(.create(job(of: SharedDirectory.sshAccount, owner: owner)))
            #expect(AccessTable.verdict(on: request, by: owner, Facts(hasPlainJobs: true)) != .allowed)
        }
    }

    @Test func noOtherCommandMakesAPodWithAnAccount() throws {
        let pod = try #require(job(of: "alice", owner: alice).leafPod)
        let commands: [SchedulingCommand] = [
            .createPods([pod], owner: .gather("j")), .applyPods([pod], owner: nil),
            .createGather(GatherDefinition(id: "g"), pods: [pod]),
        ]
        for command in commands { #expect(allowed(.command(.scheduling(command))) == []) }
    }

    @Test func onlyTheSubmitterAndItsPodsSteerTheJob() {
        #expect(allowed(command(.retry(.absent))) == [alice])
        #expect(allowed(command(.resume)) == [alice])
        for action in [ScatterJobCommand.Action.feed(.absent), .claim, .commit(.absent)] {
            #expect(allowed(command(action)) == [alice, .pod("leaf")])
        }
        #expect(AccessTable.verdict(on: command(.retry(.absent), key: 2), by: admin, Facts()) == .unknownJob)
        #expect(allowed(.command(.scheduling(.cancelGather(id: "j")))).contains(admin))
    }

    @Test func aNewJobDoesNotInheritPodsWithAnAccount() throws {
        var (state, index) = (ReplicatedState(), UInt64(0))
        func error(of command: StateCommand) -> CoterieError? {
            index += 1
            let sent = ClientCommand(
                session: StateTests.session, sequence: index, firstOutstanding: 1, command: command)
            guard case .scheduling(let result) = StateTests.apply(&state, sent, index: index)[0].result else {
                return nil
            }
            return result.error
        }
        _ = error(of: .level(.raise(3)))
        let pod = try #require(job(of: "alice", owner: alice).rootPod)
        #expect(error(of: .scheduling(.createPods([pod], owner: .gather("j")))) == nil)
        var other = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "id", sharder: .index(1)))
        other.key = 2
        let create = StateCommand.scatter(ScatterJobCommand("j", key: 2, .create(other)))
        #expect(error(of: create)?.code == .conflict)
        #expect(error(of: .scheduling(.createGather(GatherDefinition(id: "j"), pods: [])))?.code == .conflict)
        #expect(error(of: .scheduling(.deletePods(["p"]))) == nil)
        #expect(error(of: create) == nil)
    }

    /// Nodes forward streams as the operator.
    @Test func onlyTheSubmitterAndItsPodsReachItsPods() {
        #expect(allowed(.exec(pod: "leaf")) == [alice, .operator])
        #expect(allowed(.forward(pod: "leaf")) == [alice, .operator])
        #expect(allowed(.dial(pod: "root")) == [.operator, .pod("leaf")])
        #expect(!allowed(.dial(pod: "forged")).contains(.pod("leaf")))
    }
}
