// Reads the output of a source (an earlier job whose output is this job's input) in pieces. The bytes are those that
// `gather result` prints: the output of the merge, or else the joined outputs of the shards.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

final class SourceOutput {
    private static let pieceBytes: Int = 1 << 20

    /// Why the output may have too many or too few headers. Known at its end.
    private(set) var warning: String?
    private var buffer: [UInt8] = []
    private var end: Result<Void, CoterieError>?
    private let changed: LoopCondition = LoopCondition()

    init(_ source: JobHandle) {
        source.loop.spawn { [self] in
            do throws(CoterieError) {
                try await read(source)
                end = .success(())
            } catch { end = .failure(error) }
            changed.signal()
        }
    }

    func close() {
        end = end ?? .failure(CoterieError(.failed, "the output is no longer read"))
        changed.signal()
    }

    /// The next piece of the output; empty at the end.
    func next() async throws(CoterieError) -> [UInt8] {
        while buffer.count < SourceOutput.pieceBytes, end == nil { await changed.wait() }
        try end?.get()
        defer {
            buffer = []
            changed.signal()
        }
        return buffer
    }

    private func read(_ source: JobHandle) async throws(CoterieError) {
        let results = JobResults(source, follows: false)
        if let merged = try await results.merged() {
            try await merged.read(.output, append)
        } else {
            try await results.passShards(to: append)
            try results.reader.requireAll()
        }
        warning = results.headerWarning
    }

    private func append(_ piece: ArraySlice<UInt8>) async throws(CoterieError) {
        buffer += piece
        if buffer.count >= SourceOutput.pieceBytes { changed.signal() }
        while buffer.count >= SourceOutput.pieceBytes, end == nil { await changed.wait() }
        try end?.get()
    }
}
