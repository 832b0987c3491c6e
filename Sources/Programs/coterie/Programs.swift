// Finds the other programs of Coterie: a node starts `coterie-console` and `coterie-init`, and `coterie up` starts
// `coterie`.
import Glibc
import Model
import Node

extension AgentOptions.Programs {
    /// Looks in the directory of the running program and then in PATH. For a missing program, returns the path where it
    /// should be, so that the error at its start names that path.
    static var found: AgentOptions.Programs {
        let own = ownProgram
        var programs = AgentOptions.Programs(
            coterie: own, console: beside(own, "coterie-console"), initProcess: beside(own, "coterie-init"),
            unpacker: beside(own, "coterie-unpack"))
        let path = beside(own, "coterie-static")
        programs.staticCoterie = access(path, X_OK) == 0 ? path : nil
        return programs
    }

    static var ownProgram: String {
        var buffer = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
        let n = readlink("/proc/self/exe", &buffer, Int(PATH_MAX))
        guard n > 0 else { return CommandLine.arguments.first ?? "coterie" }
        return String(decoding: buffer[..<n].map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    private static func beside(_ own: String, _ name: String) -> String {
        let directory = own.lastIndex(of: "/").map { String(own[..<$0]) } ?? "."
        let expected = directory + "/" + name
        if access(expected, X_OK) == 0 { return expected }
        for part in (environment("PATH") ?? "").split(separator: ":") {
            let candidate = part + "/" + name
            if access(candidate, X_OK) == 0 { return candidate }
        }
        return expected
    }
}
