// Commands about PersistentVolumeClaims, and the documents that `coterie get pvc` prints.
import Model
import Wire

extension SchedulingMachine {
    /// Creates a claim, or changes the size that is noted for it.
    mutating func applyClaim(_ spec: VolumeClaimSpec, seconds: UInt64, index: UInt64, level: Int) -> SchedulingResult {
        guard (1...Limits.nameBytes).contains(spec.name.utf8.count) else {
            return .refused(
                .badInput, "the name of a PersistentVolumeClaim has 1 to \(Limits.nameBytes) bytes", hint: nil)
        }
        guard let present = volumeClaims[spec.name] else {
            guard volumeClaims.table.count < SchedulingLimits.volumeClaims else {
                return .refused(
                    .busy, "\(SchedulingLimits.volumeClaims) PersistentVolumeClaims are the most there may be",
                    hint: "delete unused ones")
            }
            let claim = VolumeClaimRecord(spec: spec, uid: nextUID(index), seconds: seconds)
            volumeClaims[spec.name] = claim
            haveWorkloadsChanged = true
            return .created([claim.uid])
        }
        guard present.spec != spec else { return .unchanged }
        guard
            present.spec.terms.access == spec.terms.access
                || level >= FeatureLevel.volumeReports && present.spec.terms == .unknown
        else {
            return .refused(
                .conflict,
                "the PersistentVolumeClaim \(spec.name) is \(present.spec.terms.access.rawValue), and that cannot be changed",
                hint: "delete it first, with its data: coterie delete pvc \(spec.name)")
        }
        volumeClaims[spec.name]?.spec = spec
        haveWorkloadsChanged = true
        return .done
    }

    /// Deletes a claim that no pod on a node uses. The node then removes the data.
    mutating func deleteClaim(_ name: String, level: Int) -> SchedulingResult {
        guard let claim = volumeClaims[name] else { return .notFound("PersistentVolumeClaim \(name)") }
        let users = claim.node.map { self.users(ofClaim: name, on: $0) } ?? []
        // A pod that only waits for a node that is down does not prevent the deletion, from feature level 2 on.
        if let pod = users.first(where: { level < FeatureLevel.silentNodes || !$0.isDoubted }) {
            let message = "the pod \(pod.name) uses the PersistentVolumeClaim \(name)"
            guard !pod.deleting else { return .refused(.busy, message, hint: "try again when the pod has ended") }
            let command = pod.owner == nil ? "first: coterie delete pod \(pod.name)" : "by deleting what it belongs to"
            return .refused(.conflict, message, hint: "end the pod \(command)")
        }
        for pod in users { detach(pod) }
        if let node = claim.node {
            let list = level >= FeatureLevel.volumeReports ? \VolumeClaims.deleted : \.deletedBelowLevel2
            if volumeClaims[keyPath: list].count == SchedulingLimits.volumeClaims {
                volumeClaims[keyPath: list].removeFirst()
            }
            volumeClaims[keyPath: list].append(DeletedClaim(volume: claim.volume, node: node))
        }
        volumeClaims[name] = nil
        haveWorkloadsChanged = true
        return .done
    }

    /// Binds claims to the node that has found their data, and forgets deleted claims whose data is gone.
    mutating func take(_ report: VolumeReport) -> SchedulingResult {
        let removed = Set(report.removed)
        volumeClaims.deleted.removeAll { $0.node == report.node && removed.contains($0.volume) }
        let deleted = Set(volumeClaims.deleted.map(\.volume))
        for found in report.found
        where found.volume.isValid && !deleted.contains(found.volume) && !isRetired(report.node) {
            let name = found.volume.claim
            let present = volumeClaims[found.volume.claim]
            guard present?.node == found.boundTo,
                present != nil || volumeClaims.table.count < SchedulingLimits.volumeClaims
            else { continue }
            if let old = found.boundTo, old != report.node {
                for pod in users(ofClaim: name, on: old) { detach(pod) }
            }
            lastUID = max(lastUID, found.volume.uid)
            volumeClaims[name] = VolumeClaimRecord(
                spec: present?.spec ?? VolumeClaimSpec(name: name, terms: .unknown), uid: found.volume.uid,
                seconds: present?.seconds ?? 0, node: report.node)
        }
        if report.hasReturned { noteReturn(of: report.node) }
        haveWorkloadsChanged = true
        return .done
    }

    /// Binds the claims of a pod to the node that the pod gets. Returns false, and changes nothing, if the claims have
    /// changed so that the pod cannot run there.
    mutating func bindClaims(of pod: PodSpec, to node: NodeID) -> Bool {
        if pod.volumeClaims.isEmpty { return true }
        switch volumeClaims.place(of: pod, user: { users(ofClaim: $0, on: node).first?.name }) {
        case .anywhere: break
        case .at(let home, _): if home != node { return false }
        case .nowhere: return false
        }
        volumeClaims.bind(pod, to: node, lastUID: &lastUID)
        haveWorkloadsChanged = true
        return true
    }

    /// The pods that are bound to the node, have not ended, and use the claim. A claim has all its users on one node.
    private func users(ofClaim name: String, on node: NodeID) -> [PodRecord] {
        pods(on: node).filter { pod in
            !pod.status.phase.isTerminal && pod.spec.volumeClaims.contains { $0.name == name }
        }
    }

    // MARK: - Documents

    /// The claim in the form of Kubernetes; nil if there is none of this name. `status` names the claim's node.
    public func volumeClaimDocument(_ name: String, node: NodeNames) -> JSONValue? {
        volumeClaims[name].map { volumeClaimDocument($0, node: node) }
    }

    /// `{"apiVersion":"v1","kind":"PersistentVolumeClaimList","items":[…]}`, ordered by name.
    public func volumeClaimListDocument(node: NodeNames) -> JSONValue {
        [
            "apiVersion": "v1", "kind": "PersistentVolumeClaimList",
            "items": .array(volumeClaims.all.map { volumeClaimDocument($0, node: node) }),
        ]
    }

    private func volumeClaimDocument(_ claim: VolumeClaimRecord, node: NodeNames) -> JSONValue {
        var metadata: JSONMembers = .pairs(["uid": .string(String(claim.uid))])
        if claim.seconds > 0 {
            let time = LogTime.seconds(milliseconds: min(claim.seconds, UInt64(UInt32.max)) * 1_000)
            metadata.text("creationTimestamp", time)
        }
        let isLost = claim.node.map(isRetired) ?? false
        let running = claim.node.map { users(ofClaim: claim.name, on: $0) } ?? []
        var status: JSONValue = [
            "phase": .string(claim.node == nil ? "Pending" : isLost ? "Lost" : "Bound"),
            "capacity": claim.spec.terms.capacity,
            "nodeName": JSONValue(claim.node.map { node($0)?.name ?? $0.description }),
            "usedBy": .array(running.map { .string($0.name) }),
        ]
        if claim.node == nil, let awaited = volumeClaims.awaited {
            status = status.adding("message", .string(awaited.reason))
        }
        return claim.spec.document(metadata: metadata, with: .pairs(["status": status]))
    }
}

extension VolumeClaimTerms {
    /// Placeholder terms (size and access mode) for a claim that was recreated from a volume found on a node's disk.
    /// The real terms are unknown until the claim is applied again.
    fileprivate static let unknown = VolumeClaimTerms(bytes: 0)
}
