// A temporary directory, and the real tools to compare with.
import Foundation
import JobFiles
import Testing

final class Sandbox {
    let path: String = NSTemporaryDirectory() + "coterie-files-" + UUID().uuidString

    /// - Parameter script: fills the directory.
    init(_ script: String = "") throws {
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        try sh(script)
    }

    deinit { try? FileManager.default.removeItem(atPath: path) }

    /// Runs bash in the directory, and returns its output.
    @discardableResult
    func sh(_ script: String) throws -> String {
        let (bash, pipe) = (Process(), Pipe())
        bash.executableURL = URL(fileURLWithPath: "/bin/bash")
        bash.arguments = ["-ec", "cd \"$HOME\"; umask 022\n" + script]
        bash.environment = ["HOME": path, "PATH": "/usr/bin:/bin", "LC_ALL": "C", "GIT_CONFIG_NOSYSTEM": "1"]
        bash.standardOutput = pipe
        try bash.run()
        let output: Data = pipe.fileHandleForReading.readDataToEndOfFile()
        bash.waitUntilExit()
        try #require(bash.terminationStatus == 0, "\(script)")
        return String(decoding: output, as: UTF8.self)
    }

    func bytes(_ name: String) throws -> [UInt8] {
        [UInt8](try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)")))
    }
    func write(_ name: String, _ bytes: some Sequence<UInt8>) throws {
        try Data(bytes).write(to: URL(fileURLWithPath: "\(path)/\(name)"))
    }
}

func archive(_ files: [TreeFile]) throws -> [UInt8] {
    let reader = TreeReader(files)
    var bytes: [UInt8] = []
    while case let chunk = try reader.next(), !chunk.isEmpty { bytes += chunk }
    return bytes
}
