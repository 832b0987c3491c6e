// The list of problems in `coterie status`.
import Client
import CommandKit
import Model
import Wire

enum ProblemText {
    /// Fetches the list of problems. Returns null if the node does not give it.
    nonisolated(nonsending) static func read(_ client: ClusterClient) async -> JSONValue {
        do { return try await client.query(.problems) } catch {
            writeError("coterie: no list of problems: \(error)")
            return .null
        }
    }

    /// Empty if there is neither a problem nor a notice.
    static func text(_ problems: JSONValue) -> String {
        section(problems, isNotices: false) + section(problems["notices"] ?? .null, isNotices: true)
    }

    private static func section(_ list: JSONValue, isNotices: Bool) -> String {
        let total: Int64 = list.int("total")
        let items: [JSONValue] = list.list("items")
        guard total > 0 else { return "" }
        let title: String = "\(total) \(isNotices ? "notice" : "problem")\(total == 1 ? "" : "s")"
        var out: String = "\n" + Invocation.colored(title, isNotices ? .yellow : .red) + "\n"
        for item in items {
            let age: String = item["since"]?.stringValue.flatMap(ago).map { ", for \($0)" } ?? ""
            var details = Table("", "")
            if let error = item["lastError"]?.stringValue { details.add(isNotices ? "  cause" : "  error", error) }
            details.add("  to do", item.string("remedy"))
            details.add("  run", item.string("command"))
            out += "\n" + (isNotices ? "notice: " : "") + TerminalText.line(item.string("message")) + age + "\n"
            out += details.text(headers: false)
        }
        return out + (total > items.count ? "\nand \(total - Int64(items.count)) more of these kinds\n" : "")
    }
}
