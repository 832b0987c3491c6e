// What the agent adds to the list of problems: the wall clock, the flows, and what it finds on its host.
import Glibc
import Model
import NodeCore
import NodeDocuments
import NodeFiles
import Pods
import Protocol

extension Agent {
    func answerProblems(for id: RequestID, _ authority: Authority) {
        findTrouble { [self] troubled, tunnels in
            let now: UInt64 = wallClockMilliseconds()
            let make: ListMaker.Making = { [shippers = flows.shippers] core in
                switch core.problems(
                    for: authority, wallClock: now, flows: troubled, shippers: shippers, tunnels: tunnels)
                {
                case .success(let document): .success(document.utf8)
                case .failure(let error): .failure(error)
                }
            }
            guard [.pods, .gathers, .queues].contains(where: core.isLongList) else {
                return clients.respond(id, make(core))
            }
            lists.make(Reading(.problems, by: authority), with: make) { [weak self] in self?.clients.respond(id, $0) }
        }
    }

    /// Refreshes the notices of pods and the flows, and checks whether the host lacks nftables. Called twice a second.
    func lookForProblems() {
        pods.reviewNotices()
        followFlows()
        // Look for `nft` at the same paths as `coterie-init` does.
        let isMissing: Bool = !["/usr/sbin/nft", "/sbin/nft"].contains { (path: String) in access(path, X_OK) == 0 }
        let lacksNftables: Bool = isMissing && core.isolation.isDisjoint(with: [.unsandboxed, .onlyPlainJobs])
        if lacksNftables != core.lacksNftables { input(.lacksNftables(lacksNftables)) }
    }
}
