// One run of the merge command, for one request to a standing service (a scatter-gather service whose shards keep
// running and answer requests).
import EventLoop
import Model
import PatternKit

final class StandingMerge {
    private let timer: LoopTimer
    private var child: ChildCommand?
    private var errors: CommandErrors?
    private var output: [UInt8] = []
    private var failure: CoterieError?

    private init(loop: EventLoop) { timer = LoopTimer(loop: loop) }

    /// Calls `done` once, possibly at once, with the result and the end of the standard error.
    static func run(
        _ command: String, line: CheckedLine?, input: [UInt8], variables: [String: String], in directory: String?,
        loop: EventLoop, done: @escaping (Result<[UInt8], CoterieError>, [UInt8]) -> Void
    ) {
        let merge = StandingMerge(loop: loop)
        do {
            merge.child = try ChildCommand(
                loop: loop, words: commandWords([command]), line: line, environment: variables, directory: directory,
                input: .pipe,
                output: .pipe, error: .pipe
            ) { code in
                let end: CheckedLine.End? = merge.child?.end
                done(merge.ended(code), merge.errors.take()?.finish(after: end) ?? [])
            }
        } catch { return done(.failure(error), []) }
        merge.errors = CommandErrors(loop: loop, stream: merge.child?.error)
        merge.child?.output?.onBytes = { [weak merge] in merge?.take($0) }
        merge.child?.output?.resumeReading()
        merge.child?.input?.write(input)
        merge.child?.input?.shutdown()
        merge.timer.start(after: ScatterGatherSpec.mergeGrace) { [weak merge] in
            merge?.fail(CoterieError(.deadline, "the merge did not end within \(ScatterGatherSpec.mergeGrace)"))
        }
    }

    private func take(_ bytes: UnsafeRawBufferPointer) {
        guard output.count + bytes.count <= StandingLimits.answerBytes else {
            return fail(CoterieError(.tooLarge, "the merge wrote more than \(StandingLimits.answerBytes >> 20) MiB"))
        }
        output += bytes
    }

    private func fail(_ error: CoterieError) {
        failure = failure ?? error
        child?.kill()
    }

    private func ended(_ code: Int32) -> Result<[UInt8], CoterieError> {
        timer.close()
        child?.kill()
        child?.output?.readRemaining { take($0) }
        child?.forget()
        child = nil
        if let failure { return .failure(failure) }
        return code == 0 ? .success(output) : .failure(CoterieError(.failed, "the merge ended with exit code \(code)"))
    }
}
