// Commands about pods: creating, binding, reports of nodes, and the loss of a node.
import Model
import Wire

extension SchedulingMachine {
    mutating func create(
        _ specs: [PodSpec], _ owner: PodOwner?, isApply: Bool, index: UInt64, now: UInt64
    ) -> SchedulingResult {
        let new: [(spec: PodSpec, bytes: Int)]
        switch plan(specs, owner, isApply: isApply) {
        case .failure(let refusal): return refusal.result
        case .success(let plan): new = plan
        }
        if new.isEmpty { return .unchanged }
        insert(new, owner, index: index, now: now)
        return .created(specs.map { podTable[$0.name]?.record.uid ?? 0 })
    }

    struct Refusal: Error { var result: SchedulingResult }

    /// Checks all specifications before anything changes. Returns those that do not exist yet.
    func plan(
        _ specs: [PodSpec], _ owner: PodOwner?, isApply: Bool
    ) -> Result<[(spec: PodSpec, bytes: Int)], Refusal> {
        func refuse(_ code: CoterieError.Code, _ message: String, _ hint: String? = nil) -> Result<
            [(spec: PodSpec, bytes: Int)], Refusal
        > {
            .failure(Refusal(result: .refused(code, message, hint: hint)))
        }
        var new: [(spec: PodSpec, bytes: Int)] = []
        var names: Set<String> = []
        var bytes = specBytes
        for spec in specs {
            if let why = SchedulingMachine.violation(spec) { return refuse(.badInput, why) }
            guard names.insert(spec.name).inserted else { return refuse(.badInput, "pod \(spec.name) is there twice") }
            if let present = podTable[spec.name]?.record {
                if present.deleting {
                    return refuse(.conflict, "pod \(spec.name) is being deleted", "try again when it is gone")
                }
                if present.owner != owner {
                    let whose = present.owner.map { "belongs to \($0.text)" } ?? "exists and has no owner"
                    return refuse(.conflict, "pod \(spec.name) \(whose)", "choose another name, or delete it first")
                }
                guard present.spec == spec else {
                    return isApply
                        ? refuse(
                            .conflict,
                            "pod \(spec.name) exists with another specification, and pods cannot be changed",
                            "delete it first: coterie delete pod \(spec.name)")
                        : refuse(
                            .conflict, "pod \(spec.name) exists with another specification",
                            "choose another name, or delete it first")
                }
                continue
            }
            if let workload = workload(withPod: spec.name), workload.id.owner != owner {
                return refuse(
                    .conflict, "\(workload.id.owner.text) may need the name \(spec.name) for a pod of its own",
                    "choose another name")
            }
            let size = spec.encoded.count
            guard size <= PodLimits.specBytes else {
                return refuse(.tooLarge, "pod \(spec.name) has \(size) bytes, and \(PodLimits.specBytes) is the most")
            }
            bytes += size
            new.append((spec, size))
        }
        guard podTable.count + new.count <= SchedulingLimits.pods else {
            return refuse(
                .busy, "\(SchedulingLimits.pods) pods are the most there may be", "delete some that have ended")
        }
        guard bytes <= SchedulingLimits.specBytes else {
            return refuse(
                .busy, "all pods together may have \(SchedulingLimits.specBytes) bytes", "delete some that have ended")
        }
        return .success(new)
    }

    static func violation(_ spec: PodSpec) -> String? {
        if spec.name.isEmpty || spec.name.utf8.count > Limits.nameBytes {
            return "a pod's name has 1 to \(Limits.nameBytes) bytes"
        }
        if spec.containers.isEmpty { return "pod \(spec.name) has no containers" }
        if max(spec.containers.count, spec.initContainers.count) > PodLimits.containers {
            return "pod \(spec.name) has more than \(PodLimits.containers) containers"
        }
        let names = spec.allContainers.map(\.name)
        if names.contains("") { return "pod \(spec.name) has a container without a name" }
        if Set(names).count != names.count { return "pod \(spec.name) has two containers of one name" }
        if let long = spec.volumeClaims.first(where: { $0.name.utf8.count > Limits.nameBytes }) {
            return "pod \(spec.name): the name \(long.name) of its PersistentVolumeClaim is too long"
        }
        return nil
    }

