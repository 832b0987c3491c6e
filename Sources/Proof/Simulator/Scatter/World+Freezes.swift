// Freezes single processes of scatter jobs on sound nodes. A frozen process handles nothing more, not even SIGTERM, and
// the end of the other faults does not thaw it. Only the product can get the job past it.
import Model
import ScatterCore
import ScatterJobs

public enum Freeze: Sendable, CaseIterable {
    case root, leaf, setup, command
    /// A command that hangs in the kernel, where SIGKILL does not end it.
    case unkillable
}

extension World {
    /// In the `frozen` theme, the last process freezes this long before the other faults end, so that none of them ends it.
    private static let lastFreeze: TimeSpan = .milliseconds(1)

    func planFreezes() {
        guard !settings.freezes.isEmpty else { return }
        var times: [TimeSpan] = [settings.chaos - World.lastFreeze]
        for _ in 0..<3 { times.append(random(1_000_000..<settings.chaos.nanoseconds / 1_000)) }
        for time in times {
            after(time) { world in
                let kinds: [Freeze] = world.settings.freezes
                _ = world.isPeaceful || kinds.contains { world.freeze($0) }
            }
        }
    }

    /// Returns false if there is no such process at present.
    func freeze(_ kind: Freeze) -> Bool {
        guard kind != .root else { return freezeRoot() }
        let leaves: [SimulatedLeaf] = scatter.leaves.filter {
            isActive($0) && isWatched($0.jobID) && canFreeze(kind, at: $0)
        }
        let busy: [SimulatedLeaf] = leaves.filter { !$0.running.isEmpty }
        guard let leaf = (busy.isEmpty || chance(0.2) ? leaves : busy).randomElement(using: &generator) else {
            return false
        }
        freeze(kind, at: leaf)
        return true
    }

    /// A job of an earlier feature level may have processes of an earlier release, which send no heartbeats.
    func isWatched(_ job: String) -> Bool {
        oracle.replica.scatterJobs[job]?.createdAtLevel ?? 0 >= FeatureLevel.heartbeats
    }

    private func freezeRoot() -> Bool {
        let roots: [SimulatedRoot] = scatter.roots.filter {
            !$0.isFrozen && !$0.isOver && !$0.client.isDone && isWatched($0.job.id)
        }
        guard let root = roots.randomElement(using: &generator) else { return false }
        noteFreeze(.root, at: root.place)
        root.isFrozen = true
        if let job = oracle.replica.scatterJobs[root.job.id] { scatter.progress.processFroze(in: job.key, now: now) }
        silence(root.client)
        hosts[root.place.host].pods?.change(root.place.key) { pod, _ in pod.isFrozen = true }
        return true
    }

    func freeze(_ kind: Freeze, at leaf: SimulatedLeaf) {
        guard isActive(leaf) else { return }
        noteFreeze(kind, at: leaf.place)
        switch kind {
        case .root: preconditionFailure("a root is not at a leaf")
        case .leaf:
            leaf.isFrozen = true
            if let job = leaf.job { scatter.progress.processFroze(in: job.key, now: now) }
            if let client = leaf.client { silence(client) }
            hosts[leaf.place.host].pods?.change(leaf.place.key) { pod, _ in pod.isFrozen = true }
        // A mount or a proxy that does not answer holds up every setup on its host.
        case .setup: scatter.hostOfFrozenSetups = leaf.place.host
        case .command: leaf.command?.health = .frozen
        case .unkillable: hangInKernel(at: leaf)
        }
    }

    private func noteFreeze(_ kind: Freeze, at place: PodPlace) {
        note(63, UInt64(place.host), text: "frozen \(kind) of \(place.key.name) on \(place.host)")
        statistics.frozenProcesses += 1
    }

    private func canFreeze(_ kind: Freeze, at leaf: SimulatedLeaf) -> Bool {
        switch kind {
        case .root: return false
        case .leaf: return true
        case .setup: return scatter.hostOfFrozenSetups == nil && (settings.hang == nil || !leaf.isSetUp)
        case .command, .unkillable:
            // Without a limit, nobody can tell a frozen command from a slow one.
            guard let spec = leaf.job?.spec, spec.shardTimeout != nil || spec.deadline != nil else { return false }
            // Such a process keeps its memory, so one host at most has them.
            let isElsewhere: Bool = scatter.unkillable.contains { $0.leaf.place.host != leaf.place.host }
            guard kind == .command || !isElsewhere || settings.hang != nil else { return false }
            return leaf.command?.health == .sound && leaf.command?.verdict == nil
        }
    }

    /// The client's connection stays open, but it sends nothing more and reads no answer.
    private func silence(_ client: SimulatedClient) { (client.operations, client.active) = ([:], 0) }
}
