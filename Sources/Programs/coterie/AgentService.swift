// The systemd service that runs this host's agent, as `coterie init`, `join` and `leave` use it.
import EventLoop
import Model

struct AgentService {
    private static let unit = "coterie.service"
    /// A little more than the unit's time to stop and to start.
    private static let patience = TimeSpan.seconds(370)
    static let logHint = "see: journalctl -u coterie"

    private let loop: EventLoop

    /// Nil if there is no systemd, or no unit that starts the agent with this configuration file.
    static func find(config: String, loop: EventLoop) async -> AgentService? {
        let service = AgentService(loop: loop)
        let shown = await service.systemctl(["show", "--property=ExecStart", unit], within: .seconds(10))
        guard shown.isSuccess, shown.text.contains("--config \(config) ") else { return nil }
        return service
    }

    /// Starts the agent now and at every boot. With `anew`, an agent that runs is restarted.
    func start(anew: Bool) async throws(CoterieError) {
        for verb in ["enable", anew ? "restart" : "start"] { try await run(verb) }
    }

    /// Keeps the agent from starting at boot.
    func disable() async throws(CoterieError) { try await run("disable") }

    private func run(_ verb: String) async throws(CoterieError) {
        let result = await systemctl([verb, AgentService.unit], within: AgentService.patience)
        guard result.isSuccess else {
            let why = result.text.split(separator: "\n").first ?? "no message"
            throw CoterieError(.failed, "systemctl \(verb) \(AgentService.unit): \(why)", hint: AgentService.logHint)
        }
    }

    /// The text is standard output after a success, and standard error otherwise.
    private func systemctl(_ arguments: [String], within limit: TimeSpan) async -> (isSuccess: Bool, text: String) {
        let run: ProgramRun = await ProgramRun("systemctl", arguments, within: limit, loop: loop)
        return run.status == .exited(0) ? (true, run.output) : (false, run.error)
    }
}
