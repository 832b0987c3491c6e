// The bytes of pod specifications and statuses, in the replicated log, in snapshots, and between nodes. Each value
// starts with the version of its format. The length of each list is checked before memory is reserved.
//
//     PodSpec    version u8 = 1 to 7 | name | labels | annotations | initContainers | containers | volumes |
//                restartPolicy u8 | grace i64 ns | hostNetwork u8 | hostname? | nodeName? |
//                nodeSelector | activeDeadline? i64 ns
//     PodStatus  version u8 = 2 | phase u8 | reason | message | sandbox | startedAt? | containers
//
// A pod is written in the oldest version that can hold it. In version 2, each container has its resource requests after
// its limits. Version 3 adds its `securityContext` after the requests. Versions 4 to 7 append their fields at the end:
// see `encodeAdditions`. Newer kinds of variable sources (tags 2 and 3), volumes (3 to 6) and probes (3 and 4) are
// distinguished by their tags. Version 1 of a status had no times and no `lastExit`.
import Model

/// Limits of a pod specification.
public enum PodLimits {
    public static let version: UInt8 = 7
    /// The newest version of the status format. Version 3 adds `recordedFindings`, and version 4 adds each container's
    /// `updateCount`. Each version is written only for a status that needs it.
    public static let statusVersion: UInt8 = 4
    static let statusVersionWithoutUpdates: UInt8 = 3
    static let statusVersionWithoutFindings: UInt8 = 2
    public static let containers: Int = Limit.containers.maximum
    public static let labels: Int = Limit.labels.maximum
    public static let environment: Int = Limit.variables.maximum
    /// Maximum length of an argument, value or path, in bytes.
    public static let textBytes: Int = Limit.textBytes.maximum
    public static let files: Int = Limit.files.maximum
    /// Maximum size of an encoded specification, including its files.
    public static let specBytes: Int = Limit.podBytes.maximum
}

extension PodSpec {
    public var encoded: [UInt8] {
        var writer = ByteWriter(capacity: 512)
        encode(into: &writer)
        return writer.bytes
    }

    /// Why a node could not read this pod; nil if it can. The decoder is the one place that has all limits of a pod.
    public var decodingError: WireError? {
        do { _ = try PodSpec(encoded: encoded) } catch { return error }
        return nil
    }

    private var hasRequests: Bool {
        allContainers.contains {
            $0.resources.requestedMemoryBytes != nil || $0.resources.requestedCPUMilli != nil
        }
    }

    /// The oldest version of the format that can hold the pod.
    private var formatVersion: UInt8 {
        if needsVersion7 { return 7 }
        return needsVersion6 ? 6 : needsVersion5 ? 5 : hasAdditions ? 4 : hasRights ? 3 : hasRequests ? 2 : 1
    }

    private var hasRights: Bool { allContainers.contains { $0.rights != ContainerRights() } }

