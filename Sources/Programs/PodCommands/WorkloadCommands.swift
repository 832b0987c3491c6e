// `coterie scale` and `coterie rollout`: change a Deployment or another object that keeps pods, and follow how its pods change.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Model
import Scheduling
import Wire

/// One workload as the cluster describes it.
struct WorkloadRow {
    let document: JSONValue

    private var status: JSONValue { document["status"] ?? .null }
    private var spec: JSONValue { document["spec"] ?? .null }
    /// The desired number of pods. A DaemonSet has no `replicas`: it wants one pod on each suitable node.
    private var wanted: Int64 { spec["replicas"]?.intValue ?? status.int("desiredNumberScheduled") }
    private var name: String { document["metadata"]?.string("name") ?? "" }
    private var ready: String { "\(status.int("readyReplicas"))/\(wanted)" }
    private var age: String { document["metadata"]?["creationTimestamp"]?.stringValue.flatMap(ago) ?? "-" }

    static let legacyNote = "an older release stored only its pods; apply its manifest again to manage it"
    var isLegacy: Bool { document["metadata"]?["annotations"]?[WorkloadRecord.legacyAnnotation] != nil }

    /// The latest change. Nil if the cluster has recorded none.
    var rollout: RolloutRow? { status["rollout"].map(RolloutRow.init) }

    /// Whether the cluster has found the latest change complete, and its pods are all there now: exactly the desired
    /// number, each ready or a standby of a leader election.
    var isRolledOut: Bool {
        rollout?.isComplete != false && ["replicas", "updatedReplicas"].allSatisfy { status.int($0) == wanted }
            && status.int("readyReplicas") + status.int("standbyReplicas") == wanted
    }

    /// A description of how far the rollout has come, and what it waits for.
    var progress: String {
        var waiting = status.list("waiting").compactMap(\.stringValue)
        if let rollout, !rollout.isComplete, !rollout.isStalled {
            let seconds: Int64 = spec.int("minReadySeconds")
            if !rollout.reason.isEmpty {
                waiting.append(rollout.reason)
            } else if seconds > 0, waiting.isEmpty {
                waiting.append("a new pod counts after \(seconds)s")
            }
        }
        return
            "\(status.int("updatedReplicas")) of \(wanted) pods are up to date, \(status.int("readyReplicas")) are ready"
            + (waiting.isEmpty ? "" : " (\(waiting.joined(separator: "; ")))")
    }

    static func table(_ documents: [JSONValue], kind: String) -> String {
        let rows = documents.map(WorkloadRow.init(document:))
        var table: Table
        switch kind {
        case "Job":
            table = Table("NAME", "STATUS", "COMPLETIONS", "DURATION", "AGE")
            for row in rows { table.add(row.name, row.jobState, row.completions, row.duration, row.age) }
        case "CronJob":
            table = Table("NAME", "SCHEDULE", "SUSPEND", "ACTIVE", "LAST SCHEDULE", "AGE")
            for row in rows {
                let last = row.status["lastScheduleTime"]?.stringValue.flatMap(ago) ?? "-"
                table.add(
                    row.name, row.spec.string("schedule"), row.spec.cell("suspend"),
                    "\(row.status.list("active").count)",
                    last, row.age)
            }
        default:
            table = Table("NAME", "READY", "UP-TO-DATE", "AGE")
            for row in rows { table.add(row.name, row.ready, "\(row.status.int("updatedReplicas"))", row.age) }
        }
        return table.text()
    }

    private var jobState: String {
        status.list("conditions").first.map { $0.string("type") } ?? "Running"
    }
    private var completions: String { "\(status.int("succeeded"))/\(spec.int("completions"))" }
    private var duration: String { status["durationSeconds"]?.intValue.map { "\($0)s" } ?? "-" }

