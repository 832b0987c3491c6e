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

struct InputWait {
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

    #if arch(x86_64)
        private static let reads: Set<Int> = [0, 19]  // read, readv
        private static let waits: Set<Int> = [61, 130, 202, 247]  // wait4, rt_sigsuspend, futex, waitid
        /// Maps the system call numbers of poll, epoll_wait and epoll_pwait to the index of their timeout argument,
        /// which is in milliseconds.
        private static let polls: [Int: Int] = [7: 2, 232: 3, 281: 3]
        /// Maps the system call numbers of select, pselect6 and ppoll to the index of their timeout argument, which is
        /// a pointer.
        private static let selects: [Int: Int] = [23: 4, 270: 4, 271: 2]
    #else
        private static let reads: Set<Int> = [63, 65]
        private static let waits: Set<Int> = [95, 98, 133, 260]
        private static let polls: [Int: Int] = [22: 3]
        private static let selects: [Int: Int] = [72: 4, 73: 2]
    #endif

    private let inode: ino_t

    /// - Parameter pipe: either end of the command's standard input.
    init?(pipe: Int32) {
        var info = stat()
        guard fstat(pipe, &info) == 0 else { return nil }
        inode = info.st_ino
    }

    /// The input state of a process and its descendants.
    func state(ofTree leader: Int32) -> InputState {
        guard !readPrefix(ofFile: "/proc/\(leader)/syscall", limit: 1).isEmpty else { return .listening }
        // The activities of each pipeline stage, keyed by the inode of the stage's standard input, or nil if that is no
        // pipe.
        var stages: [ino_t?: Set<Activity>] = [:]
        for process in ProcessTree(leader: leader, mark: "").members() {
            let input: ino_t? = status(of: "0", in: process).flatMap {
                $0.st_mode & S_IFMT == S_IFIFO ? $0.st_ino : nil
            }
            stages[input, default: []].formUnion(activities(of: process))
        }
        let all: Set<Activity> = Set(stages.values.joined())
        let hasBusyStage: Bool = stages.contains { $0.key != nil && $0.value.subtracting([.idle]) == [.working] }
        guard !hasBusyStage, all.contains(.reading) || all.contains(.listening) else { return .working }
        return all.isDisjoint(with: [.working, .listening, .polling]) ? .blocked : .listening
    }

    private func activities(of process: Int32) -> [Activity] {
        directoryEntries("/proc/\(process)/task").compactMap { Int32($0) }.map { activity(of: $0, in: process) }
    }

    private func activity(of thread: Int32, in process: Int32) -> Activity {
        // The call's number and its six arguments in hexadecimal, or "running".
        let fields: [String] = readPrefix(ofFile: "/proc/\(process)/task/\(thread)/syscall", limit: 256)
            .split(separator: 32).map { String(decoding: $0, as: UTF8.self) }
        let arguments: [UInt64] = fields.dropFirst().prefix(6).compactMap { UInt64($0.dropFirst(2), radix: 16) }
        guard arguments.count == 6, let call = Int(fields[0]) else { return .working }
        if InputWait.waits.contains(call) { return .idle }
        if InputWait.reads.contains(call) {
            guard let file = status(of: String(arguments[0]), in: process), file.st_mode & S_IFMT == S_IFIFO else {
                return .working
            }
            return file.st_ino == inode ? .reading : .draining
        }
        let hasNoTimeout: Bool? =
            InputWait.polls[call].map { Int32(truncatingIfNeeded: arguments[$0]) < 0 }
            ?? InputWait.selects[call].map { arguments[$0] == 0 }
        // A select without descriptors is a sleep.
        guard let hasNoTimeout, InputWait.selects[call] == nil || arguments[0] != 0 else { return .working }
        // The thread runs an event loop, which may be waiting for any of the process's descriptors.
        let files: [stat] = directoryEntries("/proc/\(process)/fd").filter { $0 != "2" }
            .compactMap { status(of: $0, in: process) }
        let hasPipe: Bool = files.contains { $0.st_mode & S_IFMT == S_IFIFO && $0.st_ino == inode }
        guard hasNoTimeout, !files.contains(where: { $0.st_mode & S_IFMT == S_IFSOCK }) else {
            return hasPipe ? .listening : .polling
        }
        return hasPipe ? .reading : .draining
    }

    private func status(of descriptor: String, in process: Int32) -> stat? {
        var info = stat()
        return stat("/proc/\(process)/fd/\(descriptor)", &info) == 0 ? info : nil
    }
}
