// Starts child processes, connects their input and output to the loop, and reports how they end.
import CPlatform
import CUV
import Glibc
import Model

/// A child process. A pidfd reports its end instead of SIGCHLD, so other children of this process are not affected.
public final class ChildProcess: LoopHandleOwner {
    public enum Stream: Sendable {
        /// `/dev/null`.
        case null
        /// The same stream as in this process.
        case inherit
        /// A pipe to this process.
        case pipe
        /// The given descriptor. The caller still owns it.
        case descriptor(Int32)
    }

    public enum ExitStatus: Hashable, Sendable, CustomStringConvertible {
        case exited(Int32)
        case signaled(Int32)

        init(waitStatus: Int32) {
            let signal = waitStatus & 0x7F
            self = signal == 0 ? .exited((waitStatus >> 8) & 0xFF) : .signaled(signal)
        }

        /// The exit code that a shell would report: 128 + signal for a signal.
        public var shellCode: Int32 {
            switch self {
            case .exited(let code): code
            case .signaled(let signal): 128 + signal
            }
        }

        public var description: String {
            switch self {
            case .exited(let code): "exit code \(code)"
            case .signaled(let signal): "signal \(signal)"
            }
        }
    }

    public struct Options: Sendable {
        /// A path, or a name to look up in PATH.
        public var program: String
        /// The name that the program sees as its own. Nil means ``program``.
        public var name: String?
        /// The arguments, without the program's name.
        public var arguments: [String]
        /// Variables as `NAME=value`. Nil means the environment of this process.
        public var environment: [String]?
        public var directory: String?
        public var input: Stream = .null
        public var output: Stream = .inherit
        public var error: Stream = .inherit
        /// Descriptors that the child receives as 3, 4, … The caller still owns them. The child gets no other
        /// descriptors.
        public var extraDescriptors: [Int32] = []
        public var newProcessGroup = false
        public var newSession = false
        /// Signal that the child receives when the thread that started it ends (the loop's thread), at the latest when
        /// this process ends. 0 for none.
        public var parentDeathSignal: Int32 = 0
        /// The user and group to run the child as. If either is set, the child gives up all supplementary groups.
        public var user: UInt32?
        public var group: UInt32?
        /// The least niceness of the child, and of its session if that is new. 0 changes nothing.
        public var niceness: Int32 = 0
        /// Makes the child and its descendants the out-of-memory killer's first choice, so that their supervisor
        /// survives to report the kill.
        public var isKilledFirst: Bool = false
        /// The child's soft resource limits, in the order of the resources. Empty keeps those of this process.
        public var limits: [UInt64] = []

        public init(program: String, arguments: [String] = [], environment: [String]? = nil, directory: String? = nil) {
            self.program = program
            self.arguments = arguments
            self.environment = environment
            self.directory = directory
        }
    }

    public let pid: Int32
    private let isGroupLeader: Bool
    private let box: HandleBox<uv_poll_t, ChildProcess>
    private let pidfd: Int32
    private var onExit: ((ExitStatus) -> Void)?
    public private(set) var hasEnded = false
    /// Once it has ended: the largest resident set of the process or of any descendant that it waited for, in bytes.
    public private(set) var peakMemory: UInt64 = 0
    /// Once it has ended: the CPU time of the process and of all descendants that it waited for.
    public private(set) var cpuMilliseconds: Int = 0
    /// The ends of the pipes that belong to this process, if the options requested pipes. The streams do not read yet.
    public private(set) var input: ByteStream?
    public private(set) var output: ByteStream?
    public private(set) var error: ByteStream?

    /// Starts the program. If any step fails in the child, this throws the error, for example `ENOENT` if the program
    /// does not exist.
    ///
    /// `onExit` is called once, on the loop, and never during this call. At that time the pipes may still contain
    /// output. The caller must close the pipes, or read and shut them down to their ends.
    public init(loop: EventLoop, options: Options, onExit: @escaping (ExitStatus) -> Void) throws(UVError) {
        self.onExit = onExit
        isGroupLeader = options.newProcessGroup || options.newSession
        var theirs: [Int32] = []
        var ours: [ByteStream?] = []
        var toClose: [Int32] = []
        do throws(UVError) {
            for (number, stream) in [options.input, options.output, options.error].enumerated() {
                var our: ByteStream?
                switch stream {
                case .null: theirs.append(-1)
                case .inherit: theirs.append(Int32(number))
                case .descriptor(let descriptor): theirs.append(descriptor)
                case .pipe:
                    var pair: [Int32] = [-1, -1]
                    guard coterie_pipe(&pair) == 0 else { throw UVError(errno: errno) }
                    let their = pair[number == 0 ? 0 : 1]
                    theirs.append(their)
                    toClose.append(their)
                    our = try ByteStream.adopt(loop: loop, descriptor: pair[number == 0 ? 1 : 0])
                }
                ours.append(our)
            }
            theirs.append(contentsOf: options.extraDescriptors)
            let started = ChildProcess.spawn(options, theirs)
            guard started > 0 else { throw UVError(code: started) }
            pid = started
            let pidfd = coterie_pidfd(started)
            do throws(UVError) {
                guard pidfd >= 0 else { throw UVError(code: pidfd) }
                box = try HandleBox(loop) { uv_poll_init($0, $1, pidfd) }
            } catch {
                if pidfd >= 0 { Glibc.close(pidfd) }
                Glibc.kill(started, SIGKILL)
                var status: Int32 = 0
                while waitpid(started, &status, 0) < 0 && errno == EINTR {}
                throw error
            }
            self.pidfd = pidfd
        } catch {
            for descriptor in toClose { Glibc.close(descriptor) }
            for stream in ours { stream?.close() }
            throw error
        }
        for descriptor in toClose { Glibc.close(descriptor) }
        input = ours[0]
        output = ours[1]
        error = ours[2]
        box.attach(self)
        uv_poll_start(box.raw, Int32(UV_READABLE.rawValue)) { handle, _, _ in
            HandleBox<uv_poll_t, ChildProcess>.owner(handle)?.reap()
        }
        if options.niceness > 0, options.newSession { lowerSession(to: options.niceness, LoopTimer(loop: loop)) }
    }

