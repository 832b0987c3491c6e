// The parts of a pod's specification that came with versions 4 to 6 of its format. They are encoded after all other
// fields:
//
//     for each container: postStart? | preStop? | for each port: hostPort u16, 0 for none
//     hostAliases | affinity
//
// and in version 5 then:
//
//     for each container: pullPolicy | storageBytes?
//     fsGroup? u32 | supplementalGroups
//
// and in version 6 then:
//
//     pullSecrets | for each volume: defaultMode? u16 | paths with their modes u16
import Model

extension PodSpec {
    var hasAdditions: Bool {
        affinity != Affinity() || !hostAliases.isEmpty
            || allContainers.contains {
                $0.postStart != nil || $0.preStop != nil || $0.ports.contains { $0.hostPort != nil }
            }
    }

    func encodeAdditions(into writer: inout ByteWriter) {
        for container in allContainers {
            writer.optional(container.postStart) { $1.encode(into: &$0) }
            writer.optional(container.preStop) { $1.encode(into: &$0) }
            for port in container.ports { writer.u16(port.hostPort ?? 0) }
        }
        writer.count(hostAliases.count)
        for alias in hostAliases {
            writer.string(alias.address)
            writer.strings(alias.names)
        }
        writer.count(affinity.nodes.count)
        for term in affinity.nodes { term.encode(into: &writer) }
        for list in [affinity.together, affinity.apart] {
            writer.count(list.count)
            for neighbours in list {
                neighbours.labels.encode(into: &writer)
                writer.string(neighbours.place)
            }
        }
    }

    mutating func decodeAdditions(from reader: inout ByteReader) throws(WireError) {
        for i in initContainers.indices { try initContainers[i].decodeAdditions(from: &reader) }
        for i in containers.indices { try containers[i].decodeAdditions(from: &reader) }
        for _ in 0..<(try reader.count(max: .listEntries, itemBytes: 2)) {
            let address = try reader.string(max: 64)
            hostAliases.append(
                HostAlias(address: address, names: try reader.strings(maxCount: .listEntries, bytes: .keyBytes)))
        }
        for _ in 0..<(try reader.count(max: .listEntries, itemBytes: 1)) {
            affinity.nodes.append(try [LabelRequirement](decoding: &reader))
        }
        affinity.together = try Affinity.neighbours(from: &reader)
        affinity.apart = try Affinity.neighbours(from: &reader)
    }
}

extension PodSpec {
    var needsVersion5: Bool {
        for volume in volumes {
            switch volume.source {
            case .fields, .projected: return true
            case .emptyDir, .hostPath, .files, .claim: break
            }
        }
        return groups != PodGroups()
            || allContainers.contains { container in
                container.pullPolicy != .ifNotPresent || container.resources.storageBytes != nil
                    || container.environment.contains { if case .resource = $0.value { true } else { false } }
            }
    }

    func encodeVersion5(into writer: inout ByteWriter) {
        for container in allContainers {
            writer.string(container.pullPolicy.rawValue)
            writer.optional(container.resources.storageBytes) { $0.varint($1) }
        }
        writer.optional(groups.ofVolumes) { $0.u32($1) }
        writer.count(groups.supplemental.count)
        for group in groups.supplemental { writer.u32(group) }
    }

    mutating func decodeVersion5(from reader: inout ByteReader) throws(WireError) {
        for i in initContainers.indices { try initContainers[i].decodeVersion5(from: &reader) }
        for i in containers.indices { try containers[i].decodeVersion5(from: &reader) }
        groups.ofVolumes = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.u32() }
        for _ in 0..<(try reader.count(max: .groups, itemBytes: 4)) {
            groups.supplemental.append(try reader.u32())
        }
    }
}

extension PodSpec {
    /// Whether the pod has file modes, pull secrets, gRPC probes or probes with headers.
    public var needsVersion6: Bool {
        !pullSecrets.isEmpty || volumes.contains { $0.modes != FileModes() }
            || allContainers.contains { container in
                var actions = [container.startupProbe, container.livenessProbe, container.readinessProbe].map {
                    $0?.action
                }
                for case .run(let action)? in [container.postStart, container.preStop] { actions.append(action) }
                return actions.contains { action in
                    switch action {
                    case .http(_, _, let headers)?: !headers.isEmpty
                    case .grpc?: true
                    case .exec?, .tcp?, nil: false
                    }
                }
            }
    }

    func encodeVersion6(into writer: inout ByteWriter) {
        writer.strings(pullSecrets)
        for volume in volumes {
            writer.optional(volume.modes.standard) { $0.u16($1) }
            writer.count(volume.modes.byPath.count)
            for (path, mode) in volume.modes.byPath.sorted(by: { $0.key < $1.key }) {
                writer.string(path)
                writer.u16(mode)
            }
        }
    }

    mutating func decodeVersion6(from reader: inout ByteReader) throws(WireError) {
        pullSecrets = try reader.strings(maxCount: .listEntries, bytes: .keyBytes)
        for i in volumes.indices {
            volumes[i].modes.standard = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.u16() }
            for _ in 0..<(try reader.count(max: .files, itemBytes: 3)) {
                let path = try reader.string(max: .pathBytes)
                volumes[i].modes.byPath[path] = try reader.u16()
            }
        }
    }
}

extension ContainerSpec {
    fileprivate mutating func decodeVersion5(from reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        guard let policy = PullPolicy(rawValue: try reader.string(max: 64)) else {
            throw .invalid(at: at, what: "pull policy")
        }
        pullPolicy = policy
        resources.storageBytes = try reader.amount()
    }

    fileprivate mutating func decodeAdditions(from reader: inout ByteReader) throws(WireError) {
        postStart = try reader.optional { (r: inout ByteReader) throws(WireError) in try LifecycleHook(decoding: &r) }
        preStop = try reader.optional { (r: inout ByteReader) throws(WireError) in try LifecycleHook(decoding: &r) }
        for i in ports.indices {
            let port = try reader.u16()
            if port > 0 { ports[i].hostPort = port }
        }
    }
}

extension LifecycleHook {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .sleep(let span):
            writer.u8(0)
            writer.timeSpan(span)
        case .run(let action):
            writer.u8(1)
            action.encode(into: &writer)
        }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .sleep(try reader.timeSpan())
        case 1: self = .run(try Probe.Action(decoding: &reader))
        default: throw .invalid(at: at, what: "hook")
        }
    }
}

extension Affinity {
    fileprivate static func neighbours(from reader: inout ByteReader) throws(WireError) -> [Neighbours] {
        var list: [Neighbours] = []
        for _ in 0..<(try reader.count(max: .listEntries, itemBytes: 2)) {
            let labels = try [LabelRequirement](decoding: &reader)
            list.append(Neighbours(labels: labels, place: try reader.string(max: .keyBytes)))
        }
        return list
    }
}

extension [LabelRequirement] {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.count(count)
        for requirement in self {
            writer.string(requirement.key)
            writer.u8(UInt8(LabelRequirement.Relation.allCases.firstIndex(of: requirement.relation) ?? 0))
            writer.strings(requirement.values)
        }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init()
        for _ in 0..<(try reader.count(max: .listEntries, itemBytes: 3)) {
            let key = try reader.string(max: .keyBytes)
            let at = reader.position
            let relations = LabelRequirement.Relation.allCases
            let number = Int(try reader.u8())
            guard relations.indices.contains(number) else { throw .invalid(at: at, what: "relation of a label") }
            append(
                LabelRequirement(
                    key, relations[number], try reader.strings(maxCount: .listEntries, bytes: .keyBytes)))
        }
    }
}
