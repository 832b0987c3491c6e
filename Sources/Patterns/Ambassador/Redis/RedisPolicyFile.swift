// Follows the file of `coterie ambassador redis --config`. It is polled, because a mounted ConfigMap changes by a swap
// of symbolic links that causes no file event for the file's own name.
import PatternKit
import EventLoop
import Model
import Transport

final class RedisPolicyFile {
    private let source: RedisAmbassadorOptions.PolicyFile
    private let report: Report
    private let timer: LoopTimer
    /// The file's content at the last poll (`seen`), and the content that was last applied or rejected (`handled`).
    private var seen: Result<[UInt8], CoterieError>
    private var handled: Result<[UInt8], CoterieError>

    private static let limit = 1 << 20

    /// Passes the first policy to `apply` at once, or throws. Later ones follow until ``close()``.
    init(
        loop: EventLoop, source: RedisAmbassadorOptions.PolicyFile, report: @escaping Report,
        apply: @escaping (RedisPolicy) -> Void
    ) throws(CoterieError) {
        let bytes = try readFile(source.path, limit: RedisPolicyFile.limit)
        apply(try source.parse(bytes))
        self.source = source
        self.report = report
        seen = .success(bytes)
        handled = seen
        timer = LoopTimer(loop: loop)
        timer.start(every: .milliseconds(250)) { [weak self] in self?.poll(apply) }
    }

    func close() { timer.close() }

    private func poll(_ apply: (RedisPolicy) -> Void) {
        let before = seen
        do throws(CoterieError) {
            seen = .success(try readFile(source.path, limit: RedisPolicyFile.limit))
        } catch {
            seen = .failure(error)
        }
        // A half-written file may be valid but deny fewer commands, so apply it only when two polls read the same
        // content.
        guard seen == before, seen != handled else { return }
        handled = seen
        do throws(CoterieError) {
            apply(try source.parse(try seen.get()))
            report("ambassador: reloaded \(source.path)")
        } catch {
            report("ambassador: the old policy stays: \(error)")
        }
    }
}
