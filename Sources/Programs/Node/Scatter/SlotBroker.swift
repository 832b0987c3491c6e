// Lets the leaves on this node take turns on its cores. A leaf asks for slots (a slot is the capacity for one running
// shard) before each shard. A leaf is told to exit ("dismissed") if other jobs need its capacity. ``SlotShares`` makes
// the decisions.
import EventLoop
import Model
import Protocol
import ScatterJobs
import Transport

final class SlotBroker {
    private var shares = SlotShares()
    private var streams: [UInt64: SecureStream] = [:]
    private var next: UInt64 = 0

    var hasLeaves: Bool { !streams.isEmpty }

    /// Applies the current slot count and leaf limits, and makes the grants and dismissals that are due.
    func update(slots: Int, limits: [UInt64: LeafLimit]? = nil, on loop: EventLoop) {
        (shares.slots, shares.limits) = (slots, limits ?? shares.limits)
        grant(now: loop.now)
    }

    /// See ``SlotShares/isClosed``.
    func close(on loop: EventLoop) {
        shares.isClosed = true
        grant(now: loop.now)
    }

    /// See ``SlotShares/retired``.
    func retire(_ pods: Set<String>, on loop: EventLoop) {
        shares.retired = pods
        if !pods.isEmpty { grant(now: loop.now) }
    }

    func serve(_ stream: SecureStream, pod: String, job: ScatterJob, on loop: EventLoop) {
        next += 1
        let leaf: UInt64 = next
        streams[leaf] = stream
        shares.join(leaf, pod: pod, of: job, now: loop.now)
        stream.onBytes = { [weak self] bytes in
            for byte in bytes {
                switch SlotMessage(rawValue: byte) {
                case .want: self?.shares.want(leaf)
                case .ready: self?.shares.isReady(leaf, now: loop.now)
                case nil where SlotMessage.crowdLimit(wantedBy: byte) != nil:
                    self?.shares.want(leaf, crowdLimit: SlotMessage.crowdLimit(wantedBy: byte))
                case .release, .granted, .grantedApart, .takeTurns, .dismissed, nil: self?.shares.release(leaf)
                }
            }
            self?.grant(now: loop.now)
        }
        stream.onEnd = { [weak self] in self?.forget(leaf, now: loop.now) }
        stream.onClose = { [weak self] _ in self?.forget(leaf, now: loop.now) }
        recruit()
    }

    private func recruit() { for leaf in shares.recruit() { streams[leaf]?.write([SlotMessage.takeTurns.rawValue]) } }

    private func forget(_ leaf: UInt64, now: MonotonicTime) {
        streams.removeValue(forKey: leaf)?.close()
        shares.remove(leaf)
        grant(now: now)
    }

    private func grant(now: MonotonicTime) {
        for leaf in shares.dismiss(now: now) { streams[leaf]?.write([SlotMessage.dismissed.rawValue]) }
        recruit()
        while let leaf = shares.grant(now: now) {
            guard let stream = streams[leaf], !stream.isCongested else { return forget(leaf, now: now) }
            stream.write([(shares.crowdLimit(of: leaf) == nil ? SlotMessage.granted : .grantedApart).rawValue])
        }
    }

    func stop() {
        for stream in streams.values { stream.close() }
        streams = [:]
    }
}
