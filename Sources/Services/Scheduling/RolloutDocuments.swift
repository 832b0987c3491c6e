// The JSON documents of a workload's changes, and the advice for a rollout that does not succeed. Every client shows this
// advice, so that it fits the cause everywhere.
import Model
import Wire

/// What to do about a rollout that does not succeed.
public struct RolloutAdvice: Sendable {
    public let remedy: String
    /// The arguments of a `coterie` command that mends the rollout, or else shows more about it.
    public let command: [String]
    let isCure: Bool

    var text: String {
        remedy + (isCure ? ": " : "; see: ") + (["coterie"] + command).map(shellQuoted).joined(separator: " ")
    }
}

extension WorkloadRecord {
    var reference: String { "\(id.kind.lowercased())/\(name)" }
    private var unprovenObjects: String { history.unprovenObjects.map(\.description).joined(separator: " and ") }

    /// Why an undo that keeps all values, as below feature level 8, would take back the wrong change; nil if it would not.
    var undoRefusal: SchedulingResult? {
        let unfinished = history.changes.reversed().prefix { $0.verdict.state != .complete }
        guard history.isTemplateProven, let change = unfinished.first(where: { $0.cause != .restart }),
            change.cause == .config
        else { return nil }
        let objects: String = (history.unproven.isEmpty ? change.objects : history.unprovenObjects).map(\.description)
            .joined(separator: " and ")
        return .refused(
            .conflict,
            "\(objects) has started the rollout of \(reference). An undo would keep those values, "
                + "and take back a template that has rolled out whole",
            hint: "apply the earlier or a corrected \(objects), or choose a template with --to-revision")
    }

    /// The advice where no earlier values can be restored.
    fileprivate func advice(revision: (PodSpec) -> String) -> RolloutAdvice {
        let pod: String = history.changes.last?.verdict.pod ?? ""
        let inspection: [String] = pod.isEmpty ? ["rollout", "history", reference] : ["describe", "pod", pod]
        let hasNewValues: Bool = !history.unprovenObjects.isEmpty
        if history.isTemplateProven {
            let remedy: String =
                hasNewValues
                ? "apply the earlier or a corrected \(unprovenObjects), because only its values have changed"
                : "correct what the pods depend on, because this template has rolled out before"
            return RolloutAdvice(remedy: remedy, command: inspection, isCure: false)
        }
        guard let position = earlier.lastIndex(where: { $0.shape == history.provenShape }) else {
            return RolloutAdvice(remedy: "correct the manifest, and apply it again", command: inspection, isCure: false)
        }
        let target: [String] = position == earlier.count - 1 ? [] : ["--to-revision", revision(earlier[position])]
        let remedy: String =
            hasNewValues
            ? "apply a correction, or else the earlier \(unprovenObjects) and the earlier template"
            : "apply a correction, or take the change back"
        return RolloutAdvice(remedy: remedy, command: ["rollout", "undo", reference] + target, isCure: true)
    }

    /// The changes, the latest first. Each has the present name of its template; null if that is no longer kept.
    func changesDocument(revision: (PodSpec) -> String) -> JSONValue {
        let names: [UInt64: String] = Dictionary((earlier + [definition.template]).map { ($0.shape, revision($0)) }) {
            $1
        }
        return .array(
            history.changes.reversed().map {
                .object($0.members + JSONMembers.pairs(["revision": JSONValue(names[$0.shape])]))
            })
    }

    /// The subject of the event `workload.change`.
    public var changeEvent: JSONValue {
        let object: JSONMembers = .pairs(["kind": .string(id.kind), "name": .string(name)])
        return .object(object + (history.changes.last?.members ?? []))
    }
}

