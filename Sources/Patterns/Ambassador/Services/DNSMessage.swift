// DNS messages. The C library's resolver parses them, and encodes and compresses their names.
import CResolver
import Glibc

enum DNSRecord: Hashable {
    /// The four bytes of an A record, or the sixteen of an AAAA record.
    case address([UInt8])
    case alias(String)
    case pointer(String)
    case service(port: UInt16, target: String)

    init(address: UInt32) { self = .address(withUnsafeBytes(of: address.bigEndian) { Array($0) }) }

    var type: UInt16 {
        let type =
            switch self {
            case .address(let bytes): bytes.count == 4 ? ns_t_a : ns_t_aaaa
            case .alias: ns_t_cname
            case .pointer: ns_t_ptr
            case .service: ns_t_srv
            }
        return UInt16(type.rawValue)
    }
}

/// A message with one question.
struct DNSMessage {
    enum Code: UInt16 {
        case success = 0
        case formatError = 1
        case serverFailure = 2
        case noSuchName = 3
        case notImplemented = 4
        case refused = 5
        /// An unknown version of EDNS. The header has only four bits for the code, so the higher bits go into the OPT
        /// record.
        case badVersion = 16
    }

    typealias Answer = (name: String, record: DNSRecord)

    static let anyType = UInt16(ns_t_any.rawValue)
    /// The longest datagram that this server announces with EDNS. It passes any IPv6 path unfragmented.
    private static let ownDatagramBytes: UInt16 = 1_232
    private static let optionRecordBytes = 11
    private static let timeToLive: UInt16 = 5
    private static let (response, authoritative, truncated): (UInt16, UInt16, UInt16) = (0x8000, 0x400, 0x200)
    private static let (recursionDesired, recursionAvailable): (UInt16, UInt16) = (0x100, 0x80)

    var id: UInt16
    private var flags: UInt16
    /// The queried name, without the final dot, and with its original upper and lower case.
    var name: String
    var type: UInt16
    /// The longest reply that the sender takes over UDP.
    private(set) var datagramBytes = 512
    /// The EDNS version of the message; nil if it does not use EDNS.
    private(set) var extensionVersion: UInt8?
    /// The A and AAAA records among the answers.
    private(set) var addresses: [DNSRecord] = []

    /// Whether this is a standard query, and no response.
    var isQuery: Bool { flags & 0xF800 == 0 }
    var code: Code? { Code(rawValue: flags & 15) }

    /// Reads only the header, because a truncated message may end within a record.
    static func isTruncated(_ bytes: [UInt8]) -> Bool { bytes.count > 2 && UInt16(bytes[2]) << 8 & truncated != 0 }

    /// Whether a reply is the error with which a server without EDNS answers an EDNS query. Such a reply may lack the
    /// question section.
    static func rejectsFormat(_ bytes: [UInt8]) -> Bool {
        bytes.count > 3 && [.formatError, .notImplemented].contains(Code(rawValue: UInt16(bytes[3] & 15)))
    }