    mutating func insert(_ new: [(spec: PodSpec, bytes: Int)], _ owner: PodOwner?, index: UInt64, now: UInt64) {
        for (spec, bytes) in new {
            let uid = nextUID(index)
            var record: PodRecord = PodRecord(spec: spec, uid: uid, owner: owner, createdMilliseconds: now)
            record.isGuests = workload(of: record)?.isGuests ?? false
            record.isStrictByDefault = workload(of: record)?.isStrictByDefault ?? false
            podTable[spec.name] = Stored(record: record, bytes: bytes)
            reindex(from: nil, to: pod(named: spec.name))
            specBytes += bytes
            changed.insert(spec.name)
            assignAddress(to: spec.name)
        }
    }

    /// The next unique id: the log index, or the last id plus one if that is higher, because one log entry can create
    /// several objects.
    mutating func nextUID(_ index: UInt64) -> UInt64 {
        lastUID = SchedulingMachine.uid(after: lastUID, index: index)
        return lastUID
    }

    static func uid(after last: UInt64, index: UInt64) -> UInt64 { max(index, last == .max ? .max : last + 1) }

    mutating func delete(_ names: [String]) -> SchedulingResult {
        if let missing = names.first(where: { podTable[$0] == nil }) { return .notFound("pod \(missing)") }
        for name in names {
            guard let record = podTable[name]?.record else { continue }
            if record.node == nil || record.waitsForNode {
                remove(name)
            } else {
                change(name) { ($0.deleting, $0.mayFinishJobs) = (true, false) }
            }
        }
        return .done
    }

    mutating func bind(_ binding: PodBinding) {
        guard let record = podTable[binding.name]?.record, record.uid == binding.uid,
            record.generation == binding.generation,
            record.isUnbound
        else { return }
        // Refuse the binding if the node was cordoned or removed after the scheduler chose it, or if the pod's
        // PersistentVolumeClaims no longer allow the node. Raising the pod's generation tells the scheduler that the
        // binding failed.
        guard !cordoned.contains(binding.node), !isRetired(binding.node), bindClaims(of: record.spec, to: binding.node)
        else {
            return change(binding.name) { $0.generation += 1 }
        }
        assignAddress(to: binding.name)
        change(binding.name) {
            $0.node = binding.node
            $0.pendingReasons = []
            $0.pendingCauses = []
        }
    }

    mutating func take(_ report: PodReport, now: UInt64) {
        guard let record = podTable[report.name]?.record, record.uid == report.uid,
            record.generation == report.generation,
            record.node == report.node
        else { return }
        if report.gone && record.deleting { return remove(report.name) }
        // A terminal status is final. A pod that was stopped in order to move it must run again elsewhere, so its
        // terminal status is recorded only if the pod has completed its work.
        let ends = report.status.phase.isTerminal
        let isDone = report.status.phase == .succeeded && record.spec.restartPolicy != .always
        if !record.status.phase.isTerminal && (!ends || !record.moving || isDone) {
            change(report.name) {
                $0.status = report.status
                $0.statusNode = report.node
                if report.confirmedUpdate == $0.pendingUpdate { $0.pendingUpdate = nil }
                if ends { $0.moving = false }
            }
            noteJob(of: record, after: podTable[report.name]?.record.status ?? record.status, now: now)
        }
        guard report.gone, let current = podTable[report.name]?.record, !current.status.phase.isTerminal else { return }
        // The pod has not ended, but its node no longer has it: the pod was stopped in order to move it, or the node
        // lost it.
        if current.moving || current.owner != nil || current.spec.restartPolicy != .never {
            unbind(report.name)
        } else {
            fail(report.name, reason: "Lost", message: "its node no longer has it")
        }
    }

    /// Handles a pod whose node is down or removed. `mayReturn` means that the node may come back and run its pods
    /// again. A pod with an owner is normally placed elsewhere, but `isPinned` makes it wait for the node.
    mutating func lose(_ record: PodRecord, mayReturn: Bool, isPinned: Bool = false) {
        if record.mustBeSingle, !record.status.phase.isTerminal {
            return change(record.name) {
                $0.status = PodStatus(
                    reason: PodRecord.unknown,
                    message: "the pod's node is down, and the pod may still run there until its lease ends")
                $0.statusNode = $0.node
            }
        }
        if record.deleting { return remove(record.name) }
        if record.status.phase.isTerminal {
            // The pod's final status stays; only its node is cleared.
            change(record.name) {
                $0.node = nil
                $0.moving = false
                $0.leaving = false
                $0.generation += 1
            }
        } else if record.owner != nil && !isPinned || record.moving {
            unbind(record.name)
        } else if mayReturn,
            record.owner != nil || record.spec.restartPolicy != .never || record.status.phase == .pending
        {
            change(record.name) {
                $0.status = PodStatus(
                    reason: PodRecord.nodeDown,
                    message: "the pod's node is down; the pod runs again when the node is back")
                $0.statusNode = $0.node
            }
        } else {
            fail(record.name, reason: "NodeLost", message: "its node died or was removed")
        }
    }