    /// Most kernels share the CPU equally between sessions (autogroups), whatever the niceness of their processes. They
    /// allow only ten changes of a session's niceness in a second, so this skips short commands, and retries.
    private func lowerSession(to niceness: Int32, _ timer: LoopTimer) {
        timer.start(after: .milliseconds(.random(in: 100...300))) { [weak self] in
            guard let self, !hasEnded, case let file = open("/proc/\(pid)/autogroup", O_WRONLY | O_CLOEXEC), file >= 0
            else { return timer.close() }
            defer { Glibc.close(file) }
            let text: String = String(niceness)
            guard write(file, text, text.utf8.count) < 0, errno == EAGAIN else { return timer.close() }
            lowerSession(to: niceness, timer)
        }
    }

    static func spawn(_ options: Options, _ descriptors: [Int32]) -> Int32 {
        func withStrings<T>(_ strings: [String], _ body: (UnsafePointer<UnsafeMutablePointer<CChar>?>) -> T) -> T {
            var pointers: [UnsafeMutablePointer<CChar>?] = strings.map { strdup($0) }
            pointers.append(nil)
            defer { for pointer in pointers { free(pointer) } }
            return pointers.withUnsafeBufferPointer { buffer in
                guard let base = buffer.baseAddress else { preconditionFailure("a list has its end") }
                return body(base)
            }
        }
        return withStrings([options.name ?? options.program] + options.arguments) { arguments in
            withStrings(options.environment ?? ChildProcess.currentEnvironment) { environment in
                options.program.withCString { program in
                    descriptors.withUnsafeBufferPointer { buffer in
                        guard let base = buffer.baseAddress else { return -EINVAL }
                        func start(_ directory: UnsafePointer<CChar>?) -> Int32 {
                            var request = coterie_spawn(
                                path: program, arguments: arguments, environment: environment, directory: directory,
                                descriptors: base, descriptor_count: Int32(buffer.count),
                                new_session: options.newSession ? 1 : 0,
                                new_group: options.newProcessGroup ? 1 : 0, death_signal: options.parentDeathSignal,
                                uid: options.user.map { Int64($0) } ?? -1, gid: options.group.map { Int64($0) } ?? -1,
                                niceness: options.niceness, killed_first: options.isKilledFirst ? 1 : 0, limits: nil,
                                limit_count: Int32(options.limits.count))
                            return options.limits.withUnsafeBufferPointer {
                                request.limits = $0.baseAddress
                                return coterie_start_process(&request)
                            }
                        }
                        guard let directory = options.directory else { return start(nil) }
                        return directory.withCString { start($0) }
                    }
                }
            }
        }
    }

    /// Whether the kernel has pidfds, without which no child can be started.
    public static var isSupported: Bool {
        let descriptor: Int32 = coterie_pidfd(getpid())
        if descriptor >= 0 { Glibc.close(descriptor) }
        return descriptor != -ENOSYS && descriptor != -EPERM
    }

    /// The environment of this process, as `NAME=value`.
    public static var currentEnvironment: [String] {
        var result: [String] = []
        var entry: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?> = environ
        while let text = entry.pointee {
            result.append(String(cString: text))
            entry += 1
        }
        return result
    }

    private func reap() {
        var status: Int32 = 0
        var usage = rusage()
        let got = wait4(pid, &status, WNOHANG, &usage)
        if got == 0 || (got < 0 && errno == EINTR) { return }
        // Another part of the process has already collected the child (ECHILD). The exit status is lost, and must not
        // look like success.
        if got < 0 { status = SIGKILL }
        peakMemory = UInt64(clamping: usage.ru_maxrss) << 10
        cpuMilliseconds =
            (usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1_000 + (usage.ru_utime.tv_usec + usage.ru_stime.tv_usec)
            / 1_000
        hasEnded = true
        let report = onExit
        close()
        report?(ExitStatus(waitStatus: status))
    }

    /// Called when the loop is closed. There is no report, and the child is not collected.
    func close() {
        guard !box.isClosed else { return }
        onExit = nil
        box.close()
        Glibc.close(pidfd)
    }

    /// Sends a signal to the child, or to the process group that it leads. Does nothing after the child has ended. For
    /// a group that lives on, use ``killGroup(_:)``.
    public func kill(signal: Int32, group: Bool = false) {
        // The child has not been collected yet, so no other process can have its pid.
        guard !hasEnded else { return }
        _ = Glibc.kill(group && isGroupLeader ? -pid : pid, signal)
    }

    /// Sends a signal to the rest of the group, even if its leader has ended. Call it only shortly after that, because
    /// the system reuses pids.
    public func killGroup(_ signal: Int32) {
        guard isGroupLeader else { return }
        _ = Glibc.kill(-pid, signal)
    }
}
