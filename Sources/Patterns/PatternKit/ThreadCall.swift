// What a thread waits for, according to the system call that /proc shows for it.
import Glibc

enum ThreadCall: Hashable {
    /// The thread computes or has ended, or /proc hides its call.
    case running
    case read(descriptor: UInt64)
    /// Waits for any of several descriptors.
    case poll(hasTimeout: Bool)
    /// Waits for another thread.
    case lock(hasTimeout: Bool)
    /// Waits for a child process or a signal.
    case wait
    /// Sleeps, or waits for a disk or the network.
    case other

    #if arch(x86_64)
        private static let reads: [Int] = [0, 19, 275, 276]  // read, readv, splice, tee
        private static let waits: [Int] = [61, 130, 247]  // wait4, rt_sigsuspend, waitid
        private static let futex: Int = 202
        /// Maps the system call numbers of poll, epoll_wait and epoll_pwait to the index of their timeout argument,
        /// which is in milliseconds.
        private static let polls: [Int: Int] = [7: 2, 232: 3, 281: 3]
        /// Maps the system call numbers of select, pselect6, ppoll and epoll_pwait2 to the index of their timeout
        /// argument, which is a pointer.
        private static let selects: [Int: Int] = [23: 4, 270: 4, 271: 2, 441: 3]
    #else
        private static let reads: [Int] = [63, 65, 76, 77]
        private static let waits: [Int] = [95, 133, 260]
        private static let futex: Int = 98
        private static let polls: [Int: Int] = [22: 3]
        private static let selects: [Int: Int] = [72: 4, 73: 2, 441: 3]
    #endif

    /// - Parameter text: a thread's file `syscall`: the call's number and its six arguments in hexadecimal, or "running".
    init(text: UnsafePointer<CChar>) {
        var rest: UnsafeMutablePointer<CChar>?
        let number: Int = strtol(text, &rest, 10)
        func argument(_ index: Int) -> UInt64 {
            var (next, value): (UnsafeMutablePointer<CChar>?, UInt64) = (rest, 0)
            for _ in 0...index { if let start = next { value = UInt64(strtoul(start, &next, 16)) } }
            return value
        }
        if UnsafePointer(rest) == text || number < 0 {
            self = .running
        } else if ThreadCall.reads.contains(number) {
            self = .read(descriptor: argument(0))
        } else if number == ThreadCall.futex {
            self = .lock(hasTimeout: argument(3) != 0)
        } else if let index = ThreadCall.polls[number] {
            self = .poll(hasTimeout: Int32(truncatingIfNeeded: argument(index)) >= 0)
        } else if let index = ThreadCall.selects[number] {
            // A select without descriptors is a sleep.
            self = argument(0) == 0 ? .other : .poll(hasTimeout: argument(index) != 0)
        } else {
            self = ThreadCall.waits.contains(number) ? .wait : .other
        }
    }
}