extension SchedulingMachine {
    /// How to return to the last state that has rolled out whole. `revision` makes a short name for a template.
    public func advice(for record: WorkloadRecord, revision: (PodSpec) -> String) -> RolloutAdvice {
        let history: WorkloadHistory = record.history
        guard history.hasLevel8Rules, !history.isReturn,
            let proven = history.changes.last(where: {
                $0.verdict.state == .complete && $0.shape == history.provenShape
            }),
            let rollback = rollback(of: record, to: proven)
        else { return record.advice(revision: revision) }
        var command: [String] = ["rollout", "undo", record.reference]
        if !rollback.obstacles.isEmpty || history.undoTarget?.number != proven.number {
            command += ["--to-revision", "\(proven.number)"]
        }
        var remedies: [String] = rollback.obstacles.map(\.remedy)
        if rollback.template == nil, rollback.restored.isEmpty {
            guard let last = rollback.obstacles.last?.command else { return record.advice(revision: revision) }
            (command, remedies) = (last, remedies.dropLast())
        }
        let steps: String = (remedies + ["take the change back"]).joined(separator: ", and ")
        let isOutage: Bool = history.open?.verdict.reason.hasSuffix(RolloutVerdict.outageNote) == true
        let first: String = isOutage ? "mend what old and new pods depend on" : "apply a correction"
        return RolloutAdvice(remedy: "\(first), or \(steps)", command: command, isCure: true)
    }

    /// The latest change, and while it is open also what to do if it does not succeed. Nil if no change is recorded.
    func rolloutDocument(_ record: WorkloadRecord, revision: (PodSpec) -> String) -> JSONValue? {
        guard let change = record.history.changes.last else { return nil }
        var members: JSONMembers = change.members
        guard record.history.open != nil else { return .object(members) }
        let advice: RolloutAdvice = advice(for: record, revision: revision)
        members.add([
            "unprovenObjects": .strings(record.history.unprovenObjects.map(\.description)),
            "lastError": JSONValue(lastError(of: change.verdict)), "advice": .string(advice.text),
            "command": .strings(advice.command),
        ])
        return .object(members)
    }

    /// What the status of the pod that a verdict names says now.
    public func lastError(of verdict: RolloutVerdict) -> String? {
        guard let pod = pod(named: verdict.pod) else { return nil }
        let causes: [ContainerNotice.Kind] = [.crashLoop, .outOfMemory, .failingJobs, .readinessProbe]
        let notices: [ContainerNotice] = pod.status.recordedFindings.notices.filter { causes.contains($0.kind) }
        let error: String? = (notices.map(\.text) + [pod.status.message] + pod.pendingReasons).first { !$0.isEmpty }
        return error.map {
            $0
                + (verdict.hasFailedJobs
                    ? "; the pod counts once a job succeeds, and `coterie status` lists any buried jobs" : "")
        }
    }
}

extension WorkloadChange {
    /// The cause, the first changed field, and the ConfigMaps and Secrets, for people.
    public var summary: String {
        let named: [String] = fields.enumerated().filter { position, field in
            position == 0 || objects.contains { field.hasPrefix("\($0):") }
        }.map(\.element)
        let list: String = (named + (named.count < fields.count ? ["and more"] : [])).joined(separator: "; ")
        return switch cause {
        case .unknown: "from before changes were recorded"
        case .create: "created"
        case .restart: "restarted" + (list.isEmpty ? "" : ": " + list)
        case .undo: "rolled back" + (list.isEmpty ? "" : ": " + list)
        case .apply, .config: "changed" + (list.isEmpty ? "" : " " + list)
        }
    }

    fileprivate var members: JSONMembers {
        let time: String = LogTime.seconds(milliseconds: min(milliseconds, UInt64(UInt32.max) * 1_000))
        return .pairs([
            "number": JSONValue(number), "time": milliseconds == 0 ? .null : .string(time),
            "cause": .string(cause.rawValue), "objects": .strings(objects.map(\.description)),
            "fields": .strings(fields), "summary": .string(summary), "verdict": .string(verdict.state.rawValue),
            "reason": .string(verdict.reason), "pod": verdict.pod.isEmpty ? .null : .string(verdict.pod),
        ])
    }
}