    /// The description for `coterie describe`.
    var text: String {
        var table = Table("name", name)
        table.add("kind", document.string("kind"))
        switch document.string("kind") {
        case "Job":
            let reason = status.list("conditions").first?.string("reason") ?? ""
            table.add("status", jobState + (reason.isEmpty ? "" : ", \(reason)"))
            table.add("completions", completions)
            table.add("failures", "\(status.int("failed")) of \(spec.int("backoffLimit")) that are allowed")
            table.add("duration", duration)
        case "CronJob":
            table.add("schedule", spec.string("schedule") + (spec["suspend"] == true ? ", suspended" : ""))
            table.add("running jobs", status.cell("active"))
            table.add("last start", status.cell("lastScheduleTime"))
        default:
            table.add("ready", ready)
            table.add("up to date", "\(status.int("updatedReplicas"))")
        }
        for (number, reason) in status.list("waiting").compactMap(\.stringValue).enumerated() {
            table.add(number == 0 ? "waits for" : "", reason)
        }
        if let rollout {
            table.add("last change", rollout.document.cell("summary"))
            table.add("rollout", rollout.verdict)
            if rollout.isStalled || rollout.hasFailed, let advice = rollout.advice { table.add("advice", advice) }
        }
        if isLegacy { table.add("note", WorkloadRow.legacyNote) }
        table.add("age", age)
        table.add("revision", status.string("revision"))
        if !status.list("earlierRevisions").isEmpty { table.add("earlier", status.cell("earlierRevisions")) }
        return table.text()
    }
}

/// The arguments that name a workload.
struct WorkloadArguments: ParsableArguments {
    @Argument(help: "KIND/NAME, or KIND and NAME.", completion: .list(KindName.rollable.map { $0.lowercased() }))
    var target: [String]
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?

    func id(for command: String, among kinds: [String] = KindName.rollable) throws(CoterieError) -> WorkloadID {
        let (kind, name) = try KindName.object(target, among: kinds, for: command)
        return WorkloadID(kind: kind, name: namespace.qualified(name, kind: kind))
    }
}

extension WorkloadID {
    fileprivate var text: String { "\(kind.lowercased())/\(name)" }

    /// Sends a command about the workload, and says what was done.
    fileprivate func send(_ command: WorkloadCommand, done: String, isRollback: Bool = false) throws {
        try send(done: done, isRollback: isRollback) { _ in command }
    }

    /// Sends a command that `command` builds from the cluster's current state.
    fileprivate func send(
        done: String, isRollback: Bool, _ command: @escaping @Sendable (ClusterClient) async throws -> WorkloadCommand
    )
        throws
    {
        try Invocation.withClient { client in
            let result: SchedulingResult
            do {
                result = try await client.schedule(.workload(try await command(client)))
            } catch let error as CoterieError where error.code == .notFound {
                let listed = try? await client.query(.workload(kind: kind, name: name))
                guard let listed, WorkloadRow(document: listed).isLegacy else { throw error }
                throw CoterieError(.notFound, "\(text): \(WorkloadRow.legacyNote)", hint: "coterie apply -f FILE")
            }
            show(result: result == .unchanged ? "unchanged" : done)
            if isRollback { await warnAfterRollback(client) }
        }
    }

    fileprivate func show(result: String) {
        Invocation.show(["kind": .string(kind), "name": .string(name), "result": .string(result)]) { _ in
            "\(text) \(result)\n"
        }
    }

    /// Says why a rollback may not mend the workload.
    private func warnAfterRollback(_ client: ClusterClient) async {
        guard let document = try? await client.query(.workload(kind: kind, name: name)),
            let rollout = WorkloadRow(document: document).rollout,
            let changes = try? await client.query(.workloadHistory(kind: kind, name: name)).list("changes")
        else { return }
        let earlier: [RolloutRow] = changes.dropFirst().filter { $0["revision"] == document["status"]?["revision"] }
            .map(RolloutRow.init)
        if !earlier.contains(where: \.isComplete), let bad = earlier.first(where: { $0.isStalled || $0.hasFailed }),
            let advice = rollout.advice
        {
            writeError("coterie: this template did not work in change \(bad.document.int("number")) either; \(advice)")
        }
        // An object that this rollback has changed may be unproven too, as after a second undo.
        for object in rollout.unprovenObjects where !rollout.document.list("objects").contains(.string(object)) {
            writeError(
                "coterie: \(object) has changed too, and keeps its new values; apply the earlier one to take them back")
        }
    }
}

package struct ScaleCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "scale", abstract: "Change the number of pods.",
        discussion: "coterie scale deployment/web --replicas 5\ncoterie scale workqueue images --replicas 0")
    @OptionGroup var workload: WorkloadArguments
    @Option(help: "The number of pods.", transform: parseNumber(in: 0...SchedulingLimits.replicas)) var replicas: Int
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = try workload.id(for: "scale", among: KindName.scalable)
        try id.send(.scale(id, replicas: replicas), done: "scaled")
    }
}

