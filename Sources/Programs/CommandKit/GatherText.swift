// Describes scatter jobs in tables and lines, for all commands that list them.
import Model
import Wire

package enum GatherText {
    package static func table(_ gathers: [JSONValue]) -> String {
        var table = Table("ID", "STATE", "SHARDS", "FAILED", "RETRIED", "TIME", "SUBMITTED", "STORED", "LEAF")
        for gather in gathers {
            let shards = gather["shards"] ?? .null
            table.add(
                gather.cell("id"), state(of: gather), "\(shards.int("successful"))/\(shards.int("total"))",
                "\(shards.int("failed") + shards.int("timedOut"))", gather.cell("retried"),
                age(milliseconds: gather.int("milliseconds")), gather["submittedAt"]?.stringValue ?? "-",
                stored(gather),
                String(gather.cell("leaf").prefix(48)))
        }
        return table.text()
    }

    /// The state for people. In JSON a held job is `running`, because programs take any other state for the end.
    package static func state(of gather: JSONValue) -> String { gather["held"] == true ? "held" : gather.cell("state") }

    private static func stored(_ gather: JSONValue) -> String {
        gather["resultsRemoved"] == true ? "removed" : gather["storedBytes"]?.doubleValue.map(UsageText.bytes) ?? "-"
    }

    package static func line(_ gather: JSONValue) -> String {
        let shards = gather["shards"] ?? .null
        return
            "\(gather.cell("id"))  \(state(of: gather))  \(shards.int("successful")) of \(shards.int("total")) shards, "
            + "\(shards.int("running")) running, \(shards.int("failed") + shards.int("timedOut")) failed"
            + (gather["waiting"] == nil
                ? "" : "; waits: " + gather.list("waiting").compactMap(\.stringValue).joined(separator: "; ")) + "\n"
    }

    package static func isOver(_ gather: JSONValue) -> Bool {
        GatherState(rawValue: gather.string("state"))?.isTerminal ?? false
    }
}

/// The text to append to the message about a deleted job. `keepers` are the jobs that still need its results.
package func keepersNote(_ keepers: [String]) -> String {
    keepers.isEmpty ? "" : "; its results are kept for: \(keepers.joined(separator: ", "))"
}
