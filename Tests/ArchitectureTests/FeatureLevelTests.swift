import Foundation
import Testing

struct FeatureLevelTests {
    /// A number would not say which feature the code waits for.
    @Test func noLevelIsComparedWithABareNumber() throws {
        let grep = Process()
        let output = Pipe()
        grep.executableURL = URL(fileURLWithPath: "/usr/bin/env")
        grep.arguments = ["grep", "-rnE", "--include=*.swift", #"[lL]evel[^ ]*( \?\? 0)? (<|>|<=|>=|==|!=) [1-9]"#]
        grep.currentDirectoryURL = LayerTests.root.appendingPathComponent("Sources")
        grep.standardOutput = output
        try grep.run()
        let found = String(decoding: output.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
        grep.waitUntilExit()
        #expect(grep.terminationStatus == 1, "name these levels in Model/FeatureLevel.swift:\n\(found)")
    }
}
