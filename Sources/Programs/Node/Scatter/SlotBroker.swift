// Lets the leaves on this node take turns on its cores, shard by shard: see ``SlotShares``.
import Protocol
import ScatterJobs
import Transport

final class SlotBroker {
    private var shares = SlotShares()
    private var streams: [UInt64: SecureStream] = [:]
    private var next: UInt64 = 0

    func resize(to slots: Int) {
        shares.slots = slots
        grant()
    }

    func serve(_ stream: SecureStream, job: ScatterJob) {
        next += 1
        let (leaf, key, weight) = (next, job.key, job.spec.slotsPerShard)
        streams[leaf] = stream
        stream.onBytes = { [weak self] bytes in
            for byte in bytes {
                self?.shares.release(leaf)
                if byte == SlotMessage.want.rawValue { self?.shares.want(leaf, job: key, slots: weight) }
            }
            self?.grant()
        }
        stream.onEnd = { [weak self] in self?.forget(leaf) }
        stream.onClose = { [weak self] _ in self?.forget(leaf) }
    }

    private func forget(_ leaf: UInt64) {
        streams.removeValue(forKey: leaf)?.close()
        shares.release(leaf)
        grant()
    }

    private func grant() {
        while let leaf = shares.grant() {
            guard let stream = streams[leaf], !stream.isCongested else { return forget(leaf) }
            stream.write([SlotMessage.granted.rawValue])
        }
    }

    func stop() {
        for stream in streams.values { stream.close() }
        streams = [:]
    }
}
