// Judges the processes that a command has left running: whether they are worth waiting for, and whether killing them
// loses a result. A server or an agent that holds no result is simply killed.
import Client
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterCore
import Transport

struct BackgroundProcesses {
    enum Finding: Equatable {
        /// They can be killed at once.
        case dispensable
        /// One is computing, and may be about to open a result, or to leave its session as a daemon.
        case busy
        /// What a process does that makes it part of the result, as text that continues "one of them …".
        case holding(String)
    }

    private static let outputVariable: String = "COTERIE_OUT"
    private static let temporaryFolders: [String] = HostPaths.temporaryFolders + ["/dev", "/proc"]

    /// The directories whose files are results.
    private let kept: [String]
    /// The directories whose files go with the attempt, unless they are in ``kept``.
    private let discarded: [String]
    private let results: String?
    private let line: CheckedLine?

    /// - Parameter results: the directory `$COTERIE_OUT`. Nil for a setup, all of whose files are its result.
    init(results: String?, directory: String, scratch: String, line: CheckedLine?) {
        (self.results, self.line) = (results, line)
        kept = [results, environmentVariable("COTERIE_HERE")].compactMap { $0.flatMap(realPath) }
        let temporary: [String] = [directory, scratch] + BackgroundProcesses.temporaryFolders
        discarded = results == nil ? ["/dev", "/proc"] : temporary.compactMap(realPath)
    }

    /// The error of an attempt whose processes were killed while one of them was ``Finding/holding(_:)``.
    func failure(holding what: String) -> String {
        "processes that the command had left running were killed, and one of them \(what); end the command with `wait`, "
            + (results == nil
                ? "or start a server for the shards with setsid"
                : "or stop them, or send their output to /dev/null if it is no result")
    }

    /// - Parameter output: this process's end of the command's standard output; nil once all writers have closed it.
    func inspect(_ processes: [Int32], output: Int32?) -> Finding {
        let pipe: String? = output.flatMap { ProcessTree.file(of: getpid(), descriptor: $0) }
        let silent: [Int32] = processes.filter { id in
            isSilent(id) && ProcessTree.openFiles(of: id).contains { $0 == pipe }
        }
        for id in processes {
            guard let what = result(heldBy: id, pipe: silent.contains(id) ? nil : pipe) else { continue }
            let name: [UInt8] = readPrefix(ofFile: "/proc/\(id)/comm", limit: 64).filter { $0 != 10 }
            return .holding(name.isEmpty ? what : "(\(String(decoding: name, as: UTF8.self))) \(what)")
        }
        // The pipe also shows a writer that /proc hides, or that has started since the list was made. A setup's daemon
        // may keep it.
        if results != nil, silent.isEmpty, let output, BackgroundProcesses.hasWriter(output) {
            return .holding("had standard output open")
        }
        // A process that has ended since the list was made may have left a child.
        let isBusy: Bool = processes.contains { id in
            ProcessStatus(of: id)["State"]?.first.map { !"STt".contains($0) } ?? true
        }
        return isBusy ? .busy : .dispensable
    }

    /// Whether any process still has the other end of the pipe, even one that no search can find.
    static func hasWriter(_ pipe: Int32) -> Bool {
        var state = pollfd(fd: pipe, events: 0, revents: 0)
        return poll(&state, 1, 0) >= 0 && state.revents & Int16(POLLHUP) == 0
    }

    private func arguments(of id: Int32) -> [String] {
        readPrefix(ofFile: "/proc/\(id)/cmdline", limit: 256 << 10).split(separator: 0).map {
            String(decoding: $0, as: UTF8.self)
        }
    }

    /// Whether the process will never print, like those of a watchdog.
    private func isSilent(_ id: Int32) -> Bool {
        let words: [String] = arguments(of: id)
        return words.first?.pathComponents().last == "sleep" || line?.isSilentSubshell(words) == true
    }

    private func result(heldBy id: Int32, pipe: String?) -> String? {
        for number in directoryEntries("/proc/\(id)/fd").compactMap({ Int32($0) }) {
            guard let file = ProcessTree.file(of: id, descriptor: number) else { continue }
            if file == pipe { return "had standard output open" }
            guard file.isAbsolutePath, isWithin(file, kept) || !isWithin(file, discarded) else { continue }
            // The mode of a descriptor's link is that with which the file was opened.
            var (link, target): (stat, stat) = (stat(), stat())
            let path: String = "/proc/\(id)/fd/\(number)"
            if lstat(path, &link) == 0, link.st_mode & S_IWUSR != 0, stat(path, &target) == 0,
                target.st_mode & S_IFMT == S_IFREG, target.st_nlink > 0,
                results == nil || isWithin(file, kept) || !isOfContainer(file)
            {
                return "was writing \(shown(file).clipped(200))"
            }
        }
        guard let results else { return nil }
        let words: [String] = arguments(of: id)
        let isInside: Bool = realPath("/proc/\(id)/cwd").map { isWithin($0, [realPath(results) ?? results]) } ?? false
        let namesResults: Bool = words.contains { $0.contains(results) || BackgroundProcesses.mayDeferResult($0) }
        return isInside || namesResults ? "was working on $\(BackgroundProcesses.outputVariable)" : nil
    }

    /// Whether shell text may use `$COTERIE_OUT` in the background, as in `(sleep 9; date >$COTERIE_OUT/f) >/dev/null &`.
    /// A subshell has the whole line as its argument, so only the order shows which part of the line it runs.
    private static func mayDeferResult(_ text: String) -> Bool {
        guard let use = text.firstRange(of: outputVariable) else { return false }
        let rest: String = ["&&", ">&", "&>", "<&", "|&"].reduce(String(text[use.upperBound...])) {
            $0.split(separator: $1).joined(separator: " ")
        }
        return rest.contains("&") || text[..<use.lowerBound].contains(">(")
    }

    /// Whether the file goes with the container, unlike those of a volume or of the host.
    private func isOfContainer(_ file: String) -> Bool {
        guard let own = environmentVariable(ContainerSpec.ownDirectoryVariable).flatMap(realPath) else { return false }
        let foreign: [String] = MountEntry.all().map(\.point).filter { $0 != own && isWithin($0, [own]) }
        return isWithin(file, [own]) && !isWithin(file, foreign)
    }

    private func shown(_ file: String) -> String {
        guard let results = results.flatMap(realPath), isWithin(file, [results]) else { return file }
        return "$\(BackgroundProcesses.outputVariable)\(file.dropFirst(results.count))"
    }

    private func isWithin(_ path: String, _ directories: [String]) -> Bool {
        directories.contains { path.pathComponents().starts(with: $0.pathComponents()) }
    }
}
