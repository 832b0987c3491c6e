// What `coterie scatter --dry-run` prints.
import API
import CommandKit
import Model
import Wire

extension JobPlan {
    func show() {
        warnings.forEach(writeWarning)
        let running: Int = shards.count { $0.reason != nil }
        let rows: [JSONValue] = shards.enumerated().map { number, shard in
            [
                "shard": JSONValue(number), "label": .string(shard.label), "bytes": JSONValue(shard.bytes),
                "runs": .bool(shard.reason != nil), "reason": JSONValue(shard.reason),
            ]
        }
        let document: JSONValue = [
            "total": JSONValue(shards.count), "run": JSONValue(running), "reused": JSONValue(shards.count - running),
            "uploadBytes": JSONValue(inputBytes + fileBytes), "inputBytes": JSONValue(inputBytes),
            "fileBytes": JSONValue(fileBytes), "shards": .array(rows),
        ]
        Invocation.show(document) { _ in
            var table = Table("SHARD", "ACTION", "SIZE", "INPUT", "REASON")
            for (number, shard) in shards.enumerated() {
                table.add(
                    "\(number)", shard.reason == nil ? "reuse" : "run", JobPlan.size(shard.bytes),
                    shard.label.isEmpty ? "-" : shard.label, shard.reason ?? "")
            }
            return table.text() + "\(running) of \(shards.count) shards would run, after an upload of at most "
                + "\(JobPlan.size(inputBytes)) of input and \(JobPlan.size(fileBytes)) of shipped files\n"
        }
    }

    private static func size(_ bytes: Int) -> String {
        (bytes < 1_024 ? "\(bytes)" : UsageText.bytes(Double(bytes))) + "B"
    }
}
