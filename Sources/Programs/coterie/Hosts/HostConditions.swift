// What about this host would harm a node that an ordinary user leaves running there.
import Content
import EventLoop
import Glibc
import Model
import Node
import Pods

enum HostConditions {
    private static let memoryFileSystems: Set<Substring> = ["tmpfs", "ramfs"]
    private static let networkFileSystems: Set<Substring> = [
        "nfs", "nfs4", "cifs", "smb3", "lustre", "gpfs", "beegfs", "ceph", "afs", "fuse.sshfs", "fuse.glusterfs",
    ]

    /// Why the directory is no good place for a node's data; nil if it is.
    static func unfitDisk(_ directory: String) -> String? {
        let path: String = (realPath(directory) ?? directory) + "/"
        // DEVICE POINT TYPE …. A later mount covers the earlier ones.
        let mount: [Substring]? = lines(of: "/proc/self/mounts").map { $0.split(separator: " ") }.last {
            $0.count > 2 && ($0[1] == "/" || path.hasPrefix($0[1].replacing("\\040", with: " ") + "/"))
        }
        guard let type = mount?[2] else { return nil }
        if memoryFileSystems.contains(type) { return "\(directory) is on \(type), which does not survive a reboot" }
        return networkFileSystems.contains(type) ? "\(directory) is on \(type), which is no local disk" : nil
    }

    /// Why jobs cannot run under an agent with these flags; nil if they can.
    static func podObstacle(flags: [String], loop: EventLoop) async throws(CoterieError) -> CoterieError? {
        for program in AgentOptions.Programs.found.helpers {
            if let why = await program.obstacle(loop: loop) {
                return CoterieError(.failed, why, hint: "run up from the wheel or the tarball, which need no libraries")
            }
        }
        let mode: SandboxMode = flags.value(of: "--sandbox").flatMap(SandboxMode.init) ?? .auto
        // A timeout says nothing about the host.
        return try await HostTrial.pod(sandbox: mode, loop: loop).refusal.flatMap { $0.code == .deadline ? nil : $0 }
    }

    /// Nil unless systemd-logind is set to end the processes of a session with it.
    static func logoutNote(loop: EventLoop) async -> String? {
        let user: String = ownAccount ?? "root"
        let files: [String] =
            ["/usr/lib", "/etc"].map { $0 + "/systemd/logind.conf" } + dropIns("systemd/logind.conf.d")
        guard killsProcesses(of: user, settings: files.flatMap(lines)) else { return nil }
        if access("/var/lib/systemd/linger/" + user, F_OK) == 0, await UserScope.isAvailable(loop: loop) { return nil }
        return "it ends your processes at logout, by KillUserProcesses in logind.conf (\(logoutRemedy))"
    }

    static let logoutRemedy: String = "run loginctl enable-linger there, or ask its administrator for an exception"

    static func killsProcesses(of user: String, settings: [Substring]) -> Bool {
        func values(_ key: String) -> [[Substring]] {
            settings.map { $0.split { $0 == "=" || $0.isWhitespace } }.filter { $0.first == key[...] }
                .map { Array($0.dropFirst()) }
        }
        let excluded: [Substring] = values("KillExcludeUsers").last ?? ["root"]
        guard !excluded.contains(user[...]) else { return false }
        if let only = values("KillOnlyUsers").last, !only.isEmpty { return only.contains(user[...]) }
        return ["yes", "true", "on", "1"].contains(values("KillUserProcesses").last?.first ?? "")
    }

    /// Nil unless systemd-tmpfiles deletes old files in /var/tmp.
    static var cleaningNote: String? {
        // TYPE PATH MODE USER GROUP AGE
        let rule: [Substring]? = dropIns("tmpfiles.d").flatMap(lines).map { $0.split(whereSeparator: \.isWhitespace) }
            .first { $0.count > 5 && !$0[0].hasPrefix("#") && $0[1] == "/var/tmp" }
        guard let age = rule?[5], age != "-" else { return nil }
        return "it cleans /var/tmp, so a node that is stopped can lose files older than \(age) (avoid that with --data)"
    }

    /// The files of a configuration directory of systemd, by name. One in /etc hides its namesake.
    private static func dropIns(_ name: String) -> [String] {
        var paths: [String: String] = [:]
        for directory in ["/usr/lib/", "/run/", "/etc/"].map({ $0 + name }) {
            for file in ContentStore.names(in: directory) where file.hasSuffix(".conf") {
                paths[file] = directory + "/" + file
            }
        }
        return paths.sorted { $0.key < $1.key }.map(\.value)
    }

    private static func lines(of path: String) -> [Substring] {
        (textFile(path, limit: 4 << 20) ?? "").split(separator: "\n")
    }
}
