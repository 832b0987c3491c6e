// Follows the containers of one pod, and adds a notice to the pod's status for each container that keeps failing.
// The notice has the last line that the container logged.
import Glibc
import Model

struct ContainerNotices {
    private struct Failure {
        var exit: ContainerExit
        var notice: ContainerNotice
    }

    private var failures: [String: Failure] = [:]
    var reported: ReportedNotices = ReportedNotices()

    var isEmpty: Bool { failures.isEmpty && reported.isEmpty }

    var all: [ContainerNotice] {
        (failures.values.map(\.notice) + reported.shown).sorted { $0.description < $1.description }
    }

    /// - Parameter lastLine: returns the last error line that the named container wrote in the run that had the given
    /// exit.
    mutating func update(_ status: PodStatus, now: UInt64, lastLine: (String, ContainerExit) -> String?) {
        reported.update(status, now: now)
        for container in status.containers {
            let known: Failure? = failures.removeValue(forKey: container.name)
            guard let (kind, exit) = ContainerNotices.failure(of: container, in: status, known: known, now: now) else {
                continue
            }
            if let known, known.exit == exit, known.notice.kind == kind {
                failures[container.name] = known
                continue
            }
            let line: String? = lastLine(container.name, exit)
            // Skip a plain failure that has no log line to quote. Its notice would only repeat the exit code, which the
            // status has already.
            guard line != nil || kind != .failed else { continue }
            // Choose the time at which the problem began. A crash loop is recognized only at its first back-off, but
            // the container was restarted once before that without a back-off. So use the start of the run that has
            // just ended.
            let since: UInt64 = known?.notice.since ?? (kind == .crashLoop ? exit.startedAt : exit.finishedAt)
            let notice = ContainerNotice(
                container: container.name, kind, "exit code \(exit.code)" + (line.map { ": " + $0 } ?? ""),
                since: status.phase.isTerminal ? nil : since)
            failures[container.name] = Failure(exit: exit, notice: notice)
        }
    }

    private static func failure(of container: ContainerStatus, in status: PodStatus, known: Failure?, now: UInt64)
        -> (ContainerNotice.Kind, ContainerExit)?
    {
        if case .terminated(let code, let reason) = container.state {
            // When a pod fails, its sidecars (init containers that keep running) are stopped. Their exit codes are then
            // a result of the failure, so do not report them as its cause.
            let isCause: Bool = !container.isInit || status.reason == "InitContainerFailed" && code < 128
            guard code != 0, status.phase == .failed, isCause || reason == "OOMKilled" else { return nil }
            let exit = ContainerExit(
                code: code, reason: reason, startedAt: container.startedAt ?? 0, finishedAt: container.finishedAt ?? now
            )
            return (reason == "OOMKilled" ? .outOfMemory : .failed, exit)
        }
        guard let exit = container.lastExit, !status.phase.isTerminal else { return nil }
        let kind: ContainerNotice.Kind = exit.reason == "OOMKilled" ? .outOfMemory : .crashLoop
        if container.state == .waiting(reason: "CrashLoopBackOff") { return (kind, exit) }
        // A restart without a back-off is either the first restart or an update of the container. It counts as a
        // failure only if the container ran out of memory, or if this exit was already recorded as a failure.
        guard kind == .outOfMemory || known?.exit == exit else { return nil }
        // The container counts as recovered once its current run has lasted twice as long as its previous run. That
        // time is clamped to between 10 s and 10 min.
        let lastRun: UInt64 = exit.finishedAt - min(exit.startedAt, exit.finishedAt)
        let recovery: UInt64 = max(10_000, 2 * min(lastRun, 300_000))
        return container.startedAt.map { now >= $0 + recovery } == true ? nil : (kind, exit)
    }

    /// The last line of a run on standard error, or else on standard output, from the end of the container's log file.
    static func lastLine(in path: String, of run: ContainerExit) -> String? {
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        var bytes = [UInt8](repeating: 0, count: 16 << 10)
        let start: off_t = max(0, lseek(descriptor, 0, SEEK_END) - off_t(bytes.count))
        let count: Int = pread(descriptor, &bytes, bytes.count, start)
        var output: String?
        // Each line is TIME STREAM TAG TEXT.
        for line in bytes.prefix(max(0, count)).split(separator: 10).reversed() {
            let fields: [String] = line.split(separator: 32, maxSplits: 3).map { String(decoding: $0, as: UTF8.self) }
            guard fields.count == 4, let time = LogTime.nanoseconds(fields[0]), !fields[3].allSatisfy(\.isWhitespace)
            else { continue }
            // Stop at lines from before this run. Allow 5 s of slack, because a program may write before the agent
            // records its start.
            if time / 1_000_000 + 5_000 < run.startedAt { break }
            if time / 1_000_000 > run.finishedAt + 1 { continue }
            if fields[1] == "stderr" { return fields[3] }
            output = output ?? fields[3]
        }
        return output
    }
}
