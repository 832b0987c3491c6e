// Runs git to ask about a work tree.
import EventLoop
import Glibc
import Model

/// Calls block. Git runs none of the programs that the repository's configuration names.
struct Git {
    enum Failure: Error {
        case notInstalled
        case failed(String)
    }

    private static let seconds = 60
    private static let outputLimit = 256 << 20

    /// The directory that has `.git`: absolute, without links.
    let top: String

    /// The repository whose top is this directory, if it is one.
    init?(top: String) {
        guard fileStatus(top + "/.git/HEAD") != nil || fileStatus(top + "/.git")?.kind == S_IFREG else { return nil }
        self.top = top
    }

    /// The paths that `git ls-files` prints in a directory.
    func files(_ options: [String], in directory: String) throws(Failure) -> [ArraySlice<UInt8>] {
        try run(["ls-files", "-z", "--exclude-standard"] + options, in: directory).output.split(separator: 0)
    }

    /// Whether an ignore rule covers a directory below the top, even if files in it are tracked.
    func ignores(_ directory: String) throws(Failure) -> Bool {
        let path: String = directory.pathComponents().dropFirst(top.pathComponents().count).joined(separator: "/")
        return try run(["check-ignore", "-q", "--no-index", "./" + path], in: top, highestCode: 1).code == 0
    }

    /// Hooks get variables that name their own repository. Of git's variables, only those that select the user's
    /// configuration are passed on.
    private var environment: [String] {
        let parent: String = "/" + top.pathComponents().dropLast().joined(separator: "/")
        return ChildProcess.currentEnvironment.filter { !$0.hasPrefix("GIT_") || $0.hasPrefix("GIT_CONFIG") } + [
            "GIT_CEILING_DIRECTORIES=" + parent, "GIT_OPTIONAL_LOCKS=0", "GIT_NO_LAZY_FETCH=1", "GIT_ALLOW_PROTOCOL=",
        ]
    }

    private func run(_ arguments: [String], in directory: String, highestCode: Int32 = 0) throws(Failure) -> (
        code: Int32, output: [UInt8]
    ) {
        let options: [String] = ["-c", "core.fsmonitor=", "-c", "core.hooksPath=/dev/null", "--work-tree", top]
        let (process, descriptors) = try start(["git", "--no-pager", "-C", directory] + options + arguments)
        defer { for descriptor in descriptors { close(descriptor) } }
        let streams: [[UInt8]]? = Git.read(descriptors)
        if streams == nil { kill(process, SIGKILL) }
        var status: Int32 = 0
        while waitpid(process, &status, 0) < 0 {
            guard errno == EINTR else { throw .failed(errnoText()) }
        }
        guard let streams else {
            throw .failed("it did not finish within \(Git.seconds) s and \(Git.outputLimit >> 20) MiB")
        }
        guard status & 0x7F == 0, status >> 8 <= highestCode else {
            let line: ArraySlice<UInt8>? = streams[1].split(separator: 10).first
            throw .failed(line.map { String(decoding: $0.prefix(500), as: UTF8.self) } ?? "it ended without a message")
        }
        return (status >> 8, streams[0])
    }

    /// Returns the process, and our ends of its standard output and standard error.
    private func start(_ words: [String]) throws(Failure) -> (pid_t, [Int32]) {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        var (ours, theirs): ([Int32], [Int32]) = ([], [])
        let (arguments, variables): ([UnsafeMutablePointer<CChar>?], [UnsafeMutablePointer<CChar>?]) = (
            words.map { strdup($0) }, environment.map { strdup($0) }
        )
        defer {
            posix_spawn_file_actions_destroy(&actions)
            for descriptor in theirs { close(descriptor) }
            for text in arguments + variables { free(text) }
        }
        var (process, code): (pid_t, Int32) = (0, 0)
        for stream in [STDOUT_FILENO, STDERR_FILENO] where code == 0 {
            var pair: [Int32] = [-1, -1]
            if socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &pair) != 0 { code = errno }
            ours.append(pair[0])
            theirs.append(pair[1])
            posix_spawn_file_actions_adddup2(&actions, pair[1], stream)
        }
        posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0)
        if code == 0 { code = posix_spawnp(&process, "git", &actions, nil, arguments + [nil], variables + [nil]) }
        guard code == 0 else {
            for descriptor in ours { close(descriptor) }
            throw code == ENOENT ? .notInstalled : .failed(errnoText(code))
        }
        return (process, ours)
    }

    /// Reads all descriptors to their ends. Nil if that takes too long, or they give too much.
    private static func read(_ descriptors: [Int32]) -> [[UInt8]]? {
        var entries: [pollfd] = descriptors.map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
        var streams: [[UInt8]] = descriptors.map { _ in [] }
        let deadline: ContinuousClock.Instant = .now + .seconds(seconds)
        while entries.contains(where: { $0.fd >= 0 }) {
            guard ContinuousClock.now < deadline, streams.allSatisfy({ $0.count <= outputLimit }) else { return nil }
            guard poll(&entries, nfds_t(descriptors.count), 1_000) > 0 else { continue }
            for index in entries.indices where entries[index].revents != 0 {
                guard let bytes = readChunk(entries[index].fd, limit: 64 << 10) else { return nil }
                streams[index] += bytes
                if bytes.isEmpty { entries[index].fd = -1 }
            }
        }
        return streams
    }
}
