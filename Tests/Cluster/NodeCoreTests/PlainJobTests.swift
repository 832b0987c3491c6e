// Which jobs `up --like-ssh` makes plain processes, and what the nodes say of themselves.
import Model
import Protocol
import ScatterJobs
import Scheduling
import Testing

@testable import NodeCore

@Suite struct PlainJobTests {
    private func isPlain(
        level: Int = FeatureLevel.plainJobs, owner: String = "", _ change: (inout PodSpec) -> Void = { _ in }
    )
        -> Bool
    {
        var state = ReplicatedState()
        let commands: [StateCommand] = [
            .level(.raise(level)), .scheduling(ReplicatedHostList.command(storing: ["likeSsh": true])),
        ]
        for (index, command) in zip(UInt64(1)..., commands) {
            let sent = ClientCommand(
                session: StateTests.session, sequence: index, firstOutstanding: 1, command: command)
            _ = StateTests.apply(&state, sent, index: index)
        }
        var job = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .index(1)))
        var pod = PodSpec(name: "p", containers: [ContainerSpec(name: "c", image: ImageReference.host)])
        job.rootPod = pod
        change(&pod)
        (job.leafPod, job.owner) = (pod, owner)
        guard
            case .create(let made) = state.addingLoginEnvironment(to: ScatterJobCommand("j", key: 1, .create(job)))
                .action
        else { return false }
        #expect(made.rootPod?.isOfPlainJob == made.leafPod?.isOfPlainJob)
        return made.leafPod?.isOfPlainJob == true
    }

    @Test func onlyTheOwnersJobsThatNeedNoSandboxArePlain() {
        #expect(isPlain())
        #expect(!isPlain(level: FeatureLevel.plainJobs - 1))
        #expect(!isPlain(owner: Authority.credential(CredentialID(1)).jobOwner))
        #expect(!isPlain { $0.containers[0].image = "debian" })
        #expect(!isPlain { $0.initContainers = $0.containers })
        #expect(!isPlain { $0.annotations[PodSpec.egressAnnotation] = "none" })
    }

    @Test func isolationSharesItsByteWithTheUnenforcedLimits() {
        var meta = GossipMeta(state: .member, expect: 1)
        for unenforced: UnenforcedResources in [[], .cpu, [.cpu, .memory]] {
            for isolation: NodeIsolation in [[], .runsPlainJobs, [.hosted, .sharesAccount, .unsandboxed]] {
                (meta.unenforced, meta.isolation) = (unenforced, isolation)
                #expect(GossipMeta(decoding: meta.encoded) == meta)
            }
        }
    }

    @Test func aLoginIsToldOfTheWeakestNode() {
        func warning(beside other: NodeIsolation) -> String {
            LoginExposure(nodes: [("a", [.sharesAccount, .hosted]), ("b", other)], hasLoginEnvironment: false)
                .warning(for: .runner, user: "ada") ?? ""
        }
        #expect(warning(beside: []).contains("only the system's folders"))
        #expect(warning(beside: .sharesAccount) == warning(beside: []))
        #expect(warning(beside: [.sharesAccount, .hosted, .unsandboxed]).hasSuffix("--sandbox none on b"))
    }
}
