// Starts a hosted node with its host, without root: by a line in the user's crontab, or else by a systemd user unit.
// Either runs `DIR/coterie host-node DIR --boot ID`, which does nothing unless the file `DIR/autostart` has that node id.
// Both first check who owns the directory, so a leftover entry is harmless, as is another host's unit in a shared home.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Pods
import Transport

struct Autostart {
    /// In the order of preference. A crontab is on the host's own disk, whereas a home may not be mounted at boot.
    enum Means: String, CaseIterable {
        case cron, systemd
    }

    private static let timeout: TimeSpan = .seconds(20)
    /// ``ProgramRun`` cuts longer output off.
    private static let crontabLimit: Int = 1 << 20

    let node: HostedNode
    let loop: EventLoop

    private static func file(in node: HostedNode) -> String { node.directory + "/autostart" }

    /// The id of the node that is to start, and what starts it.
    static func installed(in node: HostedNode) -> (id: String, means: Means)? {
        let words: [Substring] = (textFile(file(in: node)) ?? "").split(whereSeparator: \.isWhitespace)
        guard words.count == 2, NodeID(text: String(words[0])) != nil, let means = Means(rawValue: String(words[1]))
        else { return nil }
        return (String(words[0]), means)
    }

    /// Whether the node with this id is to start on this host. A directory of `--data` may be visible on all hosts.
    static func isDue(_ id: String, in node: HostedNode) -> Bool {
        installed(in: node)?.id == id && node.id == id
            && (!node.usualPaths.isEmpty || node.directory.hasSuffix("@" + hostName()))
    }

    /// - Parameter cluster: the user's name for the cluster, for hints.
    func install(cluster: String) async throws(CoterieError) -> Means {
        func refusal(_ why: String, hint: String) -> CoterieError {
            CoterieError(.failed, "its node will not start after a reboot: \(why)", hint: hint)
        }
        guard let id = node.id, realPath(node.program) != nil else {
            throw refusal(
                "its directory lacks the node's id or program",
                hint: "run coterie down \(cluster), and then this command")
        }
        guard node.hasPlainPath else {
            throw refusal(
                "\(node.directory) has a special character",
                hint: "after a reboot, run: \(HostsRecord.upCommand(cluster))")
        }
        if let earlier = Autostart.installed(in: node), earlier.id != id { try await remove() }
        var reasons: [String] = []
        for means in Means.allCases {
            do {
                try await install(means, id: id)
                return means
            } catch { reasons.append(error.message) }
        }
        throw refusal(
            reasons.joined(separator: ", and "),
            hint:
                "run loginctl enable-linger there; or pass --no-autostart, and after a reboot run: \(HostsRecord.upCommand(cluster))"
        )
    }

    private func install(_ means: Means, id: String) async throws(CoterieError) {
        switch means {
        case .cron:
            guard Autostart.cronRuns else { throw CoterieError(.failed, "cron does not run") }
            try await editCrontab(adding: "\(cronPrefix)\(id)")
            try removeUnit(of: id)
        case .systemd:
            guard HostConditions.lingers else {
                throw CoterieError(.failed, "systemd starts none of your units at boot")
            }
            try writeUnit(of: id)
        }
        try writeFileDurably(Autostart.file(in: node), Array("\(id) \(means.rawValue)\n".utf8), mode: 0o600)
    }

    /// Disables the start first, so that a failure only leaves an entry that does nothing.
    func remove() async throws(CoterieError) {
        guard let (id, means) = Autostart.installed(in: node) else { return }
        try removeFileDurably(Autostart.file(in: node))
        do {
            try removeUnit(of: id)
            if means == .cron { try await editCrontab(adding: nil) }
        } catch {
            throw CoterieError(
                .failed,
                "its \(means.rawValue) entry for \(node.directory) stays, but starts nothing: \(error.message)",
                hint: "remove it there")
        }
    }

    private var command: String { "'\(node.program)' \(HostKeeperCommand.name) '\(node.directory)' --boot " }

    // MARK: - cron

    private var cronPrefix: String { "@reboot \(node.ownerCheck) && " + command }

    /// The pid files are for hosts that hide other users' processes.
    private static var cronRuns: Bool {
        ["/run/crond.pid", "/run/cron.pid"].contains { textFile($0).flatMap(isAlive) ?? false }
            || directoryEntries("/proc").contains {
                Int32($0) != nil && ["cron\n", "crond\n"].contains(textFile("/proc/\($0)/comm"))
            }
    }

