// Detects conditions of this host that would harm a node which an ordinary user leaves running on it.
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeFiles
import Pods

enum HostConditions {
    private static let memoryFileSystems: Set<String> = ["tmpfs", "ramfs"]
    private static let networkFileSystems: Set<String> = [
        "nfs", "nfs4", "cifs", "smb3", "lustre", "gpfs", "beegfs", "ceph", "afs", "fuse.sshfs", "fuse.glusterfs",
    ]

    /// Why the directory is no good place for a node's data; nil if it is.
    static func unfitDisk(_ directory: String) -> String? {
        let path: String = (realPath(directory) ?? directory) + "/"
        // Take the last match, because a later mount covers earlier ones.
        let mount: MountEntry? = MountEntry.all().last { $0.point == "/" || path.hasPrefix($0.point + "/") }
        guard let type = mount?.type else { return nil }
        if memoryFileSystems.contains(type) { return "\(directory) is on \(type), which does not survive a reboot" }
        return networkFileSystems.contains(type) ? "\(directory) is on \(type), which is no local disk" : nil
    }

    /// What pods will lack under an agent with these flags. Throws if the owner's jobs cannot run.
    static func podNotes(flags: [String], isLikeSSH: Bool, loop: EventLoop) async throws(CoterieError) -> [String] {
        let programs: AgentOptions.Programs = .found
        let release: Substring = lines(of: "/proc/sys/kernel/osrelease").first ?? ""
        guard ChildProcess.isSupported else {
            throw CoterieError(
                .failed,
                "its kernel, Linux \(release), is too old, or its container forbids the system call pidfd_open",
                hint: "a node needs Linux 5.3 or later, and the sandbox 5.12")
        }
        for program in programs.helpers {
            if let why = await program.blocker(loop: loop) {
                throw CoterieError(.failed, why, hint: "run up from the wheel or the tarball, which need no libraries")
            }
        }
        let mode: SandboxMode = flags.value(of: "--sandbox").flatMap(SandboxMode.init) ?? .auto
        // A trial pod that timed out does not show that the host cannot run pods.
        if let refusal = try await HostTrial.pod(sandbox: mode, loop: loop).refusal, refusal.code != .deadline {
            guard mode != .none else { throw refusal }
            guard isLikeSSH else {
                let others: String = refusal.hint.map { "; for other pods, \($0)" } ?? ""
                throw CoterieError(
                    refusal.code, refusal.message, hint: "add --like-ssh to run your own jobs there\(others)")
            }
            return ["it runs your jobs, but takes no other pods, because \(refusal.message) (Linux \(release))"]
        }
        guard mode != .none else { return [] }
        let blocker: String? = await withCheckedContinuation { continuation in
            PodRuntime.probeEgress(loop: loop, initPath: programs.initProcess) { continuation.resume(returning: $0) }
        }
        let own: String = isLikeSSH ? "your own jobs have the host's" : "with --like-ssh, your own jobs have the host's"
        return blocker.map { ["its sandboxed jobs and pods will have no network, because \($0); \(own)"] } ?? []
    }

    /// The names for which the search path `usual` has another program than `path`.
    static func programs(in path: String, hiddenBy usual: String) -> [String] {
        func directories(_ path: String) -> [String] {
            path.split(separator: ":").filter { $0.hasPrefix("/") }.map(String.init)
        }
        // Resolve only the directory: the `python3` of a virtual environment is a link to the system's, but has other packages.
        func place(of name: String, in directories: [String]) -> String? {
            directories.first { access("\($0)/\(name)", X_OK) == 0 && access("\($0)/\(name)/.", F_OK) != 0 }.flatMap(
                realPath)
        }
        let own: [String] = directories(path)
        let system: [String] = directories(usual)
        return Set(own.filter { !system.contains($0) }.flatMap { directoryEntries($0) }).filter { name in
            guard let found = place(of: name, in: system) else { return false }
            return place(of: name, in: own) ?? found != found
        }.sorted()
    }

    /// A warning if systemd-logind would kill the user's processes at logout; otherwise nil.
    static func logoutNote(loop: EventLoop) async -> String? {
        let user: String = ownAccount ?? "root"
        let files: [String] =
            ["/usr/lib", "/etc"].map { $0 + "/systemd/logind.conf" } + dropIns("systemd/logind.conf.d")
        guard killsProcesses(of: user, settings: files.flatMap(lines)) else { return nil }
        if lingers, await UserScope.isAvailable(loop: loop) { return nil }
        return "it ends your processes at logout, by KillUserProcesses in logind.conf (\(logoutRemedy))"
    }

    /// Whether this user's systemd manager starts at boot, and outlives the user's sessions.
    static var lingers: Bool { access("/var/lib/systemd/linger/" + (ownAccount ?? "root"), F_OK) == 0 }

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

    /// The shortest age, in seconds, at which systemd-tmpfiles deletes files in this directory; nil if it never does.
    static func cleaningAge(of directory: String) -> Int? {
        cleaningAge(of: directory, rules: dropIns("tmpfiles.d").flatMap(lines))
    }

    static func cleaningAge(of directory: String, rules: [Substring]) -> Int? {
        // TYPE PATH MODE USER GROUP AGE
        let ages: [Int] = rules.compactMap { rule in
            let words: [Substring] = rule.split(whereSeparator: \.isWhitespace)
            guard words.count > 5, !words[0].hasPrefix("#"), words[1].hasPrefix("/") else { return nil }
            let covers: Bool = directory.split(separator: "/").starts(with: words[1].split(separator: "/"))
            return covers ? seconds(inAge: words[5]) : nil
        }
        return ages.min()
    }

    /// Parses an age of tmpfiles.d(5), such as `30d`, `~1d12h` or `amAM:2w`. Nil for none, and for one below a second.
    private static func seconds(inAge age: Substring) -> Int? {
        let units: [Substring: Int] = ["": 1, "s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800]
        var rest: Substring = (age.split(separator: ":").last ?? "").drop { $0 == "~" }
        var total: Int = 0
        while !rest.isEmpty {
            let digits: Substring = rest.prefix(while: \.isNumber)
            let unit: Substring = rest.dropFirst(digits.count).prefix { !$0.isNumber }
            rest = rest.dropFirst(digits.count + unit.count)
            guard let count = Int32(digits), unit != "ms", !unit.hasPrefix("mo"), let size = units[unit.prefix(1)]
            else { return nil }
            total += Int(count) * size
        }
        return total > 0 ? total : nil
    }

    /// A warning if systemd-tmpfiles deletes old files in this directory; otherwise nil.
    static func cleaningNote(_ directory: String) -> String? {
        guard let age = cleaningAge(of: directory) else { return nil }
        let span: String = age % 86_400 == 0 ? "\(age / 86_400)d" : "\(age)s"
        return
            "it cleans \(directory), so a node that stays stopped for \(span) loses its files (avoid that with --data)"
    }

    /// The drop-in files of a systemd configuration directory, sorted by name. A file in /etc overrides others of the
    /// same name.
    private static func dropIns(_ name: String) -> [String] {
        var paths: [String: String] = [:]
        for directory in ["/usr/lib/", "/run/", "/etc/"].map({ $0 + name }) {
            for file in directoryEntries(directory) where file.hasSuffix(".conf") {
                paths[file] = directory + "/" + file
            }
        }
        return paths.sorted { $0.key < $1.key }.map(\.value)
    }

    private static func lines(of path: String) -> [Substring] {
        (textFile(path, limit: 4 << 20) ?? "").split(separator: "\n")
    }
}