package struct RolloutGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "rollout", abstract: "Follow, take back or repeat the replacement of pods.",
        subcommands: [RolloutStatus.self, RolloutHistory.self, RolloutUndo.self, RolloutRestart.self])

    package init() {}
}

package struct RolloutStatus: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Wait until all pods are as wanted, and ready.",
        discussion: """
            Waits for as long as it takes, or as --timeout says; then the exit code is 6. If the roll-out has failed, it is 1.

            coterie rollout status deployment/web --timeout 2m
            """)
    @OptionGroup var workload: WorkloadArguments
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = try workload.id(for: "rollout status")
        try Invocation.withClientAndLoop { client, loop in
            let objects = [AwaitedObject(kind: id.kind, name: id.name)].compactMap(\.self)
            try await AwaitedObject.untilReady(objects, client, loop) { object, document in
                Invocation.show(document) { _ in "\(object.text) is rolled out\n" }
            }
        }
    }
}

package struct RolloutHistory: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "history", abstract: "List the templates that a roll-out can return to, and the last changes.",
        discussion:
            "The template in force comes first, and so does the latest change.\n\ncoterie rollout history deployment/web"
    )
    @OptionGroup var workload: WorkloadArguments
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = try workload.id(for: "rollout history")
        try Invocation.withClient { client in
            Invocation.show(
                try await client.query(.workloadHistory(kind: id.kind, name: id.name)), human: RolloutHistory.text)
        }
    }

    private static func text(_ document: JSONValue) -> String {
        var table = Table("REVISION", "CONTAINERS")
        for item in document.list("revisions") {
            let containers = (item["template"]?["spec"]?.list("containers") ?? []).map { container in
                let command = (container.list("command") + container.list("args")).compactMap(\.stringValue)
                let words = ([container.string("image")] + command).joined(separator: " ")
                return
                    "\(container.string("name")): \(words.split(whereSeparator: \.isNewline).joined(separator: " ").prefix(80))"
            }
            let mark = item["isCurrent"] == true ? " (current)" : ""
            table.add(item.string("revision") + mark, containers.joined(separator: "; "))
        }
        let changes: [JSONValue] = document.list("changes")
        return table.text() + (changes.isEmpty ? "" : "\n" + RolloutRow.table(changes))
    }
}

package struct RolloutUndo: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "undo", abstract: "Take back the last change, or return to an earlier one.",
        discussion: """
            It also restores the values of a ConfigMap that no other workload uses, and refuses a change that it cannot take back \
            whole. A second undo takes back the first. With configmap/NAME, all workloads get that ConfigMap's previous values.

            coterie rollout undo deployment/web
            coterie rollout undo deployment/web --to-revision 3
            """)
    @OptionGroup var workload: WorkloadArguments
    @Option(help: "The number of a change that `rollout history` lists, or a revision, which keeps all values.")
    var toRevision: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = try workload.id(
            for: "rollout undo", among: KindName.rollable + [ConfigReference.Kind.configMap.rawValue])
        if ConfigReference.Kind(rawValue: id.kind) != nil { return try undo(configMap: id) }
        guard let toRevision else { return try id.send(.undo(id), done: "rolled back", isRollback: true) }
        try id.send(done: "rolled back", isRollback: true) { client in
            let document = try await client.query(.workload(kind: id.kind, name: id.name))
            let revisions = document["status"]?.list("earlierRevisions") ?? []
            guard let position = revisions.firstIndex(of: .string(toRevision)) else {
                if let number = UInt64(toRevision) { return .revertToChange(id, number: number) }
                throw CoterieError(
                    .notFound, "\(id.text) has no earlier revision \(toRevision)",
                    hint: "list them: coterie rollout history \(id.text)")
            }
            let generation = UInt64(clamping: document["metadata"]?.int("generation") ?? 0)
            return .revert(id, earlier: position, generation: generation)
        }
    }

    private func undo(configMap id: WorkloadID) throws {
        guard toRevision == nil else { throw CoterieError(.badInput, "--to-revision is only for workloads") }
        try Invocation.withClientAndLoop { client, loop in
            try await ClusterAPI(client, loop).undo(configMap: id.name)
            id.show(result: "rolled back")
        }
    }
}

package struct RolloutRestart: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "restart", abstract: "Replace all pods, a few at a time.",
        discussion: "coterie rollout restart leaderelection/reporter")
    @OptionGroup var workload: WorkloadArguments
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = try workload.id(for: "rollout restart")
        try id.send(.restart(id), done: "restarted")
    }
}
