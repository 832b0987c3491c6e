// What the reader of a job's joined output must know beside it, as response headers.
import Client
import Model
import ScatterClient
import ScatterCore

struct OutputNotes {
    private var warnings: [String] = []
    private var shardsWithFiles: Int = 0

    /// Looks at the shards that left more than their output.
    init(of handle: JobHandle) async throws(CoterieError) {
        let reader = ResultReader(handle, follows: false, onlyNotes: true)
        var (first, count, hasKilled): (ShardResult?, Int, Bool) = (nil, 0, false)
        while let result = try await reader.next() {
            let head: ShardResult = result.head
            guard head.state == .done else { continue }
            if head.facts.fileBytes > 0 { shardsWithFiles += 1 }
            if !head.facts.leftover.isEmpty { (first, count) = (first ?? head, count + 1) }
            if !hasKilled { hasKilled = try await addKilledProcesses(of: result, by: "shard \(head.shard)") }
        }
        guard let first else { return }
        add(discarded: first, by: "shard \(first.shard)" + (count > 1 ? " (\(count) shards left files)" : ""))
    }

    mutating func add(warning: String?) { if let warning { warnings.append(warning) } }

    mutating func add(merge result: StoredResult) async throws(CoterieError) {
        add(warning: result.head.warning)
        if !result.head.facts.leftover.isEmpty { add(discarded: result.head, by: "the merge") }
        _ = try await addKilledProcesses(of: result, by: "the merge")
    }

    private mutating func add(discarded head: ShardResult, by who: String) {
        add(warning: "discarded: \(head.facts.leftover), left by \(who); to keep a file, write it into $COTERIE_OUT")
    }

    /// Returns whether there were any.
    private mutating func addKilledProcesses(of result: StoredResult, by who: String) async throws(CoterieError) -> Bool
    {
        let notice: [UInt8] = Array((AttemptFacts.killedProcessesNotice + "\n").utf8)
        let size: Int = result.size(of: .standardError)
        guard size >= notice.count else { return false }
        var ending: [UInt8] = []
        try await result.read(.standardError, range: size - notice.count..<size) { ending += $0 }
        if ending == notice { add(warning: "\(who): \(AttemptFacts.killedProcessesNotice)") }
        return ending == notice
    }

    var headers: [(name: String, value: String)] {
        let files: [(String, String)] = shardsWithFiles > 0 ? [("Coterie-Shards-With-Files", "\(shardsWithFiles)")] : []
        return files + warnings.map { ("Coterie-Warning", OutputNotes.escaped($0)) }
    }

    /// Users' text can neither end a header nor put anything but ASCII into it.
    private static func escaped(_ text: String) -> String {
        text.unicodeScalars.map { $0 != "%" && (32..<127).contains($0.value) ? String($0) : percentEncoded(String($0)) }
            .joined()
    }
}
