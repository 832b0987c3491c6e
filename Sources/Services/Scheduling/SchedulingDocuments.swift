// The JSON documents that `get`, `describe` and `gather` print. Pods have the form of Kubernetes, and gathers (scatter
// jobs) have the form that is described in docs/reference/cli.md.
import Model
import Wire

extension SchedulingMachine {
    /// Looks up a node's name and address.
    public typealias NodeNames = (NodeID) -> (name: String, hostIP: String)?

    /// `{"apiVersion":"v1","kind":"Pod","metadata":…,"spec":…,"status":…}`.
    /// - Parameter silent: the nodes that cannot report on their pods, each with the reason.
    public func podDocument(
        _ record: PodRecord, lastLegacyUID: UInt64 = 0, silent: [NodeID: String] = [:], node: NodeNames
    ) -> JSONValue {
        var record: PodRecord = record
        if let why = record.node.flatMap({ silent[$0] }), !record.status.phase.isTerminal, !record.isDoubted {
            record.status.reason = PodRecord.notReporting
            record.status.message = "its node cannot report, so this state may be outdated: \(why)"
        }
        var metadata: JSONMembers = .pairs([
            "name": .string(record.name), "uid": .string(String(record.uid)), "labels": JSONValue(record.spec.labels),
            "annotations": JSONValue(record.spec.annotations), "generation": JSONValue(record.generation),
        ])
        if let owner = record.owner {
            let (kind, name) =
                switch owner {
                case .gather(let id): ("Gather", id)
                case .pattern(let kind, let name): (kind, name)
                }
            metadata.value("ownerReferences", [["kind": .string(kind), "name": .string(name)]])
        }
        metadata.flag("deletionRequested", record.deleting)
        let place = record.node.flatMap(node)
        var spec = printableSpec(of: record, lastLegacyUID: lastLegacyUID)
        spec.nodeName = place?.name ?? spec.nodeName
        return [
            "apiVersion": "v1", "kind": "Pod", "metadata": .object(metadata), "spec": spec.document(withDefaults: true),
            "status": SchedulingMachine.statusDocument(record, place: place),
        ]
    }

    /// `{"apiVersion":"v1","kind":"PodList","items":[…]}`.
    public func podListDocument(lastLegacyUID: UInt64 = 0, silent: [NodeID: String] = [:], node: NodeNames) -> JSONValue
    {
        [
            "apiVersion": "v1", "kind": "PodList",
            "items": .array(pods.map { podDocument($0, lastLegacyUID: lastLegacyUID, silent: silent, node: node) }),
        ]
    }

    /// The gather's progress as documented in docs/reference/cli.md, with the description of the job added.
    public func gatherDocument(_ record: GatherRecord) -> JSONValue {
        var progress = record.progress
        if record.state != .succeeded { progress = record.definition.counted(progress) }
        if record.state.isTerminal { progress.cancelRest() }
        guard case .object(var members) = progress.document(id: record.id, state: record.state) else {
            return .null
        }
        members.add([
            "client": .string(record.definition.client), "leaf": .string(record.definition.leaf),
            "merge": JSONValue(record.definition.merge), "sharder": .string(record.definition.sharder),
            "parallel": JSONValue(record.definition.parallel), "minSuccess": .double(record.definition.minSuccess),
            "options": JSONValue(record.definition.options), "pods": .strings(record.pods),
        ])
        if !record.state.isTerminal { members += waits(ofPods: record.pods).gatherMembers }
        return .object(members)
    }

    /// The reasons why these pods have no node yet, or cannot start, without duplicates.
    public func blockers(ofPods names: [String]) -> [String] { waits(ofPods: names).map(\.text) }

    /// Like `blockers(ofPods:)`, but with the cause of each reason.
    public func waits(ofPods names: [String]) -> [WaitReason] {
        var blockers: [WaitReason] = []
        for name in names {
            guard let pod = pod(named: name) else { continue }
            var reasons: [WaitReason] = pod.isUnbound ? pod.placementWaits : []
            if let writer = pod.unkillableWriter { reasons.append(writer) }
            if pod.isRefused || ["ImagePullBackOff", "ErrImageNeverPull"].contains(pod.status.reason) {
                reasons.append(WaitReason(pod.status.message))
            }
            for container in pod.status.containers where !container.ready && !container.isDoneInit {
                guard let exit = container.lastExit else { continue }
                let end = exit.reason == "OOMKilled" ? "was killed at its memory limit" : "ended"
                reasons.append(
                    WaitReason("the container \(container.name) \(end) with exit code \(exit.code), and is restarted"))
            }
            for reason in reasons where !blockers.contains(where: { $0.text == reason.text }) {
                blockers.append(reason)
            }
        }
        return blockers
    }

    // MARK: - Status

