// The parts of a pod's specification that came with version 7 of its format. They are encoded after all other fields:
//
//     for each container: gpus | vendor u8, 0 for any
//     here? (path | identity? (inode | changed) | account | owner)
import Model

extension PodSpec {
    /// Whether the pod has GPUs or a shared directory.
    var needsVersion7: Bool { here != nil || allContainers.contains { $0.resources.gpus > 0 } }

    func encodeVersion7(into writer: inout ByteWriter) {
        for container in allContainers {
            writer.varint(container.resources.gpus)
            writer.u8(container.resources.gpuVendor?.rawValue ?? 0)
        }
        writer.optional(here) { writer, here in
            writer.string(here.path)
            writer.optional(here.identity) {
                $0.varint($1.inode)
                $0.varint($1.changed)
            }
            writer.string(here.account)
            writer.string(here.owner)
        }
    }

    mutating func decodeVersion7(from reader: inout ByteReader) throws(WireError) {
        for i in initContainers.indices { try initContainers[i].resources.decodeGPUs(from: &reader) }
        for i in containers.indices { try containers[i].resources.decodeGPUs(from: &reader) }
        here = try reader.optional { (r: inout ByteReader) throws(WireError) in try SharedDirectory(decoding: &r) }
    }
}

extension Resources {
    fileprivate mutating func decodeGPUs(from reader: inout ByteReader) throws(WireError) {
        let at: Int = reader.position
        gpus = try reader.varint()
        let vendor: UInt8 = try reader.u8()
        gpuVendor = GPUVendor(rawValue: vendor)
        guard gpus <= GPUVendor.countLimit, vendor == 0 || gpuVendor != nil else {
            throw .invalid(at: at, what: "GPUs")
        }
    }
}

extension SharedDirectory {
    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        let path: String = try reader.string(max: .sharedPathBytes)
        let identity: DirectoryIdentity? = try reader.optional { (r: inout ByteReader) throws(WireError) in
            DirectoryIdentity(inode: try r.varint(), changed: try r.varint())
        }
        self.init(path: path, identity: identity)
        account = try reader.string(max: Claim.textBytes)
        owner = try reader.string(max: .nameBytes)
    }
}
