// Finds the other programs of Coterie: a node starts `coterie-console` and `coterie-init`, and `coterie up` starts
// `coterie`.
import EventLoop
import Glibc
import Model
import NodeFiles
import Transport

/// One of Coterie's other programs, with harmless arguments for a test run and the exit code that this run should give.
package struct HelperProgram {
    package let name: String
    package let path: String
    let arguments: [String]
    let exitCode: Int32

    package init(name: String, path: String, arguments: [String], exitCode: Int32) {
        self.name = name
        self.path = path
        self.arguments = arguments
        self.exitCode = exitCode
    }

    /// Why it does not run on this host; nil if it does.
    package func blocker(loop: EventLoop) async -> String? {
        guard access(path, X_OK) == 0 else { return "not found beside \(AgentOptions.Programs.ownProgram) nor in PATH" }
        let run = await ProgramRun.outcome(of: .init(capturing: path, arguments), timeout: .seconds(30), loop: loop)
        guard run.status != .exited(exitCode) else { return nil }
        let why: String = run.errorText.split(separator: "\n").first.map(String.init) ?? run.status?.description ?? ""
        return "\(path) does not run: \(why)"
    }
}

extension AgentOptions.Programs {
    /// Looks in the directory of the running program and then in PATH. For a missing program, returns the path where it
    /// should be, so that the error at its start names that path.
    package static var found: AgentOptions.Programs {
        let own = ownProgram
        var programs = AgentOptions.Programs(
            coterie: own, console: beside(own, "coterie-console"), initProcess: beside(own, "coterie-init"),
            unpacker: beside(own, "coterie-unpack"))
        let path = beside(own, "coterie-static")
        programs.staticCoterie = isStatic ? own : access(path, X_OK) == 0 ? path : nil
        return programs
    }

    /// Whether this process has no dynamic loader, whose address the kernel passes as AT_BASE.
    private static var isStatic: Bool {
        let base: UInt = 7
        let word: Int = MemoryLayout<UInt>.size
        let vector: [UInt8] = (try? readFile("/proc/self/auxv", limit: 4_096)) ?? []
        return vector.withUnsafeBytes { bytes in
            stride(from: 0, through: bytes.count - 2 * word, by: 2 * word).contains {
                bytes.loadUnaligned(fromByteOffset: $0, as: UInt.self) == base
                    && bytes.loadUnaligned(fromByteOffset: $0 + word, as: UInt.self) == 0
            }
        }
    }

    /// The programs that every node needs. A test run of `coterie-init` or `coterie-unpack` without arguments only
    /// prints that the program cannot be run directly, and exits with 2.
    package var helpers: [HelperProgram] {
        [
            HelperProgram(name: "coterie-init", path: initProcess, arguments: [], exitCode: 2),
            HelperProgram(name: "coterie-unpack", path: unpacker, arguments: [], exitCode: 2),
            HelperProgram(name: "coterie-console", path: console, arguments: ["--help"], exitCode: 0),
        ]
    }

    package static var ownProgram: String {
        var buffer = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
        let n = readlink("/proc/self/exe", &buffer, Int(PATH_MAX))
        guard n > 0 else { return CommandLine.arguments.first ?? "coterie" }
        return String(decoding: buffer[..<n].map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    private static func beside(_ own: String, _ name: String) -> String {
        let directory = own.parentDirectory
        let expected = directory + "/" + name
        if access(expected, X_OK) == 0 { return expected }
        for part in (environment("PATH") ?? "").split(separator: ":") {
            let candidate = part + "/" + name
            if access(candidate, X_OK) == 0 { return candidate }
        }
        return expected
    }
}
