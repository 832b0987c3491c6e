// Commands for operators: journals, and a check of the machine.
import API
import ArgumentParser
import Client
import CommandKit
import Consensus
import EventLoop
import Glibc
import Images
import Journal
import Model
import Node
import NodeFiles
import Pods
import Transport
import Wire

package struct JournalGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "journal", abstract: "Check and read a node's log, offline.",
        subcommands: [JournalVerify.self, JournalDump.self])

    package init() {}
}

/// Opens the journal of a stopped node. Throws if a running node uses it.
private func offlineJournal(_ data: String?) throws -> PosixDisk {
    let directory = data ?? HostConfiguration.dataDirectory
    let path = directory + "/journal"
    guard access(path, F_OK) == 0 else {
        throw CoterieError(
            .notFound, "there is no journal in \(directory)", hint: "name the data directory with --data")
    }
    if let pid = NodeProcess.running(in: directory) {
        throw CoterieError(
            .conflict, "the data directory \(directory) is in use by process \(pid)", hint: "stop that node first")
    }
    do { return try PosixDisk(path: path, create: false) } catch {
        throw CoterieError(.failed, "cannot open \(path): \(error)")
    }
}

package struct JournalVerify: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "verify", abstract: "Check every byte of a journal.",
        discussion: "coterie journal verify --data /var/lib/coterie")
    @Option(help: "The node's data directory.") var data: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let disk = try offlineJournal(data)
        let report: JournalReport
        do { report = try Journal.verify(disk: disk, snapshot: newestSnapshot(beside: disk)) } catch {
            throw CoterieError(.failed, "the journal cannot be read: \(error)")
        }
        var outcome = ""
        var isDamaged = false
        switch report.outcome {
        case .fresh: outcome = "fresh"
        case .clean: outcome = "clean"
        case .tornTail(let tail):
            outcome = "torn tail in \(tail.segment) at byte \(tail.offset): never acknowledged, harmless"
        case .damaged(let damages):
            isDamaged = true
            outcome = "damaged: " + damages.map { "\($0)" }.joined(separator: "; ")
        }
        let entries = report.segments.reduce(0) { $0 + $1.entries }
        let document: JSONValue = [
            "outcome": .string(outcome), "damaged": .bool(isDamaged), "segments": JSONValue(report.segments.count),
            "entries": JSONValue(entries), "lastIndex": JSONValue(report.last.index),
            "lastTerm": JSONValue(report.last.term),
        ]
        Invocation.show(document) { _ in
            "\(outcome): \(report.segments.count) segments, \(entries) entries, "
                + "last index \(report.last.index) of term \(report.last.term)\n"
        }
        if isDamaged { throw Invocation.Exit(code: Model.ExitCode.failed.rawValue) }
    }

    /// The log continues this snapshot. Without it, the entries that were compacted would count as lost.
    private func newestSnapshot(beside journal: PosixDisk) throws -> SnapshotMetadata {
        let path: String = (data ?? HostConfiguration.dataDirectory) + "/snapshots"
        guard access(path, F_OK) == 0, let identity = try Journal.identity(disk: journal) else { return .none }
        let store = SnapshotStore(disk: try PosixDisk(path: path, create: false), cluster: identity.cluster)
        let (newest, damaged) = try store.newest()
        for name in damaged { writeWarning("snapshot \(name) does not check out and is not used") }
        return newest?.metadata ?? .none
    }
}

package struct JournalDump: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "dump", abstract: "Print every record of a journal, a line each.",
        discussion: "coterie journal dump --data ./node0 --json")
    @Option(help: "The node's data directory.") var data: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let disk = try offlineJournal(data)
        do throws(JournalError) {
            try Journal.dump(disk: disk) { segment, offset, item in
                Invocation.showItem(JournalDump.document(segment, offset, item)) { document in
                    (document.objectValue ?? []).map { "\($0.key)=\($0.value.stringValue ?? $0.value.text())" }.joined(
                        separator: " ") + "\n"
                }
            }
        } catch { throw CoterieError(.failed, "the journal cannot be read: \(error)") }
    }

    private static func document(_ segment: String, _ offset: Int, _ item: JournalItem) -> JSONValue {
        var members: JSONMembers = .pairs(["segment": .string(segment), "offset": JSONValue(offset)])
        switch item {
        case .entry(let index, let term, let kind, let payload):
            members.add([
                "record": "entry", "index": JSONValue(index), "term": JSONValue(term), "kind": .string("\(kind)"),
                "bytes": JSONValue(payload.count),
            ])
        case .truncate(let from): members.add(["record": "truncate", "from": JSONValue(from)])
        case .reset(let position):
            members.add(["record": "reset", "index": JSONValue(position.index), "term": JSONValue(position.term)])
        case .mark(let batch, let last):
            members.add(["record": "mark", "batch": JSONValue(batch), "last": JSONValue(last.index)])
        case .damaged(let reason, let lost):
            members.add(["record": "damaged", "reason": .string(reason), "lost": lost.map { JSONValue($0) } ?? .null])
        }
        return .object(members)
    }
}

