// Keeps our ssh processes from becoming the user's ControlMaster. The user's later connections would run through such a
// master, with our options, and end with it.
//
// ssh does not pass its options on to the ssh that it starts for a jump host, but it looks for that one in `PATH`. So
// `PATH` begins with a directory in which `ssh` is a link to this program, which adds the options and runs the real ssh.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Transport
import Wire

package enum SSHGuest {
    private static let programVariable: String = "COTERIE_SSH_PROGRAM"
    private static let optionsVariable: String = "COTERIE_SSH_OPTIONS"

    /// With `ControlPersist`, ssh hides the messages about a jump host, and a refusal there would look like a dropped login.
    static func options(usesMasters: Bool) -> [String] {
        ["-oControlMaster=no", "-oControlPersist=no"] + (usesMasters ? [] : ["-oControlPath=none"])
    }

    /// The environment for an ssh that starts further ones. Nil if the link cannot be made.
    static func environment(usesMasters: Bool) -> [String]? {
        let own: String = AgentOptions.Programs.ownProgram
        let directory: String = "\(DefaultPaths.stateDirectory)/ssh/\(String(CRC32C.checksum(own.utf8), radix: 16))"
        let path: String = environmentVariable("PATH") ?? "/usr/bin:/bin"
        let candidates: [String] = path.split(separator: ":").map { "\($0)/ssh" }
        guard let ssh = candidates.first(where: { access($0, X_OK) == 0 }),
            !isScript(ssh),
            (try? makeDirectory(directory, mode: 0o700)) != nil,
            symlink(own, directory + "/ssh") == 0 || errno == EEXIST
        else { return nil }
        let added: [String: String] = [
            "PATH": "\(directory):\(path)", programVariable: ssh,
            optionsVariable: options(usesMasters: usesMasters).joined(separator: " "),
        ]
        return ChildProcess.currentEnvironment.filter { added[String($0.prefix { $0 != "=" })] == nil }
            + added.map { "\($0)=\($1)" }
    }

    /// A wrapper around ssh may look for the real one in `PATH`, and would find the link again.
    private static func isScript(_ path: String) -> Bool {
        let file: Int32 = open(path, O_RDONLY | O_CLOEXEC)
        defer { close(file) }
        var start: [UInt8] = [0, 0]
        return read(file, &start, 2) == 2 && start == Array("#!".utf8)
    }

    /// Becomes the real ssh, if this process was started through the link.
    package static func runIfLinked() {
        guard let ssh = environmentVariable(programVariable), case let words = processArguments(),
            words.first?.pathComponents().last == "ssh"
        else { return }
        let options: [String] = (environmentVariable(optionsVariable) ?? "").split(separator: " ").map(String.init)
        // ssh starts the next one under its own name, so that name must have no directory.
        execv(ssh, (["ssh"] + options + words.dropFirst()).map { strdup($0) } + [nil])
        writeError("coterie: cannot run \(ssh): \(errnoMessage())")
        _exit(255)
    }
}
