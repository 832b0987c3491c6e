// What missing tunnels of `up --through-ssh` add to the list of problems.
import Model
import NodeCore
import Wire

extension ProblemList {
    private var upCommand: [String] {
        ["up", "--detach", "--name", state.hostList?["cluster"]?.stringValue ?? "coterie"]
    }

    var refusedLogins: [Problem] {
        tunnels.filter(\.isRefusal).map { fault in
            Problem(
                kind: .refusedLogin, object: ("Node", fault.to), source: .status,
                message: "node \(fault.from) cannot log in to \(fault.to) through ssh", lastError: fault.reason,
                remedy: "it is tried rarely, to avoid a ban; this command restores the keys, and tries at once",
                command: upCommand)
        }
    }

    /// Adds ssh's reason to the problem of a node that others do not reach.
    func explainedByTunnels(_ problem: Problem) -> Problem {
        let name: String = problem.object.name
        guard [.nodeDown, .nodeUnreachable].contains(problem.kind), state.hasTunnels else { return problem }
        var explained: Problem = problem
        let faults: [TunnelFault] = tunnels.filter { !$0.isRefusal }
        if let fault = faults.first(where: { $0.to == name }) ?? faults.first(where: { $0.from == name }) {
            explained.lastError = (problem.lastError.map { $0 + "; " } ?? "") + "from \(fault.from): \(fault.reason)"
        }
        if problem.kind == .nodeUnreachable {
            explained.remedy =
                "check its disk, and that one host of each pair reaches the other's sshd; this command restarts missing tunnels"
            explained.command = upCommand
        }
        return explained
    }
}
