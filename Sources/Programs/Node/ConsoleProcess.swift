// Runs the console (HTTP server) as a separate process and restarts it if it ends. So no HTTP is parsed in the process
// that runs consensus.
import EventLoop
import Model
import NodeCore

final class ConsoleProcess {
    private let loop: EventLoop
    private let program: String
    private let arguments: [String]
    private var child: ChildProcess?
    private let restartTimer: LoopTimer
    private var backOff = BackOff(first: .milliseconds(500), longest: .seconds(30))
    private var startedAt = MonotonicTime.zero
    private var stopping = false
    /// The unfinished line of the console's standard error.
    private var complaints: [UInt8] = []

    var onLog: ((LogLevel, String) -> Void)?
    /// The process id of the console while it runs.
    var processID: Int32? { child?.pid }

    init(loop: EventLoop, program: String, arguments: [String]) {
        self.loop = loop
        self.program = program
        self.arguments = arguments
        restartTimer = LoopTimer(loop: loop)
    }

    func start() {
        guard !stopping else { return }
        startedAt = loop.now
        do {
            var options = ChildProcess.Options(program: program, arguments: arguments)
            // The kernel ends the console with the agent, however the agent ends.
            options.parentDeathSignal = 15
            // The console's standard error is copied into the agent's log, in the format of that log.
            options.error = .pipe
            complaints = []
            child = try ChildProcess(loop: loop, options: options) { [weak self] status in self?.ended(status) }
            child?.error?.onBytes = { [weak self] bytes in self?.said(bytes) }
            child?.error?.resumeReading()
        } catch {
            onLog?(.error, "the console \(program) cannot be started: \(error)")
            scheduleRestart()
        }
    }

    private func said(_ bytes: UnsafeRawBufferPointer) {
        complaints += bytes
        while let end = complaints.firstIndex(of: 10) {
            onLog?(.error, String(decoding: complaints[..<end], as: UTF8.self))
            complaints.removeFirst(end + 1)
        }
        // Drop an overlong line, which could otherwise fill the memory.
        if complaints.count > 16 << 10 { complaints = [] }
    }

    private func ended(_ status: ChildProcess.ExitStatus) {
        child = nil
        guard !stopping else { return }
        onLog?(.warning, "the console ended (\(status)); it is started again")
        if loop.now - startedAt > .seconds(30) { backOff.reset() }
        scheduleRestart()
    }

    private func scheduleRestart() {
        restartTimer.start(after: backOff.next()) { [weak self] in self?.start() }
    }

    func stop() {
        stopping = true
        restartTimer.close()
        child?.kill(signal: 15)
    }
}