package struct DoctorCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "doctor", abstract: "Check whether this machine can run a node and pods.",
        discussion: "coterie doctor\ncoterie doctor --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let findings = Findings()
        let programs = AgentOptions.Programs.found
        try Invocation.runLoop { loop in
            for program in programs.helpers {
                let blocker: String? = await program.blocker(loop: loop)
                findings.add(program.name, blocker == nil, blocker ?? program.path)
            }
            var blocker: String? = SuppliedProgram.missingStaticProgram
            if let path = programs.staticCoterie {
                let program = HelperProgram(name: "coterie-static", path: path, arguments: ["version"], exitCode: 0)
                blocker = await program.blocker(loop: loop)
            }
            findings.add("coterie-static", blocker == nil, blocker ?? programs.staticCoterie ?? "", isNeeded: false)
        }
        let data = HostConfiguration.dataDirectory
        // The first start creates missing directories, so check the nearest existing one.
        var existing = data
        while access(existing, F_OK) != 0, existing.parentDirectory != existing {
            existing = existing.parentDirectory
        }
        findings.add(
            "data directory", access(existing, W_OK) == 0,
            access(existing, W_OK) != 0
                ? "\(existing) cannot be written (choose another directory with: coterie agent --data DIR)"
                : existing == data ? data : "\(data), which the first node here makes")
        let running = NodeProcess.running(in: data)
        for (what, port, type) in [
            ("port 7630/udp", UInt16(7_630), PortProbe.datagram), ("port 7630/tcp", 7_630, PortProbe.stream),
            ("port 11300/tcp", 11_300, PortProbe.stream),
        ] {
            let isFree = PortProbe.isFree(port, type: type, everywhere: true)
            // A port in use is not a fault of the machine, because other ports can be chosen.
            let text =
                isFree
                ? "free" : running.map { "in use; the agent of \(data) runs as \($0)" } ?? "in use; others can be named"
            findings.add(what, isFree, text, isNeeded: false)
        }
        if let (isThere, detail) = HostConfiguration.find()?.addressFinding { findings.add("address", isThere, detail) }
        var limit = rlimit()
        _ = getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        findings.add("open files", limit.rlim_max >= 4_096, "up to \(limit.rlim_max)")
        if findings.items.contains(where: { $0["check"] == "coterie-init" && $0["ok"] == true }) {
            try Invocation.runLoop { loop in
                let report = await UserScope.withDelegatedLimits(try await HostTrial.pod(loop: loop), loop: loop)
                let text =
                    report.sandbox.map { "\($0.rawValue), trial pod in \(report.trial.milliseconds) ms" } ?? report
                    .refusal?.description ?? ""
                findings.add("pods", report.sandbox != nil, text)
                findings.add(
                    "limits of pods", report.notEnforced.isEmpty,
                    (report.enforced + report.notEnforced).joined(separator: "; "), isNeeded: false)
                let blocker = await withCheckedContinuation { (continuation: CheckedContinuation<String?, Never>) in
                    PodRuntime.probeEgress(loop: loop, initPath: programs.initProcess) {
                        continuation.resume(returning: $0)
                    }
                }
                findings.add("way out of pods", blocker == nil, blocker ?? "by libslirp", isNeeded: false)
            }
        }
        let nft = ["/usr/sbin/nft", "/sbin/nft"].first { (path: String) in access(path, X_OK) == 0 }
        findings.add("Services", nft != nil, nft ?? "need the program nft (apt install nftables)", isNeeded: false)
        let hasPods = findings.items.contains { $0["check"] == "pods" && $0["ok"] == true }
        try Invocation.runLoop { [existing] loop in
            let blocker = hasPods ? await HostTrial.imageBlocker(in: existing, loop: loop) : "need pods"
            let users =
                geteuid() == 0
                ? "each pod has users of its own" : "subordinate users from \(SubordinateUsers.first ?? 0) on"
            let trial = programs.staticCoterie == nil ? "not tried without coterie-static" : "a trial pod ran"
            findings.add("images", blocker == nil, blocker ?? "\(trial); \(users)", isNeeded: false)
        }
        let failed = findings.items.contains { $0["ok"] == .bool(false) && $0["needed"] == .bool(true) }
        Invocation.show(["ok": .bool(!failed), "checks": .array(findings.items)]) { document in
            var table = Table("CHECK", "", "")
            for item in document.list("checks") {
                let mark = item["ok"] == .bool(true) ? "ok" : item["needed"] == .bool(true) ? "FAILED" : "note"
                // The table says `egress`, but the JSON keeps the check's released name, because programs rely on it.
                table.add(item["check"] == "way out of pods" ? "egress" : item.cell("check"), mark, item.cell("detail"))
            }
            return table.text(headers: false)
        }
        if failed { throw Invocation.Exit(code: Model.ExitCode.failed.rawValue) }
    }

    /// Collects the results. Used only on the thread that runs both the command and its event loop.
    private final class Findings: @unchecked Sendable {
        var items: [JSONValue] = []

        func add(_ check: String, _ ok: Bool, _ detail: String, isNeeded: Bool = true) {
            items.append([
                "check": .string(check), "ok": .bool(ok), "needed": .bool(isNeeded), "detail": .string(detail),
            ])
        }
    }
}
