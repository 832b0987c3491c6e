// Finds out whether the whole host is shutting down, or only the agent's service is being stopped. In the first case
// the pods must move to other nodes; in the second they keep running. Normally coterie-pods.service has stopped the
// pods by then at a shutdown, so this is for installations that lack that unit.
import EventLoop
import Glibc
import Model

enum HostShutdown {
    /// Longer than systemctl's own timeout for systemd. Without an answer, the pods keep running.
    private static let timeout = TimeSpan.seconds(30)

    /// Asks systemd, and calls `then` once, with true if the host is shutting down.
    static func ask(loop: EventLoop, then: @escaping (Bool) -> Void) {
        var options = ChildProcess.Options(program: "systemctl", arguments: ["is-system-running"])
        options.output = .pipe
        options.error = .null
        var text: [UInt8] = []
        var isOver = false
        let timer = LoopTimer(loop: loop)
        var process: ChildProcess?
        func finish() {
            guard !isOver else { return }
            isOver = true
            timer.close()
            process?.output?.close()
            process?.kill(signal: SIGKILL)
            then(String(decoding: text, as: UTF8.self).hasPrefix("stopping"))
        }
        process = try? ChildProcess(loop: loop, options: options) { _ in }
        guard let output = process?.output else { return finish() }
        output.onBytes = { text += Array($0) }
        output.onEnd = { finish() }
        output.onClose = { _ in finish() }
        output.resumeReading()
        timer.start(after: timeout) { finish() }
    }
}
