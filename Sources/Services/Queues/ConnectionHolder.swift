// A holder number says who has reserved a job. These are the bits of the number for a connection of the beanstalkd
// protocol (first row) and for a container (second row):
//
//     63 62                         33 32                            1 0
//     ┌─┬─────────────────────────────┬────────────────────────────────┬─┐
//     │0│ run of the agent            │ connection                     │0│
//     ├─┼─────────────────────────────┴────────────────────────────────┼─┤
//     │1│ hash of the container's pod and place in the pod             │0│
//     └─┴──────────────────────────────────────────────────────────────┴─┘
//
// When a connection closes, its agent releases the connection's jobs. If an agent is killed, the leader releases the
// jobs of all that agent's connections, which it recognises by the agent's run (an id of one start of the agent). A
// container can outlive its agent, and keeps its number. Both kinds of number are even and can be guessed, so only
// agents may release all jobs of such a holder. Other clients choose a random odd number, and release their jobs
// themselves.
import Model

/// The part of the number that all connections of one agent's process share.
public struct ConnectionHolders: Hashable, Sendable {
    /// Identifies the agent's process. Less than 2³⁰.
    public let run: UInt32

    public init(run: UInt32) { self.run = run & (1 << 30 - 1) }

    /// The run of a holder number. Nil if the number does not belong to a connection.
    public init?(of holder: UInt64) {
        guard holder != 0, holder & 1 == 0, holder >> 63 == 0 else { return nil }
        run = UInt32(holder >> 33)
    }

    public func holder(ofConnection number: UInt64) -> UInt64 { UInt64(run) << 33 | (number & (1 << 32 - 1)) << 1 }
}

/// The holder numbers of containers.
public enum ContainerHolder {
    public static func number(hash: UInt64) -> UInt64 { 1 << 63 | (hash >> 2) << 1 }
}

extension QueueMachine {
    /// Whether only agents may release all the jobs that this holder has reserved.
    public static func isHeldThroughAgent(_ holder: UInt64) -> Bool { holder != 0 && holder & 1 == 0 }

    public func holdsJobs(_ holder: UInt64) -> Bool { holders[holder] != nil }

    /// The holder numbers of all connections that hold jobs, sorted.
    public var connectionsWithJobs: [UInt64] {
        holders.keys.filter { ConnectionHolders(of: $0) != nil }.sorted()
    }
}