    private static func isAlive(_ pid: String) -> Bool? {
        Int32(pid.filter { !$0.isWhitespace }).map { $0 > 0 && (kill($0, 0) == 0 || errno == EPERM) }
    }

    /// Returns the crontab without the lines that begin with `prefix`, and with `line`. All other bytes stay.
    static func edited(_ crontab: [UInt8], prefix: String, adding line: String?) -> [UInt8] {
        var lines: [ArraySlice<UInt8>] = crontab.split(separator: 10, omittingEmptySubsequences: false)
        if lines.last?.isEmpty == true { lines.removeLast() }
        let wanted: [ArraySlice<UInt8>] = line.map { [ArraySlice($0.utf8)] } ?? []
        guard lines.filter({ $0.starts(with: prefix.utf8) }) != wanted else { return crontab }
        return (lines.filter { !$0.starts(with: prefix.utf8) } + wanted).flatMap { $0 + [10] }
    }

    private func editCrontab(adding line: String?) async throws(CoterieError) {
        // The user's other clusters on this host edit the same crontab.
        let lock: Int32 = open(HostedCluster.parent, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        let deadline: MonotonicTime = loop.now + Autostart.timeout
        while lock >= 0, flock(lock, LOCK_EX | LOCK_NB) != 0, errno == EWOULDBLOCK, loop.now < deadline {
            await loop.sleep(.milliseconds(50))
        }
        let listed: ProgramOutcome = try await crontab("-l")
        // Only this message tells a missing crontab from one that could not be read, and must not be overwritten.
        let isMissing: Bool = listed.status == .exited(1) && listed.errorText.contains("no crontab for")
        guard listed.status == .exited(0) && listed.output.count < Autostart.crontabLimit || isMissing else {
            throw Autostart.failure(listed)
        }
        let changed: [UInt8] = Autostart.edited(listed.output, prefix: cronPrefix, adding: line)
        guard changed != listed.output else { return }
        let stored: ProgramOutcome = try await crontab(changed.isEmpty ? "-r" : "-", input: changed)
        guard stored.status == .exited(0) else { throw Autostart.failure(stored) }
    }

    private static func failure(_ run: ProgramOutcome) -> CoterieError {
        CoterieError(.failed, "crontab fails: \(run.errorText.split(separator: "\n").first ?? "\(run.end)")")
    }

    private func crontab(_ argument: String, input: [UInt8] = []) async throws(CoterieError) -> ProgramOutcome {
        var options: ChildProcess.Options = .init(
            capturing: "crontab", [argument],
            environment: ChildProcess.currentEnvironment.filter { !$0.hasPrefix("LC_ALL=") } + ["LC_ALL=C"])
        if !input.isEmpty { options.input = .pipe }
        let run: ProgramOutcome? = await withCheckedContinuation { continuation in
            do throws(UVError) {
                try ProgramRun(options, input: input, timeout: Autostart.timeout, loop: loop) {
                    continuation.resume(returning: $0)
                }
            } catch { continuation.resume(returning: nil) }
        }
        guard let run else { throw CoterieError(.failed, "the program crontab cannot be run") }
        return run
    }

    // MARK: - systemd

    private static var units: String { DefaultPaths.home + "/.config/systemd/user" }

    private func paths(of id: String) -> (unit: String, link: String) {
        ("\(Autostart.units)/coterie-\(id).service", "\(Autostart.units)/default.target.wants/coterie-\(id).service")
    }

    /// Enables the unit as `systemctl --user enable` would. The manager reads it at the next boot.
    private func writeUnit(of id: String) throws(CoterieError) {
        let text: String = """
            [Unit]
            Description=Coterie node on \(hostName())
            ConditionPathExists=\(Autostart.file(in: node))

            [Service]
            ExecStartPre=\(node.ownerCheck)
            ExecStart=\(command)\(id)

            [Install]
            WantedBy=default.target

            """
        let (unit, link): (String, String) = paths(of: id)
        try makeDirectory(Autostart.units + "/default.target.wants", mode: 0o755)
        try writeFileDurably(unit, Array(text.utf8), mode: 0o644)
        guard symlink(unit, link) == 0 || errno == EEXIST else {
            throw CoterieError(.failed, "cannot make the link \(link): \(errnoMessage())")
        }
    }

    private func removeUnit(of id: String) throws(CoterieError) {
        let (unit, link): (String, String) = paths(of: id)
        guard access(unit, F_OK) == 0 else { return }
        try removeFileDurably(link)
        try removeFileDurably(unit)
    }
}
