// Metrics about the commands that clients gave to this node.
import Model
import Protocol

package struct CommandMetrics: Sendable {
    package enum Kind: Int, CaseIterable {
        case queue, election, pod, other

        init(_ command: StateCommand) {
            switch command {
            case .queue: self = .queue
            case .lease: self = .election
            case .scheduling: self = .pod
            case .scatter, .credential, .level, .tick, .endSession: self = .other
            }
        }
    }

    /// How long commands took until their answer, by ``Kind``. Commands that wait for a job or a lease are left out,
    /// because their time says nothing about the cluster.
    package private(set) var times = Array(repeating: Histogram.ofRequests, count: Kind.allCases.count)
    package private(set) var failures: [CoterieError.Code: UInt64] = [:]
    /// How often a command was given to a leader again, because no answer had come.
    package internal(set) var resent: UInt64 = 0

    mutating func ended(_ command: ClientCommand, after time: TimeSpan, _ result: Result<StateResult, CoterieError>) {
        if case .failure(let error) = result { failures[error.code, default: 0] += 1 }
        if command.wait == nil { times[Kind(command.command).rawValue].add(time) }
    }
}
