// A pod gets no further queue jobs during `drain --finish` of its node, before it or its containers are replaced, and while
// it rests after failed jobs in a rollout. Its reserve commands are held back, as if the queues were empty.
import Model
import Protocol
import Queues
import Scheduling

/// The reserve commands of this node's pods.
struct PodReserves: Sendable {
    /// How long after an answer its jobs may be missing from this node's state.
    fileprivate static let applyLag: TimeSpan = .seconds(1)

    fileprivate struct Reserve: Sendable {
        var pod: String
        var command: ClientCommand
        var origin: CommandOrigin
        var until: MonotonicTime
    }

    fileprivate var withheld: [Reserve] = []
    /// Those that were submitted and have no answer yet.
    fileprivate var submitted: [CommandOrigin: Reserve] = [:]
    fileprivate var pausedPods: Set<String> = []
    /// By pod: the holders under which it has got jobs, and when it last got some.
    fileprivate var grants: [String: (holders: Set<UInt64>, at: MonotonicTime)] = [:]

    mutating func cancel(_ matches: (CommandOrigin) -> Bool) {
        withheld.removeAll { matches($0.origin) }
        for origin in submitted.keys where matches(origin) { submitted[origin] = nil }
    }

    mutating func endWait(of origin: CommandOrigin, now: MonotonicTime) {
        for at in withheld.indices where withheld[at].origin == origin { withheld[at].until = now }
        submitted[origin]?.until = now
    }
}

extension QueueCommand {
    /// The holder for which this command asks for the next jobs; nil for all other commands.
    fileprivate var reservingHolder: UInt64? {
        switch self {
        case .reserve(_, let holder, 1...), .reserveAhead(_, let holder, 1...): holder
        default: nil
        }
    }
}

extension NodeCore {
    /// Notes a command of a pod. Returns true if it is held back, and so must not be submitted.
    mutating func withholds(_ command: ClientCommand, from authority: Authority, origin: CommandOrigin) -> Bool {
        guard case .pod(let pod) = authority, case .queue(let queue) = command.command else { return false }
        // The session then sends the commands one by one.
        if case .pipeline(let parts) = queue, parts.contains(where: { $0.reservingHolder != nil }), isPaused(pod),
            state.earlierReply(to: command) == nil
        {
            answer(origin, .success(.queue(.pipeline([]))))
            return true
        }
        jobOutcomes.count(queue, of: pod, in: state.queues, now: now)
        guard queue.reservingHolder != nil else { return false }
        let reserve = PodReserves.Reserve(
            pod: pod, command: command, origin: origin, until: now + (command.wait ?? .zero))
        // Do not hold back the repetition of a reserve that was already applied: it must get the same jobs again.
        guard isPaused(pod), state.earlierReply(to: command) == nil else {
            podReserves.submitted[origin] = reserve
            return false
        }
        podReserves.withheld.append(reserve)
        return true
    }

    /// Notes the answer to a command. Returns true if it is held back, because a pause has ended the command's wait early.
    mutating func withholds(_ result: Result<StateResult, CoterieError>, for origin: CommandOrigin) -> Bool {
        guard !podReserves.submitted.isEmpty, let reserve = podReserves.submitted.removeValue(forKey: origin),
            case .success(.queue(.reserved(let jobs))) = result,
            case .queue(let queue) = reserve.command.command, let holder = queue.reservingHolder
        else { return false }
        guard jobs.isEmpty else {
            var holders: Set<UInt64> = podReserves.grants[reserve.pod]?.holders ?? []
            // Each connection of the queue protocol is a holder of its own.
            if holders.count >= 256, !holders.contains(holder) { holders = holders.filter(state.queues.holdsJobs) }
            podReserves.grants[reserve.pod] = (holders.union([holder]), now)
            jobOutcomes.give(jobs, to: reserve.pod)
            return false
        }
        guard podReserves.pausedPods.contains(reserve.pod), reserve.until > now else { return false }
        podReserves.withheld.append(reserve)
        return true
    }

    private func isPaused(_ pod: String) -> Bool {
        podReserves.pausedPods.contains(pod) || state.scheduling.has(.finishing, options.id)
            || jobOutcomes.isResting(pod, now: now)
    }

    mutating func pauseReserves(of pod: String, _ isPaused: Bool) {
        guard isPaused else { return _ = podReserves.pausedPods.remove(pod) }
        podReserves.pausedPods.insert(pod)
        for reserve in podReserves.submitted.values where reserve.pod == pod {
            router.endWait(of: reserve.origin, now: now)
        }
    }

    mutating func forgetReserves(of pod: String) { podReserves.grants[pod] = nil }

    /// Whether a pod of this node holds a queue job, or may be about to get one.
    public func hasJobs(_ name: String) -> Bool {
        if podReserves.submitted.values.contains(where: { $0.pod == name }) { return true }
        if let grant = podReserves.grants[name],
            now - grant.at < PodReserves.applyLag || grant.holders.contains(where: state.queues.holdsJobs)
        {
            return true
        }
        // The pod may have got its jobs under an earlier agent.
        return state.scheduling.pod(named: name).map(WorkerIndex(state.queues).isBusy) ?? false
    }

    mutating func settleWithheldReserves() {
        guard !podReserves.withheld.isEmpty else { return }
        let all: [PodReserves.Reserve] = podReserves.withheld
        podReserves.withheld = []
        for var reserve in all {
            if reserve.until <= now {
                answer(reserve.origin, .success(.queue(.reserved([]))))
            } else if isPaused(reserve.pod) {
                podReserves.withheld.append(reserve)
            } else {
                reserve.command.wait = reserve.until - now
                podReserves.submitted[reserve.origin] = reserve
                submit(reserve.command, origin: reserve.origin)
            }
        }
    }
}
