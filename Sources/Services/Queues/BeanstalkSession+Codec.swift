// The encoding of what a session exchanges with its node, for a session that runs in a pod's ambassador.
import Model
import Wire

extension BeanstalkSession.Query {
    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .stats: writer.u8(1)
        case .statsTube(let name):
            writer.u8(2)
            writer.string(name)
        case .statsJob(let id):
            writer.u8(3)
            writer.varint(id)
        case .listTubes: writer.u8(4)
        case .peek(let id):
            writer.u8(5)
            writer.varint(id)
        case .peekNext(let tube, let state):
            writer.u8(6)
            writer.string(tube)
            writer.u8(state.rawValue)
        }
    }

    package init(decoding reader: inout ByteReader) throws(WireError) {
        let at: Int = reader.position
        switch try reader.u8() {
        case 1: self = .stats
        case 2: self = .statsTube(try reader.string(max: Limits.nameBytes))
        case 3: self = .statsJob(try reader.varint())
        case 4: self = .listTubes
        case 5: self = .peek(try reader.varint())
        case 6:
            let tube: String = try reader.string(max: Limits.nameBytes)
            guard let state = JobState(rawValue: try reader.u8()) else { throw .invalid(at: at, what: "job state") }
            self = .peekNext(tube: tube, state: state)
        default: throw .invalid(at: at, what: "queue query")
        }
    }
}

extension BeanstalkSession.Outcome {
    /// A job travels as its document, which gives the client the same reply.
    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .result(let result):
            writer.u8(1)
            result.encode(into: &writer)
        case .document(let document):
            writer.u8(2)
            writer.slice(document.utf8)
        case .job(let job):
            writer.u8(2)
            writer.slice(JSONValue.found(job).utf8)
        case .notFound: writer.u8(3)
        case .unavailable: writer.u8(4)
        }
    }

    package init(decoding reader: inout ByteReader) throws(WireError) {
        let at: Int = reader.position
        switch try reader.u8() {
        case 1: self = .result(try QueueResult(decoding: &reader))
        case 2:
            let text: [UInt8] = try reader.array(max: Limits.frameBytes)
            guard let document = try? JSONValue(parsing: text) else { throw .invalid(at: at, what: "document") }
            self = .document(document)
        case 3: self = .notFound
        case 4: self = .unavailable
        default: throw .invalid(at: at, what: "queue outcome")
        }
    }
}

extension JSONValue {
    /// Always Base64, because the escapes of text could make the largest body too large for a frame.
    fileprivate static func found(_ job: JobView) -> JSONValue {
        ["id": JSONValue(job.id), "bodyBase64": .string(Base64.encode(job.body))]
    }
}

extension ConnectionUse {
    /// Leaves out ``isWaiting``: the node knows when a reserve is under way.
    package func encode(into writer: inout ByteWriter) {
        writer.bool(isProducer)
        writer.bool(isWorker)
        writer.string(usedTube)
        writer.count(watchedTubes.count)
        for tube in watchedTubes { writer.string(tube) }
    }

    package init(decoding reader: inout ByteReader) throws(WireError) {
        isProducer = try reader.bool()
        isWorker = try reader.bool()
        isWaiting = false
        usedTube = try reader.string(max: Limits.nameBytes)
        watchedTubes = []
        for _ in 0..<(try reader.count(max: QueueLimits.reserveTubes)) {
            watchedTubes.append(try reader.string(max: Limits.nameBytes))
        }
    }
}

extension BeanstalkCounts {
    package func encode(into writer: inout ByteWriter) {
        for kind in Kind.allCases { writer.count(Int(UInt32(clamping: self[kind]))) }
    }

    package init(decoding reader: inout ByteReader) throws(WireError) {
        self.init()
        for kind in Kind.allCases { self[kind] = UInt64(try reader.count32()) }
    }
}
