// The threads of a command that handle its requests, and the calls in which they wait when it has none. Comparing with
// these takes a few system calls, however many other threads the command has and whatever those do.

struct IdleThreads {
    struct Member {
        var files: ThreadFiles
        var call: ThreadCall
        /// Whether the thread waits for the command's input or for an earlier stage of its pipeline.
        var awaitsInput: Bool
        var writtenBytes: UInt64
    }

    enum Comparison {
        case same
        case running
        /// A thread is in a call in which none was while the command was idle.
        case unusual
        case different
    }

    private struct Place: Hashable {
        var process: Int32
        var call: ThreadCall
    }

    /// After this many answers in a row from a lone thread, its bytes are no longer counted. That halves the cost.
    private static let loneAnswers: Int = 64

    /// The command's state while its threads are in these calls.
    let state: InputState
    /// Those that await input come first. Once such a thread waits, it has woken those to which it hands work.
    private var members: [Member]
    /// Calls are not tied to threads, because a runtime such as Go's moves work between them.
    private let inputWaits: [Place]
    private let idleCalls: Set<Place>
    private var outputBytes: UInt64
    private var matches: Int = 0

    /// - Parameter outputBytes: how much output the command has written so far.
    init(_ members: [Member], state: InputState, outputBytes: UInt64, after earlier: IdleThreads?) {
        func place(_ member: Member) -> Place { Place(process: member.files.process, call: member.call) }
        self.members = members.filter(\.awaitsInput) + members.filter { !$0.awaitsInput }
        (self.state, self.outputBytes) = (state, outputBytes)
        inputWaits = Array(Set(members.filter(\.awaitsInput).map(place)))
        let kept: [Place] = (earlier?.idleCalls ?? []).filter { old in
            members.contains { $0.files.process == old.process }
        }
        idleCalls = Set(kept + members.map(place))
    }

    /// The result is `same` only if these threads can have written all the new output. Otherwise another thread or process
    /// takes part in requests, and may write more.
    mutating func compare(outputBytes: UInt64) -> Comparison {
        var missing: [Place] = inputWaits
        for member in members {
            let place: Place = Place(process: member.files.process, call: member.files.call)
            guard idleCalls.contains(place) else { return place.call == .running ? .running : .unusual }
            missing.removeAll { $0 == place }
        }
        guard missing.isEmpty else { return .different }
        guard members.count > 1 || matches < IdleThreads.loneAnswers else { return .same }
        let counts: [UInt64] = members.map { $0.files.writtenBytes ?? $0.writtenBytes }
        let written: UInt64 = zip(counts, members).reduce(0) { $0 &+ $1.0 &- $1.1.writtenBytes }
        guard written >= outputBytes - self.outputBytes else { return .different }
        for index in members.indices { members[index].writtenBytes = counts[index] }
        (self.outputBytes, matches) = (outputBytes, matches + 1)
        return .same
    }
}
