// Queues that reach their memory limit during faults. Puts are refused then, and nothing else is.
import Model
import NodeCore
import Protocol

extension World {
    /// Checks a command that was refused because the queues are full. Only puts may be refused. A refused put must
    /// never be executed, unless the client sent it more than once, in which case another copy may have been accepted.
    func checkRefusal(_ error: CoterieError, of operation: SimulatedOperation, _ client: SimulatedClient) throws {
        guard settings.queueMemory != nil, error.code == .busy,
            case .command(let command, let lane, let sequence) = operation.kind
        else { return }
        guard case .queue(.put) = command else { throw Violation("full queues refuse \(command): \(error)") }
        statistics.refusedPuts += 1
        guard operation.unresolvedSends == 1 else { return }
        try oracle.refused(ClusterOracle.Command(session: client.lanes[lane].id, sequence: sequence))
    }
}

extension ClusterOracle {
    mutating func refused(_ command: Command) throws {
        guard !isExecuted(command) else { throw Violation("a put was refused, and is in the log") }
        refusedPuts.insert(command)
    }

    /// Checks that the queued jobs take at most twice the memory limit. The limit itself may be exceeded for two
    /// reasons. Puts may have been in flight when the leader reached it. Also, this check measures the simulator's own
    /// replica, which compacts the jobs' bodies at other times than the leader does.
    func checkMemory(_ world: World) throws {
        guard let limit = world.settings.queueMemory, replica.queueBytes > 2 * limit else { return }
        throw Violation("the jobs take \(replica.queueBytes) bytes, and the limit is \(limit)")
    }
}
