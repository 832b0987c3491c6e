// Read-only access to a source, which is a job whose results the root's own job takes as data. A root's pod may only
// use the stream of its own job, so the requests go through that stream and name the source by its key.
import Model
import Protocol
import ScatterClient
import ScatterJobs
import Scheduling

final class SourceBackend: ScatterBackend {
    private let own: any ScatterBackend
    private let key: UInt64

    init(_ source: JobSource, through own: any ScatterBackend) {
        self.own = own
        key = source.key
    }

    func command(_ command: ScatterJobCommand) throws(CoterieError) -> SchedulingResult {
        throw CoterieError(.notAllowed, "a source can only be read")
    }

    func update(segments: Int, batches: Int) async throws(CoterieError) -> ScatterJobUpdate {
        var request = ContentRequest(.record)
        request.offset = batches
        request.count = segments
        let answer: [UInt8] = try await content(request)
        guard let update = try? ScatterJobUpdate(encoded: answer) else {
            throw CoterieError(.failed, "an answer of the wrong kind")
        }
        return update
    }

    func content(_ request: ContentRequest) async throws(CoterieError) -> [UInt8] {
        var request: ContentRequest = request
        request.source = key
        return try await own.content(request)
    }

    /// Does nothing, because a source has already ended and its record does not change.
    func watch(_ onChange: @escaping (Int?) -> Void) {}
    func close() { own.close() }
}
