import NodeCore
import Testing
import Wire

@testable import NodeFiles

@Suite struct AgentLogTests {
    @Test func aLineHasTheSamePartsInBothForms() throws {
        let message = "a \"quoted\" word\nand another line"
        let text = AgentLog(node: "n1", format: .text, level: .info).line(.warning, message, time: "T")
        #expect(text == "T warning n1: a \"quoted\" word and another line")
        let json = AgentLog(node: "n1", format: .json, level: .info).line(.warning, message, time: "T")
        #expect(!json.contains("\n"))
        #expect(
            try JSONValue(parsing: json) == [
                "time": "T", "level": "warning", "node": "n1", "message": .string(message),
            ])
    }
}
