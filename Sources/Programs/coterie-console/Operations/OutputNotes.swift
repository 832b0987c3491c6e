// What the reader of a job's joined output must know beside it, as response headers.
import Model
import ScatterClient
import ScatterCore

struct OutputNotes {
    private var warnings: [String] = []
    private var shardsWithFiles: Int = 0

    /// Looks at the shards that left more than their output.
    init(of handle: JobHandle) async throws(CoterieError) {
        let reader = ResultReader(handle, follows: false, onlyNotes: true)
        var (first, count): (ShardResult?, Int) = (nil, 0)
        while let head = try await reader.next()?.head {
            guard head.state == .done else { continue }
            if head.facts.fileBytes > 0 { shardsWithFiles += 1 }
            if !head.facts.leftover.isEmpty { (first, count) = (first ?? head, count + 1) }
        }
        guard let first else { return }
        add(
            discarded: first,
            by: "shard \(first.shard)" + (count > 1 ? ", and \(count - 1) more shards left files too" : ""))
    }

    mutating func add(warning: String?) { if let warning { warnings.append(warning) } }

    mutating func add(merge head: ShardResult) {
        add(warning: head.warning)
        if !head.facts.leftover.isEmpty { add(discarded: head, by: "the merge") }
    }

    private mutating func add(discarded head: ShardResult, by who: String) {
        add(warning: "discarded: \(head.facts.leftover), left by \(who); to keep a file, write it into $COTERIE_OUT")
    }

    /// Users' text can neither end a header nor hold anything but ASCII.
    var headers: [(name: String, value: String)] {
        let files: [(String, String)] = shardsWithFiles > 0 ? [("Coterie-Shards-With-Files", "\(shardsWithFiles)")] : []
        return files
            + warnings.map { text in
                (
                    "Coterie-Warning",
                    String(text.unicodeScalars.map { (32..<127).contains($0.value) ? Character($0) : "?" })
                )
            }
    }
}
