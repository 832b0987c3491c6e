// Runs another program to its end, and keeps the beginning of what it prints.
import EventLoop
import Glibc
import Model

struct ProgramRun {
    private static let textLimit: Int = 65_536

    /// Nil if it did not start or did not end in time. Then ``error`` says so.
    private(set) var status: ChildProcess.ExitStatus?
    private(set) var output: String = ""
    private(set) var error: String = ""

    init(
        _ program: String, _ arguments: [String], environment: [String]? = nil, within limit: TimeSpan, loop: EventLoop
    ) async {
        var options: ChildProcess.Options = .init(program: program, arguments: arguments, environment: environment)
        (options.output, options.error) = (.pipe, .pipe)
        var ended: ChildProcess.ExitStatus?
        let process: ChildProcess
        do { process = try ChildProcess(loop: loop, options: options) { ended = $0 } } catch {
            self.error = "it cannot be started: \(error)"
            return
        }
        let pipes: [ByteStream] = [process.output, process.error].compactMap { $0 }
        var texts: [[UInt8]] = pipes.map { _ in [] }
        var open: Set<Int> = Set(pipes.indices)
        for (index, pipe) in pipes.enumerated() {
            pipe.onBytes = { if texts[index].count < ProgramRun.textLimit { texts[index] += Array($0) } }
            pipe.onEnd = { open.remove(index) }
            pipe.onClose = { _ in open.remove(index) }
            pipe.resumeReading()
        }
        defer { for pipe in pipes { pipe.close() } }
        let deadline: MonotonicTime = loop.now + limit
        while ended == nil || !open.isEmpty {
            guard loop.now < deadline else {
                process.kill(signal: SIGKILL)
                error = "no answer within \(limit)"
                return
            }
            await loop.sleep(.milliseconds(10))
        }
        status = ended
        output = String(decoding: texts.first ?? [], as: UTF8.self)
        error = String(decoding: texts.last ?? [], as: UTF8.self)
    }
}