    public func encode(into writer: inout ByteWriter) {
        let version = formatVersion
        writer.u8(version)
        writer.string(name)
        writer.stringMap(labels)
        writer.stringMap(annotations)
        for list in [initContainers, containers] {
            writer.count(list.count)
            for container in list { container.encode(into: &writer, version: version) }
        }
        writer.count(volumes.count)
        for volume in volumes { volume.encode(into: &writer) }
        writer.u8(restartPolicy.code)
        writer.timeSpan(terminationGracePeriod)
        writer.bool(hostNetwork)
        writer.optionalString(hostname)
        writer.optionalString(nodeName)
        writer.stringMap(nodeSelector)
        writer.optional(activeDeadline) { $0.timeSpan($1) }
        if version >= 4 { encodeAdditions(into: &writer) }
        if version >= 5 { encodeVersion5(into: &writer) }
        if version >= 6 { encodeVersion6(into: &writer) }
        if version >= 7 { encodeVersion7(into: &writer) }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let start = reader.position
        let version = try reader.u8()
        guard (1...PodLimits.version).contains(version) else {
            throw .invalid(at: start, what: "version of a pod specification")
        }
        self.init(name: try reader.string(max: .nameBytes), containers: [])
        labels = try reader.podMap()
        annotations = try reader.podMap()
        for _ in 0..<(try reader.count(max: .containers, itemBytes: 14)) {
            initContainers.append(try ContainerSpec(decoding: &reader, version: version))
        }
        for _ in 0..<(try reader.count(max: .containers, itemBytes: 14)) {
            containers.append(try ContainerSpec(decoding: &reader, version: version))
        }
        for _ in 0..<(try reader.count(max: .volumes, itemBytes: 2)) {
            volumes.append(try Volume(decoding: &reader))
        }
        let at = reader.position
        guard let policy = RestartPolicy(code: try reader.u8()) else { throw .invalid(at: at, what: "restart policy") }
        restartPolicy = policy
        terminationGracePeriod = try reader.timeSpan()
        hostNetwork = try reader.bool()
        hostname = try reader.optionalString(max: .nameBytes)
        nodeName = try reader.optionalString(max: .nameBytes)
        nodeSelector = try reader.podMap()
        activeDeadline = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.timeSpan() }
        if version >= 4 { try decodeAdditions(from: &reader) }
        if version >= 5 { try decodeVersion5(from: &reader) }
        if version >= 6 { try decodeVersion6(from: &reader) }
        if version >= 7 { try decodeVersion7(from: &reader) }
        let length = reader.position - start
        guard length <= PodLimits.specBytes else { throw .overLimit(.podBytes, found: length) }
    }
}

extension PodStatus {
    public func encode(into writer: inout ByteWriter) {
        let version: UInt8 =
            if containers.contains(where: { $0.updateCount > 0 }) {
                PodLimits.statusVersion
            } else if recordedFindings.isEmpty {
                PodLimits.statusVersionWithoutFindings
            } else {
                PodLimits.statusVersionWithoutUpdates
            }
        writer.u8(version)
        writer.u8(phase.code)
        writer.text(reason, max: 1_024)
        writer.text(message, max: 16 << 10)
        writer.string(sandbox)
        writer.optional(startedAt) { $0.varint($1) }
        writer.count(containers.count)
        for container in containers { container.encode(into: &writer) }
        if version > PodLimits.statusVersionWithoutFindings { recordedFindings.encode(into: &writer) }
        guard version > PodLimits.statusVersionWithoutUpdates else { return }
        for container in containers { writer.natural(container.updateCount) }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let start = reader.position
        let version = try reader.u8()
        guard (1...PodLimits.statusVersion).contains(version) else {
            throw .invalid(at: start, what: "version of a pod status")
        }
        let at = reader.position
        guard let phase = Phase(code: try reader.u8()) else { throw .invalid(at: at, what: "pod phase") }
        self.init(phase: phase)
        reason = try reader.string(max: 1_024)
        message = try reader.string(max: 16 << 10)
        sandbox = try reader.string(max: 64)
        if version >= 2 { startedAt = try reader.time() }
        for _ in 0..<(try reader.count(max: 2 * PodLimits.containers, itemBytes: 5)) {
            containers.append(try ContainerStatus(decoding: &reader, version: version))
        }
        if version > PodLimits.statusVersionWithoutFindings { recordedFindings = try PodFindings(decoding: &reader) }
        guard version > PodLimits.statusVersionWithoutUpdates else { return }
        for index in containers.indices { containers[index].updateCount = try reader.natural(max: Int(Int32.max)) }
    }
}

