// Changes the level of a running agent's diagnostic log.
import Model
import NodeCore
import Protocol
import Wire

extension Agent {
    /// Handles the admin request `log-level`: reports the level, or changes it until the agent ends.
    func logLevel(_ order: JSONValue) -> ClientResponse {
        if let text = order["level"]?.stringValue {
            guard let level = LogLevel(rawValue: text) else {
                let levels = LogLevel.allCases.map(\.rawValue).joined(separator: ", ")
                return .failure(CoterieError(.badInput, "\(text) is no level", hint: "use one of \(levels)"))
            }
            // Log the change at the more verbose of the old and the new level, so that the line is never filtered out.
            let old = agentLog.level
            agentLog.level = min(old, level)
            agentLog.write(max(.info, agentLog.level), "the log tells of \(level.rawValue) and above from now on")
            agentLog.level = level
        }
        let document: JSONValue = ["node": .string(options.name), "level": .string(agentLog.level.rawValue)]
        return .success(document.utf8)
    }
}