    /// Handles a node that does not answer. The running pods named in `spared` stay bound to it, but count as not ready
    /// until the node reports their real state. All other pods are treated as if the node were down.
    mutating func silence(_ node: NodeID, sparing spared: Set<String>) {
        for record in pods(on: node) {
            guard spared.contains(record.name), record.canBeSpared else {
                lose(record, mayReturn: true, isPinned: record.isPinned)
                continue
            }
            change(record.name) { pod in
                for i in pod.status.containers.indices { pod.status.containers[i].ready = false }
            }
        }
    }

    /// A restore or recovery keeps only one node. Pods without an owner would wait for the other nodes forever, so they
    /// are placed again. Pods with a PersistentVolumeClaim stay with their volume. Singleton pods, which must never run
    /// twice, wait for their lease to end.
    public mutating func moveStandalonePods(exceptFrom survivor: NodeID) {
        for record in pods where record.owner == nil && record.node != nil && record.node != survivor {
            guard record.spec.restartPolicy != .never, !record.status.phase.isTerminal, !record.deleting,
                !record.isPinned, !record.mustBeSingle
            else { continue }
            unbind(record.name)
        }
    }

    /// Removes a pod from its node, because the pod's PersistentVolumeClaim was deleted or has moved to another node.
    mutating func detach(_ record: PodRecord) {
        if record.deleting {
            remove(record.name)
        } else if record.owner == nil, record.spec.restartPolicy == .never,
            record.status.phase == .running || record.mayStillRun
        {
            fail(record.name, reason: "NodeLost", message: "its node died or was removed")
        } else {
            unbind(record.name)
        }
    }

    /// Makes the pod pending again, so that the scheduler places it again.
    mutating func unbind(_ name: String) {
        if let pod = pod(named: name), shouldReturn(pod) { lostPods = (lostPods ?? []) + [pod] }
        change(name) {
            $0.node = nil
            $0.moving = false
            $0.leaving = false
            $0.generation += 1
            $0.status = PodStatus()
            $0.statusNode = nil
        }
    }

    private mutating func fail(_ name: String, reason: String, message: String) {
        change(name) {
            $0.statusNode = $0.node
            $0.node = nil
            $0.moving = false
            $0.leaving = false
            $0.generation += 1
            $0.status.phase = .failed
            $0.status.reason = reason
            $0.status.message = message
            $0.status.recordedFindings = PodFindings()
            for i in $0.status.containers.indices { $0.status.containers[i].ready = false }
        }
    }

    /// Changes a record. All changes use this function, which also maintains the indexes and the list of changed
    /// pods.
    mutating func change(_ name: String, _ edit: (inout PodRecord) -> Void) {
        guard var stored = podTable[name] else { return }
        let before = stored.record
        edit(&stored.record)
        guard stored.record != before else { return }
        precondition(stored.record.name == name && stored.record.uid == before.uid, "a pod keeps its name and uid")
        reindex(from: before, to: stored.record)
        podTable[name] = stored
        changed.insert(name)
    }

    mutating func change(_ name: String, spec: PodSpec, _ edit: (inout PodRecord) -> Void) {
        guard let before = podTable[name]?.bytes else { return }
        let bytes = spec.encoded.count
        specBytes += bytes - before
        podTable[name]?.bytes = bytes
        change(name) {
            $0.spec = spec
            edit(&$0)
        }
    }

    private mutating func remove(_ name: String) {
        guard let stored = podTable.removeValue(forKey: name) else { return }
        if stored.record.isLost { lostPods = (lostPods ?? []) + [stored.record] }
        reindex(from: stored.record, to: nil)
        if let address = stored.record.address { podAddresses.remove(address.address) }
        specBytes -= stored.bytes
        changed.insert(name)
    }
}

extension PodRecord {
    /// Whether the pod may stay bound to a node that does not answer. Singleton pods may not, because they stop when
    /// their lease ends.
    public var canBeSpared: Bool { status.phase == .running && !shouldStop && !mustBeSingle }
}

extension PodOwner {
    /// The owner's kind and name, for messages.
    public var text: String {
        switch self {
        case .gather(let id): "gather \(id)"
        case .pattern(let kind, let name): "\(kind) \(name)"
        }
    }
}