    init?(_ bytes: [UInt8]) {
        id = 0
        flags = 0
        name = ""
        type = 0
        let isValid = bytes.withUnsafeBufferPointer { buffer in
            var (message, record) = (ns_msg(), ns_rr())
            guard !buffer.isEmpty, ns_initparse(buffer.baseAddress, Int32(clamping: buffer.count), &message) == 0,
                message._counts.0 == 1, ns_parserr(&message, ns_s_qd, 0, &record) == 0
            else { return false }
            (id, flags, type) = (message._id, message._flags, record.type)
            name = withUnsafeBytes(of: &record.name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
            for index in 0..<Int32(message._counts.1) {
                guard ns_parserr(&message, ns_s_an, index, &record) == 0 else { return false }
                let found = DNSRecord.address(
                    Array(UnsafeBufferPointer(start: record.rdata, count: Int(record.rdlength))))
                if [4, 16].contains(record.rdlength), found.type == record.type { addresses.append(found) }
            }
            for index in 0..<Int32(message._counts.3) {
                guard ns_parserr(&message, ns_s_ar, index, &record) == 0 else { return false }
                guard record.type == ns_t_opt.rawValue else { continue }
                datagramBytes = min(max(Int(record.rr_class), 512), 4_096)
                extensionVersion = UInt8(truncatingIfNeeded: record.ttl >> 16)
            }
            return true
        }
        if !isValid { return nil }
    }

    /// The same query for another name, with a new id.
    func query(for name: String, usesEDNS: Bool) -> [UInt8] {
        var query = self
        (query.id, query.name, query.extensionVersion) = (.random(in: .min ... .max), name, usesEDNS ? 0 : nil)
        return query.encoded(flags: Self.recursionDesired, .success, [], limit: 512)
    }

    /// Encodes a reply to this query with as many answers as fit into `limit` bytes. The reply is marked as truncated
    /// if some do not fit.
    /// - Parameter isPartial: marks the reply as truncated in any case, because `answers` is already incomplete.
    func reply(_ code: Code, _ answers: [Answer] = [], limit: Int = 512, isPartial: Bool = false) -> [UInt8] {
        let own: UInt16 =
            Self.response | Self.authoritative | Self.recursionAvailable | (isPartial ? Self.truncated : 0)
        return encoded(flags: own | flags & Self.recursionDesired, code, answers, limit: limit)
    }

    private func encoded(flags: UInt16, _ code: Code, _ answers: [Answer], limit: Int) -> [UInt8] {
        let flags: UInt16 = flags | code.rawValue & 15
        let room: Int = limit - (extensionVersion == nil ? 0 : Self.optionRecordBytes)
        // A record with two names takes less than 1,024 bytes, so the buffer can hold the first record that exceeds the
        // limit.
        let writer = Writer(capacity: limit + 1_024)
        writer.append(id, flags, 1, 0, 0, 0)
        _ = writer.append(name: name)
        writer.append(type, UInt16(ns_c_in.rawValue))
        var (count, end) = (UInt16(0), writer.count)
        for answer in answers {
            guard writer.append(answer, timeToLive: Self.timeToLive), writer.count <= room else {
                writer.put(flags | Self.truncated, at: 2)
                break
            }
            (count, end) = (count + 1, writer.count)
        }
        writer.put(count, at: 6)
        writer.count = end
        if extensionVersion != nil {
            writer.put(1, at: 10)
            _ = writer.append(name: ".", isCompressed: false)
            writer.append(UInt16(ns_t_opt.rawValue), Self.ownDatagramBytes, (code.rawValue >> 4) << 8, 0, 0)
        }
        return Array(UnsafeBufferPointer(start: writer.bytes, count: writer.count))
    }

    private final class Writer {
        private static let nameLimit = 32

        let bytes: UnsafeMutablePointer<UInt8>
        var count = 0
        private let capacity: Int
        /// For compression: the start of the message, and then the names in it.
        private let names = UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>.allocate(capacity: nameLimit)

        init(capacity: Int) {
            self.capacity = capacity
            bytes = .allocate(capacity: capacity)
            names.initialize(repeating: nil, count: Self.nameLimit)
            names[0] = bytes
        }

        deinit {
            bytes.deallocate()
            names.deallocate()
        }

        func put(_ number: UInt16, at position: Int) {
            precondition(position + 2 <= capacity)
            ns_put16(UInt32(number), bytes + position)
        }

        func append(_ numbers: UInt16...) {
            for number in numbers {
                put(number, at: count)
                count += 2
            }
        }

        /// Appends a domain name. Returns false if the name is invalid.
        func append(name: String, isCompressed: Bool = true) -> Bool {
            let length = dn_comp(
                name, bytes + count, Int32(capacity - count), isCompressed ? names : nil, names + Self.nameLimit)
            count += Int(max(length, 0))
            return length >= 0
        }

        func append(_ answer: Answer, timeToLive: UInt16) -> Bool {
            guard append(name: answer.name) else { return false }
            append(answer.record.type, UInt16(ns_c_in.rawValue), 0, timeToLive, 0)
            let start = count
            switch answer.record {
            case .address(let address):
                (bytes + count).update(from: address, count: address.count)
                count += address.count
            case .alias(let name), .pointer(let name): guard append(name: name) else { return false }
            case .service(let port, let target):
                append(0, 100, port)
                guard append(name: target, isCompressed: false) else { return false }
            }
            put(UInt16(count - start), at: start - 2)
            return true
        }
    }
}
