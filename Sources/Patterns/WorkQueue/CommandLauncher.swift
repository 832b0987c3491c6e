// Runs a command for each job, with a scratch directory that holds the job's body and receives its result.
import EventLoop
import Glibc
import Model
import PatternKit
import Queues

final class CommandLauncher: JobLauncher {
    private let loop: EventLoop
    private let options: WorkerOptions
    private let line: CheckedLine?
    private let mark: String
    private let report: Report
    private var hasWarned = false

    /// `mark` is the random text that identifies the processes of this worker; see ``ProcessTree/variable``.
    init(loop: EventLoop, options: WorkerOptions, mark: String, report: @escaping Report) {
        self.loop = loop
        self.options = options
        line = CheckedLine(command: options.command, isStrict: options.isStrict)
        self.mark = mark
        self.report = report
    }

    private final class Process: JobProcess {
        let scratch: JobScratch
        let mark: String
        var child: ChildCommand?
        var errors: CommandErrors?
        let memory: MemoryWatch = MemoryWatch()
        let report: Report

        init(scratch: JobScratch, mark: String, report: @escaping Report) {
            self.report = report
            self.scratch = scratch
            self.mark = mark
        }

        var tree: ProcessTree { ProcessTree(leader: child?.processID ?? -1, mark: mark) }
        func signal(_ number: Int32) { child?.signal(number) }

        func discard() { scratch.remove(report: report) }
    }

    func launch(_ job: ReservedJob, ended: @escaping (JobExit) -> Void) throws(CoterieError) -> any JobProcess {
        let process = Process(
            scratch: try JobScratch(in: options.scratch), mark: "\(mark)/\(job.lease)", report: report)
        do throws(CoterieError) {
            let path = process.scratch.path + "/item"
            let item = try writeItem(path, job.body)
            defer { Glibc.close(item) }
            process.child = try ChildCommand(
                loop: loop, words: commandWords(options.command), line: line,
                environment: [
                    "WORK_ITEM_FILE": path, "WORK_RESULT_FILE": process.scratch.path + "/" + CommandLauncher.resultName,
                    "COTERIE_TUBE": job.tube, "COTERIE_ITEM": "\(job.id)", "COTERIE_NODE": options.node,
                    "COTERIE_ATTEMPT": "\(job.reserves)", "COTERIE_LEASE": "\(job.lease)",
                    ProcessTree.variable: process.mark,
                ],
                without: privateVariables, directory: options.directory ?? process.scratch.path,
                input: .descriptor(item),
                output: .inherit, error: .pipe
            ) { [self] code in ended(exit(of: process, job: job.id, code: code)) }
        } catch {
            process.discard()
            throw error
        }
        process.errors = CommandErrors(loop: loop, stream: process.child?.error)
        return process
    }

    func close(_ done: @escaping () -> Void) { done() }

    private static let resultName = ".coterie-result"

    private func exit(of process: Process, job: UInt64, code: Int32) -> JobExit {
        // Processes that the command left in its session must not continue without a lease.
        process.child?.kill()
        var exit = JobExit(code: code, standardError: process.errors?.finish(after: process.child?.end) ?? [])
        exit.abnormalEnd = process.memory.abnormalEnd(code: code)
        guard code == 0 else { return exit }
        let path = process.scratch.path + "/" + CommandLauncher.resultName
        if access(path, F_OK) == 0 { exit.result = readPrefix(ofFile: path, limit: QueueLimits.resultBytes + 1) }
        if exit.result.count > QueueLimits.resultBytes {
            exit.abnormalEnd = .hopeless("its result is larger than \(QueueLimits.resultBytes) bytes")
        }
        if !hasWarned, options.directory == nil,
            let name = directoryEntries(process.scratch.path).first(where: {
                $0 != "item" && $0 != CommandLauncher.resultName
            })
        {
            hasWarned = true
            report(
                "worker: item \(job) left \(name) in its scratch directory, which is deleted; "
                    + "to keep such files, use --workdir (workingDir in a WorkQueue) or absolute paths")
        }
        return exit
    }
}

/// Writes a new file and opens it for reading.
private func writeItem(_ path: String, _ bytes: [UInt8]) throws(CoterieError) -> Int32 {
    let descriptor = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else {
        throw CoterieError(.failed, "cannot write \(path): \(String(cString: strerror(errno)))")
    }
    if let code = writeAll(descriptor, bytes) {
        close(descriptor)
        throw CoterieError(.failed, "cannot write \(path): \(errnoText(code))")
    }
    close(descriptor)
    let reader = open(path, O_RDONLY | O_CLOEXEC)
    guard reader >= 0 else { throw CoterieError(.failed, "cannot read \(path): \(String(cString: strerror(errno)))") }
    return reader
}