    private static func statusDocument(_ record: PodRecord, place: (name: String, hostIP: String)?) -> JSONValue {
        var record = record
        if record.isDoubted, let claim = record.spec.volumeClaims.first?.name {
            let node = place.map { "node \($0.name)" } ?? "a node that is gone"
            record.status.message =
                "the data of the PersistentVolumeClaim \(claim) are on \(node), and the pod waits for it "
                + "(if its disk is lost for good: coterie delete pvc \(claim))"
        }
        let status = record.status
        var members: JSONMembers = .pairs(["phase": .string(status.phase.rawValue)])
        if let place {
            members.text("hostIP", place.hostIP)
            let isAlone = !record.spec.hostNetwork && status.sandbox != "none"
            if status.phase == .running {
                let own = record.address?.addressText ?? "127.0.0.1"
                members.text("podIP", isAlone ? own : place.hostIP)
            }
        }
        members.text("reason", unlessEmpty: status.reason)
        let message =
            status.message.isEmpty && record.node == nil
            ? record.pendingReasons.joined(separator: "; ") : status.message
        members.text("message", unlessEmpty: message)
        if !status.isReady, !status.phase.isTerminal {
            members.value("waiting", .strings(record.blockers))
        }
        if let time = status.startedAt { members.value("startTime", timeDocument(time)) }
        members.text("sandbox", unlessEmpty: status.sandbox)
        members.value("conditions", .array(conditions(record)))
        let images = Dictionary(
            record.spec.allContainers.map { ($0.name, $0.image) },
            uniquingKeysWith: { first, _ in first })
        let roles: [String: ContainerRole] = Dictionary(
            zip(record.spec.allContainers.map(\.name), record.spec.roles), uniquingKeysWith: { first, _ in first })
        for (key, isInit) in [("initContainerStatuses", true), ("containerStatuses", false)] {
            let list = status.containers.filter { $0.isInit == isInit }
            if isInit && list.isEmpty { continue }
            let documents: [JSONValue] = list.map { container in
                let document: JSONValue = containerStatusDocument(container, image: images[container.name] ?? "")
                guard case .object(var fields) = document else { return document }
                fields.text("role", roles[container.name]?.rawValue)
                return .object(fields)
            }
            members.value(key, .array(documents))
        }
        return .object(members)
    }

    private static func conditions(_ record: PodRecord) -> [JSONValue] {
        func condition(_ type: String, _ holds: Bool, _ reason: String, _ message: String = "") -> JSONValue {
            var members: JSONMembers = .pairs(["type": .string(type), "status": holds ? "True" : "False"])
            if !holds && !reason.isEmpty { members.text("reason", reason) }
            if !holds && !message.isEmpty { members.text("message", message) }
            return .object(members)
        }
        let status = record.status
        let isScheduled = record.node != nil || record.statusNode != nil
        let areReady = status.isReady
        let reason = status.phase == .succeeded ? "PodCompleted" : "ContainersNotReady"
        let isInitialized =
            status.phase == .running || status.phase == .succeeded
            || (isScheduled && !status.containers.isEmpty
                && status.containers.allSatisfy { !$0.isInit || $0.ready || $0.isDoneInit })
        return [
            condition("PodScheduled", isScheduled, "Unschedulable", record.pendingReasons.joined(separator: "; ")),
            condition("Initialized", isInitialized, "ContainersNotInitialized"),
            condition("ContainersReady", areReady, reason), condition("Ready", areReady, reason),
        ]
    }

    private static func containerStatusDocument(_ status: ContainerStatus, image: String) -> JSONValue {
        var times: JSONMembers = []
        if let time = status.startedAt { times.value("startedAt", timeDocument(time)) }
        if let time = status.finishedAt { times.value("finishedAt", timeDocument(time)) }
        let state: JSONValue =
            switch status.state {
            case .waiting(let reason): ["waiting": ["reason": .string(reason)]]
            case .running: ["running": .object(times)]
            case .terminated(let code, let reason):
                [
                    "terminated": .object(
                        JSONMembers.pairs(["exitCode": JSONValue(code), "reason": .string(reason)]) + times)
                ]
            }
        var members: JSONMembers = .pairs(["name": .string(status.name), "image": .string(image), "state": state])
        if let exit = status.lastExit {
            let last: JSONValue = [
                "exitCode": JSONValue(exit.code), "reason": .string(exit.reason),
                "startedAt": timeDocument(exit.startedAt), "finishedAt": timeDocument(exit.finishedAt),
            ]
            members.value("lastState", ["terminated": last])
        }
        members.add(["ready": .bool(status.ready), "restartCount": JSONValue(status.restartCount)])
        if status.updateCount > 0 { members.value("updateCount", JSONValue(status.updateCount)) }
        return .object(members)
    }

    private static func timeDocument(_ milliseconds: UInt64) -> JSONValue {
        .string(LogTime.seconds(milliseconds: milliseconds))
    }
}

extension PodRecord {
    /// The status reason that documents show while the pod's node cannot report. It is not stored.
    static let notReporting: String = "NodeNotReporting"
}

extension PodStatus {
    /// Whether the pod runs and all its containers are ready.
    var isReady: Bool {
        phase == .running && containers.contains { !$0.isInit } && containers.allSatisfy { $0.ready || $0.isDoneInit }
    }
}

extension ContainerStatus {
    /// True for an init container that has finished successfully.
    package var isDoneInit: Bool {
        if case .terminated(0, _) = state { isInit } else { false }
    }
}
