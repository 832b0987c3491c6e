// Gives each pod an IP address from the cluster's pod network. A pod that was placed before the cluster had a pod
// network has no address. A pod that has been placed keeps its address when the network's range changes.
import Model
import Wire

extension SchedulingMachine {
    mutating func setPodNetwork(_ range: CIDR) -> SchedulingResult {
        if let why = PodNetwork.violation(range) {
            return .refused(.badInput, "pod network \(range): \(why)", hint: nil)
        }
        guard range != podNetwork else { return .unchanged }
        podNetwork = range
        haveWorkloadsChanged = true
        for pod in unboundPods { assignAddress(to: pod.name) }
        return .done
    }

    /// Gives a pod an address, derived from its name, so that a replacement with the same name usually gets the same
    /// address. Call it only for pods that are not running.
    mutating func assignAddress(to name: String) {
        guard let range = podNetwork, let pod = pod(named: name), !pod.spec.hostNetwork, pod.address?.range != range
        else { return }
        if let old = pod.address { podAddresses.remove(old.address) }
        var place = UInt64(CRC32C.checksum(name.utf8))
        var address = range
        // The loop ends, because the range has more addresses than there may be pods. Addresses that end in 0 or 255
        // are skipped, because some programs reject them.
        repeat {
            address.address = range.address + UInt32(place % range.count)
            place += 1
        } while [0, 255].contains(address.address & 255) || !podAddresses.insert(address.address).inserted
        change(name) { $0.address = address }
    }

    // MARK: - Codec

    /// Writes the range, and then each pod's address, with the pods sorted by name.
    func encodeAddresses(into writer: inout ByteWriter) {
        writer.optional(podNetwork) { $1.encode(into: &$0) }
        for pod in pods { writer.optional(pod.address) { $1.encode(into: &$0) } }
    }

    mutating func decodeAddresses(from reader: inout ByteReader) throws(WireError) {
        let start = reader.position
        podNetwork = try reader.optional { (r: inout ByteReader) throws(WireError) in try CIDR(decoding: &r) }
        guard podNetwork.flatMap(PodNetwork.violation) == nil else { throw .invalid(at: start, what: "pod network") }
        for name in podTable.keys.sorted() {
            let at = reader.position
            let address = try reader.optional { (r: inout ByteReader) throws(WireError) in try CIDR(decoding: &r) }
            guard let address else { continue }
            guard podAddresses.insert(address.address).inserted else {
                throw .invalid(at: at, what: "pod: its address is there twice")
            }
            podTable[name]?.record.address = address
        }
    }
}

extension CIDR {
    func encode(into writer: inout ByteWriter) {
        writer.u32(address)
        writer.natural(prefix)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(address: try reader.u32(), prefix: try reader.natural(max: 32))
    }
}
