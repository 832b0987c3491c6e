// Executes the pipelined commands of a connection as one command of the replicated log. Execution stops at the first
// command that the connection's session must handle itself, such as a reserve that has to wait. So a client sees the
// same results as if each command had been proposed separately.
import Model

extension QueueMachine {
    mutating func pipeline(_ commands: [QueueCommand], index: UInt64, _ payload: [UInt8]?) -> QueueResult {
        var results: [QueueResult] = []
        results.reserveCapacity(commands.count)
        var bytes = 0
        var reservations = 0
        for command in commands {
            guard wouldSucceed(command) else { break }
            let result = execute(command, index: index, payload)
            results.append(result)
            guard case .reserve(_, _, let count) = command, case .reserved(let jobs) = result else { continue }
            bytes = jobs.reduce(bytes) { $0 + $1.body.count }
            reservations += jobs.count
            if jobs.count < count || bytes >= QueueLimits.reserveBytes || reservations >= QueueLimits.reserveCount {
                break
            }
        }
        return .pipeline(results)
    }

    private func wouldSucceed(_ command: QueueCommand) -> Bool {
        switch command {
        case .put(let jobs): refusal(of: jobs) == nil
        // A very large job is reserved outside the pipeline; otherwise the reply could exceed the size of a frame.
        case .reserve(let tubes, _, _): hasReady(tubes) && !isNextLarge(tubes)
        case .delete(let id, let lease): isHeld(id, under: lease)
        case .release(let id, let lease, _, _), .bury(let id, let lease, _), .touch(let id, let lease):
            isHeld(id, under: lease)
        case .complete(let id, let lease, _), .giveBack(let id, let lease, _):
            slot(of: id).map { store[$0].isAhead && leases[$0]?.token == lease } ?? false
        case .reserveJob, .kick, .kickJob, .pause, .purge, .setTube, .releaseHolder, .pipeline, .putAwaited, .fail,
            .cancel, .reserveAhead, .interrupt:
            false
        }
    }

    /// Whether the job is unfinished, although this lease on it has ended. False until this state has granted the lease.
    public func hasOutlived(_ id: UInt64, lease: UInt64) -> Bool {
        lease <= lastToken && slot(of: id) != nil && !isHeld(id, under: lease)
    }

    /// Whether the job is reserved under this lease, or, if `lease` is nil, exists and is not reserved.
    private func isHeld(_ id: UInt64, under lease: UInt64?) -> Bool {
        slot(of: id).map { leases[$0]?.token == lease } ?? false
    }

    private func isNextLarge(_ tubes: [String]) -> Bool {
        tubes.contains { name in
            guard let tube = tubeIndex[name], let slot = tubeTable[tube]?.ready.first else { return false }
            return store[slot].body.count > QueueLimits.reserveBytes
        }
    }
}