extension ContainerStatus {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.string(name)
        switch state {
        case .waiting(let reason):
            writer.u8(0)
            writer.text(reason, max: 1_024)
        case .running: writer.u8(1)
        case .terminated(let exitCode, let reason):
            writer.u8(2)
            writer.u32(UInt32(bitPattern: exitCode))
            writer.text(reason, max: 1_024)
        }
        writer.bool(ready)
        writer.natural(restartCount)
        writer.bool(isInit)
        writer.optional(startedAt) { $0.varint($1) }
        writer.optional(finishedAt) { $0.varint($1) }
        writer.optional(lastExit) { writer, exit in
            writer.u32(UInt32(bitPattern: exit.code))
            writer.text(exit.reason, max: 1_024)
            writer.varint(exit.startedAt)
            writer.varint(exit.finishedAt)
        }
    }

    fileprivate init(decoding reader: inout ByteReader, version: UInt8) throws(WireError) {
        let name = try reader.string(max: .nameBytes)
        let at = reader.position
        let state: State
        switch try reader.u8() {
        case 0: state = .waiting(reason: try reader.string(max: 1_024))
        case 1: state = .running
        case 2:
            state = .terminated(exitCode: Int32(bitPattern: try reader.u32()), reason: try reader.string(max: 1_024))
        default: throw .invalid(at: at, what: "container state")
        }
        self.init(
            name: name, state: state, ready: try reader.bool(), restartCount: try reader.natural(max: Int(Int32.max)),
            isInit: try reader.bool())
        guard version >= 2 else { return }
        startedAt = try reader.time()
        finishedAt = try reader.time()
        lastExit = try reader.optional { (r: inout ByteReader) throws(WireError) in
            ContainerExit(
                code: Int32(bitPattern: try r.u32()), reason: try r.string(max: 1_024), startedAt: try r.varint(),
                finishedAt: try r.varint())
        }
    }
}

// MARK: - Parts of a specification

extension ContainerSpec {
    fileprivate func encode(into writer: inout ByteWriter, version: UInt8) {
        writer.string(name)
        writer.string(image)
        writer.strings(command)
        writer.strings(arguments)
        writer.optionalString(workingDirectory)
        writer.count(environment.count)
        for variable in environment {
            writer.string(variable.name)
            variable.value.encode(into: &writer)
        }
        writer.count(mounts.count)
        for mount in mounts {
            writer.string(mount.name)
            writer.string(mount.mountPath)
            writer.bool(mount.readOnly)
            writer.optionalString(mount.subPath)
        }
        writer.count(ports.count)
        for port in ports {
            writer.optionalString(port.name)
            writer.u16(port.port)
        }
        writer.optional(resources.memoryBytes) { $0.varint($1) }
        writer.optional(resources.cpuMilli) { $0.varint($1) }
        if version >= 2 {
            writer.optional(resources.requestedMemoryBytes) { $0.varint($1) }
            writer.optional(resources.requestedCPUMilli) { $0.varint($1) }
        }
        if version >= 3 { rights.encode(into: &writer) }
        writer.bool(restartAlways)
        for probe in [startupProbe, livenessProbe, readinessProbe] { writer.optional(probe) { $1.encode(into: &$0) } }
    }

    fileprivate init(decoding reader: inout ByteReader, version: UInt8) throws(WireError) {
        self.init(name: try reader.string(max: .nameBytes), image: try reader.string(max: .pathBytes))
        command = try reader.strings(maxCount: .arguments, bytes: .textBytes)
        arguments = try reader.strings(maxCount: .arguments, bytes: .textBytes)
        workingDirectory = try reader.optionalString(max: .pathBytes)
        for _ in 0..<(try reader.count(max: .variables, itemBytes: 3)) {
            let name = try reader.string(max: .pathBytes)
            environment.append(EnvironmentVariable(name: name, value: try .init(decoding: &reader)))
        }
        for _ in 0..<(try reader.count(max: .mounts, itemBytes: 4)) {
            mounts.append(
                VolumeMount(
                    name: try reader.string(max: .nameBytes), mountPath: try reader.string(max: .pathBytes),
                    readOnly: try reader.bool(), subPath: try reader.optionalString(max: .pathBytes)))
        }
        for _ in 0..<(try reader.count(max: .ports, itemBytes: 3)) {
            ports.append(ContainerPort(name: try reader.optionalString(max: .nameBytes), port: try reader.u16()))
        }
        resources.memoryBytes = try reader.amount()
        resources.cpuMilli = try reader.amount()
        if version >= 2 {
            resources.requestedMemoryBytes = try reader.amount()
            resources.requestedCPUMilli = try reader.amount()
        }
        if version >= 3 { rights = try ContainerRights(decoding: &reader) }
        restartAlways = try reader.bool()
        startupProbe = try reader.optional { (r: inout ByteReader) throws(WireError) in try Probe(decoding: &r) }
        livenessProbe = try reader.optional { (r: inout ByteReader) throws(WireError) in try Probe(decoding: &r) }
        readinessProbe = try reader.optional { (r: inout ByteReader) throws(WireError) in try Probe(decoding: &r) }
    }
}

