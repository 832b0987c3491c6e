// Counts the commands that a pod sends in beanstalkd's protocol. The node does that, and not the queue ambassador,
// because an ambassador without a holder number only relays their bytes.
import Model
import NodeCore
import Protocol
import Queues

final class PodQueueFlows {
    /// Puts have an account of their own, so that the reserves of the same pod do not hide that all puts fail.
    private var puts: FlowAccount = FlowAccount("queue puts", unit: "jobs")
    private var others: FlowAccount = FlowAccount("other queue commands", unit: "commands")

    var accounts: [FlowAccount] { [puts, others].filter { !$0.isUnused } }

    func count(_ command: QueueCommand, _ result: Result<StateResult, CoterieError>) {
        switch (command, result) {
        case (.pipeline(let commands), .success(.queue(.pipeline(let results)))):
            for (part, outcome) in zip(commands, results) { count(part, .success(.queue(outcome))) }
        case (.pipeline(let commands), _): for part in commands { count(part, result) }
        case (.put(let jobs), _): PodQueueFlows.add(jobs.count, result, to: &puts)
        default: PodQueueFlows.add(1, result, to: &others)
        }
    }

    private static func add(_ count: Int, _ result: Result<StateResult, CoterieError>, to account: inout FlowAccount) {
        switch result {
        case .success(.queue(.refused(_, let reason))): account.fail(reason, count: count)
        case .success: account.delivered += count
        case .failure(let error): account.fail(error.message, count: count)
        }
    }
}
