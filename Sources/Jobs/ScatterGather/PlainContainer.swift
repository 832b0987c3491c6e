// The surroundings of a root or leaf in a plain job (`up --like-ssh`). It has the login's variables and no mounts, and of
// the host's files only its container's directory is its own.
import Client
import Model

enum PlainContainer {
    static let directory: String? = environmentVariable(ContainerSpec.plainDirectoryVariable)
    static var isCurrent: Bool { directory != nil }
    /// The commands' `$TMPDIR`, by its real path. Their working directory is beside it, so that they can clear it.
    static let temporary: String? = directory.map { $0 + "/tmp" }

    /// The functions that the login's bash has exported, such as `module`.
    static let shellFunctions: [Substring] = CommandProcess.inherited.keys
        .filter { isCurrent && $0.hasPrefix("BASH_FUNC_") }.map {
            $0.dropFirst("BASH_FUNC_".count).dropLast("%%".count)
        }
    static let limits: [UInt64] =
        environmentVariable(ContainerSpec.limitsVariable)?.split(separator: " ").compactMap { UInt64($0) } ?? []
}

extension ScatterGatherSpec {
    /// In a plain job, lets the login decide the variables that the client has set without being asked, and has listed in
    /// `COTERIE_DEFAULTS`. A limit on threads stays if the login has none; libraries fall back to `OMP_NUM_THREADS`.
    mutating func preferLoginVariables() {
        guard let names = environment.removeValue(forKey: "COTERIE_DEFAULTS"), PlainContainer.isCurrent else { return }
        for name in names.split(separator: " ").map(String.init)
        where environmentVariable(name) ?? environmentVariable("OMP_NUM_THREADS") != nil
            || !ScatterGatherSpec.threadVariables.contains(name)
        {
            environment[name] = nil
        }
    }
}
