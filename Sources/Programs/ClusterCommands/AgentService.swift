// The systemd service that runs this host's agent, as `coterie init`, `join` and `leave` use it.
import CommandKit
import EventLoop
import Model

package struct AgentService {
    private static let unit = "coterie.service"
    /// How long `systemctl` may take: a little more than the unit's stop and start timeouts together.
    private static let timeout = TimeSpan.seconds(370)
    package static let logHint = "see: journalctl -u coterie"

    private let loop: EventLoop

    /// Nil if there is no systemd, or no unit that starts the agent with this configuration file.
    package static func find(config: String, loop: EventLoop) async -> AgentService? {
        let service = AgentService(loop: loop)
        let shown = await service.systemctl(["show", "--property=ExecStart", unit], within: .seconds(10))
        guard shown.isSuccess, shown.text.contains("--config \(config) ") else { return nil }
        return service
    }

    /// Starts the agent now and at every boot. If `anew` is true, an agent that is already running is restarted.
    package func start(anew: Bool) async throws(CoterieError) {
        for verb in ["enable", anew ? "restart" : "start"] { try await run(verb) }
    }

    /// Keeps the agent from starting at boot.
    func disable() async throws(CoterieError) { try await run("disable") }

    private func run(_ verb: String) async throws(CoterieError) {
        let result = await systemctl([verb, AgentService.unit], within: AgentService.timeout)
        guard result.isSuccess else {
            let why = result.text.split(separator: "\n").first ?? "no message"
            throw CoterieError(.failed, "systemctl \(verb) \(AgentService.unit): \(why)", hint: AgentService.logHint)
        }
    }

    /// Runs `systemctl`. The returned text is its standard output after a success, and its standard error otherwise.
    private func systemctl(_ arguments: [String], within limit: TimeSpan) async -> (isSuccess: Bool, text: String) {
        let run = await ProgramRun.outcome(of: .init(capturing: "systemctl", arguments), timeout: limit, loop: loop)
        return run.status == .exited(0) ? (true, run.outputText) : (false, run.errorText)
    }
}
