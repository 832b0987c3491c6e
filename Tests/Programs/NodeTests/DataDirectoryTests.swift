import Foundation
import Glibc
import Model
import Testing

@testable import NodeFiles

@Suite struct DataDirectoryTests {
    @Test func aDirectoryThatOthersCanWriteToIsRefused() throws {
        let scratch = Scratch()
        for mode in [0o770, 0o707, 0o777] as [mode_t] {
            chmod(scratch.path, mode)
            let error = #expect(throws: CoterieError.self) { _ = try DataDirectory(path: scratch.path) }
            #expect(error?.code == .notAllowed && error?.hint?.contains("chmod") == true)
        }
        chmod(scratch.path, 0o755)
        // The socket's own mode and the kernel's word keep others out of what they can only see.
        let directory = try DataDirectory(path: scratch.path)
        for name in ["journal", "pods", "keys", "images"] {
            var info = stat()
            #expect(stat(directory.path + "/" + name, &info) == 0 && info.st_mode & 0o077 == 0)
        }
        for name in ["identity", "lock"] {
            var info = stat()
            #expect(stat(directory.path + "/" + name, &info) == 0 && info.st_mode & 0o077 == 0)
        }
    }

    @Test func twoProcessesDoNotShareADirectoryAndStartsAreCounted() throws {
        let scratch = Scratch()
        let id: NodeID
        do {
            let first = try DataDirectory(path: scratch.path)
            id = first.id
            #expect(first.isNew && first.startCounter == 1)
            // flock holds between two openings of one process as well.
            let error = #expect(throws: CoterieError.self) { _ = try DataDirectory(path: scratch.path) }
            #expect(error?.message.contains("in use") == true)
        }
        let second = try DataDirectory(path: scratch.path)
        #expect(second.id == id && !second.isNew && second.startCounter == 2)
    }

    /// Whoever restarts an agent right after `kill -9` need not try twice.
    @Test func anAgentThatIsAboutToEndIsWaitedFor() throws {
        let scratch = Scratch()
        _ = try DataDirectory(path: scratch.path)
        let path = scratch.path + "/lock"
        // Holds the lock and ends after a moment, as an agent with much memory does.
        let holder = Process()
        holder.executableURL = URL(filePath: "/usr/bin/flock")
        holder.arguments = [path, "/bin/sh", "-c", "echo locked; exec sleep 0.3"]
        let output = Pipe()
        holder.standardOutput = output
        try holder.run()
        #expect(try output.fileHandleForReading.read(upToCount: 7) == Data("locked\n".utf8))
        try "\(holder.processIdentifier)".write(toFile: path, atomically: false, encoding: .utf8)
        #expect(try DataDirectory(path: scratch.path).startCounter == 2)
        holder.waitUntilExit()
    }
}
