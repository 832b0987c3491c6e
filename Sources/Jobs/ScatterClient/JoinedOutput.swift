// Joins the output of a job's shards, so that a header that every result starts with appears once.
import Model
import ScatterCore
import ScatterJobs

public struct JoinedOutput {
    private var filter: HeaderFilter?

    public init(_ handle: JobHandle) async throws(CoterieError) {
        var header: [UInt8] = []
        if handle.job.spec.outputHeader == nil, let blob = handle.job.tableHeader {
            header = try await handle.fetch(blob)
        }
        filter = HeaderFilter(
            inputHeader: header, statedLines: handle.job.spec.outputHeader, isChecked: handle.job.rules == .checked)
    }

    /// Why the output so far may have too many or too few headers.
    public var warning: String? { filter?.warning }

    /// Prepares for an output that resumes an earlier one at `position`, by letting the filter see the header that the
    /// earlier output began with.
    public mutating func skipBeginning(of handle: JobHandle, until position: Int) async throws(CoterieError) {
        let reader = ResultReader(handle, follows: false)
        while filter != nil, let result = try await reader.next() {
            // Stop once the reader is past `position`, because the earlier output then had no header. But if earlier
            // results have been deleted, assume that one of them had the header, and learn it from this result.
            guard reader.position <= position || reader.releasedCount > 0 else { return }
            guard result.size(of: .output) > 0 else { continue }
            return _ = try await keptRange(of: result)
        }
    }

    public mutating func pass(_ result: StoredResult, to take: (ArraySlice<UInt8>) async throws(CoterieError) -> Void)
        async throws(CoterieError)
    {
        try await result.read(.output, range: try await keptRange(of: result), take)
    }

    /// The length of an ended job's whole output, and its ``warning``. Reads results only if they can have a header.
    public func measure(_ handle: JobHandle) async throws(CoterieError) -> (bytes: Int, warning: String?) {
        guard filter != nil else { return (handle.job.outputBytes, nil) }
        var (copy, bytes): (JoinedOutput, Int) = (self, 0)
        let reader = ResultReader(handle, follows: false)
        while let result = try await reader.next() {
            if result.head.state == .done { bytes += try await copy.keptRange(of: result).count }
        }
        return (bytes, copy.warning)
    }

    private mutating func keptRange(of result: StoredResult) async throws(CoterieError) -> Range<Int> {
        let size: Int = result.size(of: .output)
        guard let window = filter?.windowBytes else { return 0..<size }
        var beginning: [UInt8] = []
        try await result.read(.output, range: 0..<window) { beginning += $0 }
        return (filter?.repeatedBytes(atStartOf: beginning, isWhole: size <= window) ?? 0)..<size
    }
}
