// Distinguishes a command that waits for input from one that is slow, using the system calls that /proc shows for its
// threads.
import EventLoop
import Glibc

package enum InputState: Sendable {
    /// No thread of the command waits for its input, or a later stage of its pipeline is busy.
    case working
    /// A thread waits, or may be waiting, for input, but the command may also have other work. This is also the result
    /// if /proc hides the system calls.
    case listening
    /// A thread waits for the input, and no thread has anything else to do.
    case blocked
}

final class InputWait {
    private enum Activity {
        /// Waits for the pipe that is the command's standard input.
        case reading
        /// Waits for another thread or process of the command.
        case idle
        /// Waits for another pipe.
        case draining
        /// Waits for descriptors other than the pipe, or for a timeout.
        case polling
        /// Computes, sleeps, or waits for a disk or the network.
        case working
        /// Waits for several events at once, one of which may be data on the command's standard input.
        case listening
    }

    private struct Thread {
        var id: Int32
        var process: Int32
        var call: ThreadCall
        var activity: Activity

        var isPolling: Bool { if case .poll = call { true } else { false } }
        var readsDirectly: Bool { activity == .reading && !isPolling }
    }

    /// Whether the kernel lists the children of a process, which is much faster than searching all processes.
    private static let listsChildren: Bool = access("/proc/thread-self/children", F_OK) == 0
    /// The most ``IdleThreads``. Each keeps two descriptors open.
    private static let idleLimit: Int = 64

    /// Whether the latest look has found one of the ``IdleThreads`` busy in a way that the idle command never was.
    private(set) var isUnusual: Bool = false

    private let inode: ino_t
    private let leader: Int32
    private var idle: IdleThreads?
    /// The threads that the latest look has found. Empty if it has only compared the ``IdleThreads``.
    private var surveyed: [Thread] = []
    /// Whether the idle command waits in a plain read. Its event loops then wait for something else.
    private var readsDirectly: Bool = false

    /// - Parameter pipe: either end of the standard input of the process `leader`.
    init?(pipe: Int32, leader: Int32) {
        var info: stat = stat()
        guard fstat(pipe, &info) == 0 else { return nil }
        (inode, self.leader) = (info.st_ino, leader)
    }

    /// Whether all processes of the command, including orphans, do nothing but wait for input.
    var isBlocked: Bool { survey(ProcessTree(leader: leader, mark: "").members()).state == .blocked }

    /// The input state of the command and its descendants.
    /// - Parameters:
    ///   - outputBytes: how much output the command has written so far.
    ///   - isEarly: whether the caller will look again in microseconds, so that a running thread needs no closer look.
    func state(outputBytes: UInt64, isEarly: Bool) -> InputState {
        surveyed = []
        let comparison: IdleThreads.Comparison? = idle?.compare(outputBytes: outputBytes)
        isUnusual = comparison == .running || comparison == .unusual
        if comparison == .same, let idle { return idle.state }
        if comparison == .running, isEarly { return .working }
        let state: InputState
        (state, surveyed) = survey(
            InputWait.listsChildren ? ProcessTree.family(of: leader) : ProcessTree(leader: leader, mark: "").members())
        return state
    }

    /// Takes what the latest look has found as the state of the command without a request. From now on, only threads that
    /// wait for input or have written something count. A thread that is busy even now does background work.
    func rememberIdleState(outputBytes: UInt64) {
        guard !surveyed.isEmpty else { return }
        defer { surveyed = [] }
        readsDirectly = surveyed.contains(where: \.readsDirectly)
        var (members, state): ([IdleThreads.Member], InputState) = ([], .blocked)
        for thread in surveyed where thread.activity != .working {
            let files: ThreadFiles = ThreadFiles(thread.id, in: thread.process)
            let awaitsInput: Bool =
                thread.isPolling
                ? !readsDirectly && [.reading, .listening].contains(thread.activity)
                : [.reading, .draining].contains(thread.activity)
            guard case let written = files.writtenBytes ?? 0, awaitsInput || written > 0 else { continue }
            if thread.isPolling, [.listening, .polling].contains(thread.activity) { state = .listening }
            members.append(.init(files: files, call: thread.call, awaitsInput: awaitsInput, writtenBytes: written))
            guard members.count <= InputWait.idleLimit else { return idle = nil }
        }
        idle =
            members.contains(where: \.awaitsInput)
            ? IdleThreads(members, state: state, outputBytes: outputBytes, after: idle) : nil
    }

    private func survey(_ processes: [Int32]) -> (state: InputState, threads: [Thread]) {
        guard !readPrefix(ofFile: "/proc/\(leader)/syscall", limit: 1).isEmpty else { return (.listening, []) }
        // The activities of each pipeline stage, keyed by the inode of the stage's standard input, or nil if that is no
        // pipe.
        var stages: [ino_t?: Set<Activity>] = [:]
        var found: [Thread] = []
        for process in processes {
            let threads: [Thread] = directoryEntries("/proc/\(process)/task").compactMap { Int32($0) }
                .map { thread($0, in: process) }
            stages[pipe(0, in: process), default: []].formUnion(threads.map(\.activity))
            found += threads
        }
        let all: Set<Activity> = Set(stages.values.joined())
        let hasBusyStage: Bool = stages.contains { $0.key != nil && $0.value.subtracting([.idle]) == [.working] }
        let hasReader: Bool =
            readsDirectly ? found.contains(where: \.readsDirectly) : !all.isDisjoint(with: [.reading, .listening])
        guard !hasBusyStage, hasReader else { return (.working, found) }
        return (all.isDisjoint(with: [.working, .listening, .polling]) ? .blocked : .listening, found)
    }

    private func thread(_ id: Int32, in process: Int32) -> Thread {
        let files: ThreadFiles = ThreadFiles(id, in: process)
        let call: ThreadCall = files.call
        let activity: Activity =
            switch call {
            case .running, .other: .working
            case .wait, .lock(hasTimeout: false): .idle
            // Many runtimes sleep in this way. But their own helper threads do so too, and those write nothing.
            case .lock(hasTimeout: true): files.writtenBytes ?? 0 > 0 ? .polling : .idle
            case .read(let descriptor):
                pipe(descriptor, in: process).map { $0 == inode ? .reading : .draining } ?? .working
            case .poll(let hasTimeout): eventLoop(in: process, hasTimeout: hasTimeout)
            }
        return Thread(id: id, process: process, call: call, activity: activity)
    }

    /// An event loop may be waiting for any of the process's descriptors.
    private func eventLoop(in process: Int32, hasTimeout: Bool) -> Activity {
        let files: [stat] = directoryEntries("/proc/\(process)/fd").filter { $0 != "2" }
            .compactMap { status(of: $0, in: process) }
        let hasPipe: Bool = files.contains { $0.st_mode & S_IFMT == S_IFIFO && $0.st_ino == inode }
        guard !hasTimeout, !files.contains(where: { $0.st_mode & S_IFMT == S_IFSOCK }) else {
            return hasPipe ? .listening : .polling
        }
        return hasPipe ? .reading : .draining
    }

    /// The inode of a descriptor, if it is a pipe.
    private func pipe(_ descriptor: UInt64, in process: Int32) -> ino_t? {
        status(of: String(descriptor), in: process).flatMap { $0.st_mode & S_IFMT == S_IFIFO ? $0.st_ino : nil }
    }

    private func status(of descriptor: String, in process: Int32) -> stat? {
        var info: stat = stat()
        return stat("/proc/\(process)/fd/\(descriptor)", &info) == 0 ? info : nil
    }
}
