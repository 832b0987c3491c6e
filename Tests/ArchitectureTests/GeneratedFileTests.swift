import Foundation
import Testing

struct GeneratedFileTests {
    @Test func generatedFilesFollowTheirTables() throws {
        let (process, pipe) = (Process(), Pipe())
        process.executableURL = URL(fileURLWithPath: "/usr/bin/env")
        process.arguments = ["python3", "-B", "-m", "codegen", "--check"]
        (process.currentDirectoryURL, process.standardOutput, process.standardError) = (LayerTests.root, pipe, pipe)
        try process.run()
        let output = String(decoding: pipe.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
        process.waitUntilExit()
        #expect(process.terminationStatus == 0, "\(output)")
    }
}
