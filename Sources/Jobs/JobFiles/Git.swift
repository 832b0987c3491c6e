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

    private static let seconds: Int64 = 60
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

    /// The environment for git. If Coterie runs in a git hook, the `GIT_` variables name the hook's repository, so only
    /// those that select the user's configuration are passed on.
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
        let words: [String] = ["--no-pager", "-C", directory] + options + arguments
        let run = runProgramBlocking(
            .init(capturing: "git", words, environment: environment), timeout: .seconds(Git.seconds),
            outputLimit: Git.outputLimit)
        switch run.end {
        case .notStarted(let error): throw error.code == -ENOENT ? .notInstalled : .failed(errnoText(-error.code))
        case .killed: throw .failed("it did not finish within \(Git.seconds) s and \(Git.outputLimit >> 20) MiB")
        case .ended(.exited(let code)) where code <= highestCode: return (code, run.output)
        case .ended:
            let line: ArraySlice<UInt8>? = run.errors.split(separator: 10).first
            throw .failed(line.map { String(decoding: $0.prefix(500), as: UTF8.self) } ?? "it ended without a message")
        }
    }
}