extension EnvironmentVariable.Source {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .literal(let text):
            writer.u8(0)
            writer.string(text)
        case .field(let path):
            writer.u8(1)
            writer.string(path)
        case .key(let key, let object, let value):
            writer.u8(2)
            object.encode(into: &writer)
            writer.string(key)
            writer.string(value)
        case .resource(let name, let container, let divisor):
            writer.u8(3)
            writer.string(name)
            writer.optionalString(container)
            writer.varint(divisor)
        }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .literal(try reader.string(max: .textBytes))
        case 1: self = .field(try reader.string(max: .pathBytes))
        case 2:
            let object = try ConfigReference(decoding: &reader)
            self = .key(try reader.string(max: .pathBytes), object, value: try reader.string(max: .textBytes))
        case 3:
            self = .resource(
                try reader.string(max: 64), container: try reader.optionalString(max: .nameBytes),
                divisor: try reader.varint())
        default: throw .invalid(at: at, what: "source of an environment variable")
        }
    }
}

extension ContainerRights {
    fileprivate func encode(into writer: inout ByteWriter) {
        for id in [user, group] { writer.optional(id) { $0.u32($1) } }
        for flag in [mustNotBeRoot, hasReadOnlyRoot, neverGainsRights] { writer.bool(flag) }
        writer.strings(dropped)
        writer.strings(added)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init()
        user = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.u32() }
        group = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.u32() }
        mustNotBeRoot = try reader.bool()
        hasReadOnlyRoot = try reader.bool()
        neverGainsRights = try reader.bool()
        for _ in 0..<(try reader.count(max: .capabilities)) { dropped.append(try reader.string(max: 64)) }
        for _ in 0..<(try reader.count(max: .capabilities)) { added.append(try reader.string(max: 64)) }
    }
}

extension Probe {
    func encode(into writer: inout ByteWriter) {
        action.encode(into: &writer)
        for span in [initialDelay, period, timeout] { writer.timeSpan(span) }
        writer.natural(successThreshold)
        writer.natural(failureThreshold)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            action: try Action(decoding: &reader), initialDelay: try reader.timeSpan(), period: try reader.timeSpan(),
            timeout: try reader.timeSpan(),
            successThreshold: try reader.natural(max: 1_000_000), failureThreshold: try reader.natural(max: 1_000_000))
    }
}

extension Probe.Action {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .exec(let command):
            writer.u8(0)
            writer.strings(command)
        case .tcp(let port):
            writer.u8(1)
            writer.u16(port)
        case .http(let path, let port, let headers):
            writer.u8(headers.isEmpty ? 2 : 3)
            writer.string(path)
            writer.u16(port)
            if headers.isEmpty { break }
            writer.count(headers.count)
            for header in headers {
                writer.string(header.name)
                writer.string(header.value)
            }
        case .grpc(let port, let service):
            writer.u8(4)
            writer.u16(port)
            writer.string(service)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .exec(try reader.strings(maxCount: .arguments, bytes: .textBytes))
        case 1: self = .tcp(port: try reader.u16())
        case 2: self = .http(path: try reader.string(max: .pathBytes), port: try reader.u16())
        case 3:
            let path = try reader.string(max: .pathBytes)
            let port = try reader.u16()
            var headers: [Probe.Header] = []
            for _ in 0..<(try reader.count(max: .listEntries, itemBytes: 2)) {
                headers.append(
                    Probe.Header(name: try reader.string(max: .pathBytes), value: try reader.string(max: .pathBytes)))
            }
            self = .http(path: path, port: port, headers: headers)
        case 4: self = .grpc(port: try reader.u16(), service: try reader.string(max: .pathBytes))
        default: throw .invalid(at: at, what: "probe")
        }
    }
}

