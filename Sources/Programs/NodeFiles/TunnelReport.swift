// What the process of a node's ssh tunnels tells its agent and `up`, through a file.
import EventLoop
import Model
import NodeCore
import Transport
import Wire

package struct TunnelReport: Equatable, Sendable {
    /// The `up` that this report answers.
    package var trial: String = ""
    /// The ids of the hosts whose nodes this one reaches without ssh.
    package var direct: [String] = []
    /// The hosts with which this one has an ssh session.
    package var open: [String] = []
    /// The hosts whose rate limit may have rejected the last login.
    package var limited: [String] = []
    package var faults: [TunnelFault] = []

    package init() {}

    package init(_ document: JSONValue) {
        func list(_ key: String) -> [JSONValue] { document[key]?.arrayValue ?? [] }
        trial = document["trial"]?.stringValue ?? ""
        direct = list("direct").compactMap(\.stringValue)
        open = list("open").compactMap(\.stringValue)
        limited = list("limited").compactMap(\.stringValue)
        faults = list("faults").map(TunnelFault.init)
    }

    package init?(in data: String) {
        guard let document = try? JSONValue(parsing: try readFile(TunnelReport.file(in: data), limit: 1 << 20)) else {
            return nil
        }
        self.init(document)
    }

    package static func file(in data: String) -> String { NodeTunnels.directory(in: data) + "/report.json" }

    package var document: JSONValue {
        [
            "trial": .string(trial), "direct": .strings(direct), "open": .strings(open),
            "limited": .strings(limited), "faults": .array(faults.map(\.document)),
        ]
    }
}
