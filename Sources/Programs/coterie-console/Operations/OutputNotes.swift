// Warnings about a job's joined output, which are sent as response headers.
import Client
import Model
import ScatterClient
import Wire

extension OutputWarnings {
    /// Collects the warnings from the shards that left something besides their output, such as standard error or files.
    init(of handle: JobHandle) async throws(CoterieError) {
        self.init()
        let reader = ResultReader(handle, follows: false, onlyNotes: true)
        while let result = try await reader.next() { try await add(shard: result) }
        add(endOf: handle.job)
    }

    var headers: [(name: String, value: String)] {
        let files: [(String, String)] = shardsWithFiles > 0 ? [("Coterie-Shards-With-Files", "\(shardsWithFiles)")] : []
        return files + all.map { ("Coterie-Warning", OutputWarnings.escaped($0)) }
    }

    /// Percent-encodes the text, so that users' text can neither end a header nor put anything but ASCII into it.
    private static func escaped(_ text: String) -> String {
        text.unicodeScalars.map { $0 != "%" && (32..<127).contains($0.value) ? String($0) : percentEncoded(String($0)) }
            .joined()
    }
}
