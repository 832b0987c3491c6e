// Holds the clients' writes between a replica's promotion and the switch to it. The old master still acknowledges writes
// in that time, and loses them when it becomes a replica. The hold has a limit, because no switch follows if the replica
// was detached for good.
import EventLoop
import Model
import PatternKit

final class RedisWriteHold {
    private let limit: TimeSpan
    private let timer: LoopTimer
    private let report: Report
    private(set) var isActive: Bool = false
    /// Called when ``isActive`` has changed.
    var onChange: (() -> Void)?

    init(loop: EventLoop, limit: TimeSpan, report: @escaping Report) {
        self.limit = limit
        self.report = report
        timer = LoopTimer(loop: loop)
    }

    /// A further sign of a promotion does not extend a hold, so that no write waits for longer than the limit.
    func begin(because why: String) {
        guard !isActive else { return }
        isActive = true
        report("ambassador: \(why); writes wait up to \(limit) for the new master")
        timer.start(after: limit) { [weak self] in
            guard let self, isActive else { return }
            report("ambassador: the master has not changed within \(limit), so writes go to it again")
            end()
        }
        onChange?()
    }

    func end() {
        guard isActive else { return }
        isActive = false
        onChange?()
    }

    func close() {
        timer.close()
        onChange = nil
    }
}
