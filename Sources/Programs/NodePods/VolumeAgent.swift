// Keeps the volumes on this node's disk in step with the cluster's PersistentVolumeClaims, as ``NodeVolumes`` decides.
import EventLoop
import Model
import NodeCore
import NodeFiles
import Pods
import Scheduling

package final class VolumeAgent {
    /// How often unfinished work is retried. That is needed because reports to the cluster may get lost, and other
    /// nodes may leave.
    private static let interval = TimeSpan.seconds(1)

    private let path: String
    private let timer: LoopTimer
    private var attaching: Set<VolumeID> = []
    private var warnings: Set<String> = []

    var runtime: PodRuntime?
    /// Compares the given stored volumes with the cluster's volume claims. Returns nil if this node's Raft log does not
    /// match its cluster's, so that its list of claims cannot be trusted.
    package var compare: (([VolumeID]) -> NodeVolumes?)?
    package var onReport: ((VolumeReport) -> Void)?
    package var onLog: ((LogLevel, String) -> Void)?
    /// Called when a volume has been re-attached, so that the pods that waited for it can start.
    var onAttached: (() -> Void)?

    init(loop: EventLoop, directory: DataDirectory) {
        path = directory.volumesPath
        timer = LoopTimer(loop: loop)
    }

    private var current: NodeVolumes? {
        runtime.flatMap { compare?($0.storedVolumes.map { VolumeID(claim: $0.claim, uid: $0.uid) }) }
    }

    private func path(of volume: VolumeID) -> String { "\(path)/\(volume.claim)/\(volume.uid)" }

    /// Call when claims may have changed, once this node has caught up with the cluster and knows its running pods.
    package func update() {
        if !timer.isActive { timer.start(after: .zero) { [weak self] in self?.reconcile() } }
    }

    func stop() { timer.close() }

    private func reconcile() {
        guard let runtime, let volumes = current else { return }
        var problems = volumes.unattached.map {
            "\(path(of: $0)) is kept but not attached: the PersistentVolumeClaim \($0.claim) is bound to other data "
                + "(to use this copy, remove the claim's node if it is gone; see coterie describe pvc \($0.claim))"
        }
        for volume in volumes.deleted {
            do throws(CoterieError) {
                guard try runtime.removeVolume(volume.claim, uid: volume.uid) else { continue }
                onLog?(.info, "removed \(path(of: volume)), because its PersistentVolumeClaim was deleted")
            } catch {
                problems.append(error.description)
            }
        }
        for problem in problems where !warnings.contains(problem) { onLog?(.warning, problem) }
        warnings = Set(problems)

        let attached = attaching.filter { volumes.claims[$0.claim] == $0.uid }
        attaching = Set(volumes.report.found.map(\.volume))
        for volume in attached { onLog?(.info, "re-attached \(path(of: volume)) to its PersistentVolumeClaim") }
        if !volumes.report.isEmpty || !volumes.deleted.isEmpty || !volumes.unattached.isEmpty {
            timer.start(after: VolumeAgent.interval) { [weak self] in self?.reconcile() }
        }
        if !volumes.report.isEmpty { onReport?(volumes.report) }
        if !attached.isEmpty { onAttached?() }
    }

    /// Whether this node has data for one of the pod's claims that is not attached to the claim yet. The pod must wait
    /// then, or it would start with an empty volume.
    func isAttaching(for spec: PodSpec) -> Bool {
        let names = spec.volumeClaims.map(\.name)
        return !names.isEmpty && current?.report.found.contains { names.contains($0.volume.claim) } ?? false
    }

    /// Returns the pod's specification with the uids by which the runtime finds the data of its volume claims. The uids
    /// are known, because the cluster state that assigned the pod to this node has also bound its claims.
    func resolving(_ spec: PodSpec) -> PodSpec {
        guard !spec.volumeClaims.isEmpty, let claims = current?.claims else { return spec }
        var spec = spec
        for i in spec.volumes.indices {
            guard case .claim(var use) = spec.volumes[i].source else { continue }
            use.uid = claims[use.claim(ofPod: spec.name)] ?? 0
            spec.volumes[i].source = .claim(use)
        }
        return spec
    }
}
