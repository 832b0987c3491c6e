// The output of a source piece by piece, as `gather result` prints it: that of its merge, or else those of its shards joined.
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

    /// Empty at the end.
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
        let reader: ResultReader = ResultReader(source, follows: false)
        if let merged = try await reader.merged() {
            warning = merged.head.warning
            return try await merged.read(.output, append)
        }
        var joined: JoinedOutput = try await JoinedOutput(source)
        while let result = try await reader.next() {
            if result.head.state == .done { try await joined.pass(result, to: append) }
        }
        try reader.requireAll()
        warning = joined.warning
    }

    private func append(_ piece: ArraySlice<UInt8>) async throws(CoterieError) {
        buffer += piece
        if buffer.count >= SourceOutput.pieceBytes { changed.signal() }
        while buffer.count >= SourceOutput.pieceBytes, end == nil { await changed.wait() }
        try end?.get()
    }
}