extension Volume {
    func encode(into writer: inout ByteWriter) {
        writer.string(name)
        source.encode(into: &writer)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(name: try reader.string(max: .nameBytes), source: try Source(decoding: &reader, isPart: false))
    }
}

extension Volume.Source {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .emptyDir(let inMemory, let sizeLimit):
            writer.u8(0)
            writer.bool(inMemory)
            writer.optional(sizeLimit) { $0.varint($1) }
        case .hostPath(let path, let type):
            writer.u8(1)
            writer.string(path)
            writer.optionalString(type)
        case .files(let files, let origin):
            writer.u8(origin == nil ? 2 : 3)
            if let origin {
                origin.object.encode(into: &writer)
                writer.stringMap(origin.items)
                writer.bool(origin.isOptional)
            }
            writer.files(files)
        case .claim(let use):
            writer.u8(4)
            use.encode(into: &writer)
        case .fields(let fields):
            writer.u8(5)
            writer.count(fields.count)
            for (path, field) in fields.sorted(by: { $0.key < $1.key }) {
                writer.string(path)
                field.encode(into: &writer)
            }
        case .projected(let parts):
            writer.u8(6)
            writer.count(parts.count)
            for part in parts { part.encode(into: &writer) }
        }
    }

    /// `isPart` restricts the source to the kinds that a projected volume may contain.
    fileprivate init(decoding reader: inout ByteReader, isPart: Bool) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0 where !isPart: self = .emptyDir(inMemory: try reader.bool(), sizeLimit: try reader.amount())
        case 1 where !isPart:
            self = .hostPath(try reader.string(max: .pathBytes), type: try reader.optionalString(max: 64))
        case 2: self = .files(try reader.files(), from: nil)
        case 3:
            var origin = FileOrigin(try ConfigReference(decoding: &reader))
            origin.items = try reader.stringMap(maxCount: .files, keyBytes: .pathBytes, valueBytes: .pathBytes)
            origin.isOptional = try reader.bool()
            self = .files(try reader.files(), from: origin)
        case 4 where !isPart: self = .claim(try VolumeClaimUse(decoding: &reader))
        case 5:
            var fields: [String: EnvironmentVariable.Source] = [:]
            for _ in 0..<(try reader.count(max: .files, itemBytes: 3)) {
                let path = try reader.string(max: .pathBytes)
                fields[path] = try EnvironmentVariable.Source(decoding: &reader)
            }
            self = .fields(fields)
        case 6 where !isPart:
            var parts: [Volume.Source] = []
            for _ in 0..<(try reader.count(max: .files, itemBytes: 2)) {
                parts.append(try Volume.Source(decoding: &reader, isPart: true))
            }
            self = .projected(parts)
        default: throw .invalid(at: at, what: "volume")
        }
    }
}

extension ByteReader {
    fileprivate mutating func time() throws(WireError) -> UInt64? { try amount() }

    mutating func amount() throws(WireError) -> UInt64? {
        try optional { (r: inout ByteReader) throws(WireError) in try r.varint() }
    }

    fileprivate mutating func podMap() throws(WireError) -> [String: String] {
        try stringMap(maxCount: .labels, keyBytes: .keyBytes, valueBytes: .textBytes)
    }
}

extension RestartPolicy {
    fileprivate var code: UInt8 {
        switch self {
        case .always: 0
        case .onFailure: 1
        case .never: 2
        }
    }

    fileprivate init?(code: UInt8) {
        guard let found = Self.allCases.first(where: { $0.code == code }) else { return nil }
        self = found
    }
}

extension PodStatus.Phase {
    fileprivate var code: UInt8 {
        switch self {
        case .pending: 0
        case .running: 1
        case .succeeded: 2
        case .failed: 3
        }
    }

    fileprivate init?(code: UInt8) {
        guard let found = Self.allCases.first(where: { $0.code == code }) else { return nil }
        self = found
    }
}
