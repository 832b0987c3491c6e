// A codec with tagged fields, for records that must stay readable as they grow. A record lists its fields once, and
// that list serves both encoding and decoding. Each field is a tag, a length and a value, in the order of the tags. A
// field that is zero or empty is left out, so a new field changes no bytes until it is used. An unknown tag is an
// error: a node that skipped it would diverge from the others.
import Model

/// A value that can be a field.
public protocol TaggedValue: Equatable {
    /// The value of a field that is left out.
    static var absent: Self { get }
    func write(to writer: inout ByteWriter)
    init(reading reader: inout ByteReader) throws(WireError)
}

/// A value that consists of fields.
public protocol TaggedRecord: TaggedValue {
    /// Names each field with its tag, in ascending order. A tag is never reused.
    mutating func fields(_ field: inout FieldCoder)
}

public struct FieldCoder {
    fileprivate var writer = ByteWriter()
    /// The remaining input while decoding; nil while encoding.
    fileprivate var reader: ByteReader?
    fileprivate var error: WireError?

    public mutating func callAsFunction<Value: TaggedValue>(_ tag: UInt64, _ value: inout Value) {
        guard var rest = reader else {
            guard value != .absent else { return }
            var inner = ByteWriter()
            value.write(to: &inner)
            writer.varint(tag)
            return writer.slice(inner.bytes)
        }
        value = .absent
        guard error == nil, (try? rest.varint()) == tag else { return }
        do throws(WireError) {
            var inner = ByteReader(try rest.slice(max: rest.remaining))
            value = try Value(reading: &inner)
            try inner.finish()
            reader = rest
        } catch { self.error = error }
    }
}

extension TaggedRecord {
    public func write(to writer: inout ByteWriter) {
        var (copy, coder) = (self, FieldCoder())
        copy.fields(&coder)
        writer.slice(coder.writer.bytes)
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        var coder = FieldCoder(reader: ByteReader(try reader.slice(max: reader.remaining)))
        self = .absent
        fields(&coder)
        if let error = coder.error { throw error }
        guard coder.reader?.isAtEnd == true else { throw .invalid(at: at, what: "field of \(Self.self)") }
    }
}

extension TaggedValue {
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        write(to: &writer)
        return writer.bytes
    }

    public init(encoded bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        try self.init(reading: &reader)
        try reader.finish()
    }
}

/// An enumeration that is stored by name.
public protocol TaggedName: TaggedValue, RawRepresentable where RawValue == String {}

extension TaggedName {
    public func write(to writer: inout ByteWriter) { writer.string(rawValue) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.named("\(Self.self)") }
}

extension Bool: TaggedValue {
    public static var absent: Bool { false }
    public func write(to writer: inout ByteWriter) { writer.bool(self) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.bool() }
}

/// Integers are counts and sizes. Reading limits them to 2^44, so that sums of many of them do not overflow.
extension Int: TaggedValue {
    public static var absent: Int { 0 }
    public func write(to writer: inout ByteWriter) { writer.natural(Swift.max(self, 0)) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.natural(max: 1 << 44) }
}

extension Int32: TaggedValue {
    public static var absent: Int32 { 0 }
    public func write(to writer: inout ByteWriter) { writer.u32(UInt32(bitPattern: self)) }
    public init(reading reader: inout ByteReader) throws(WireError) { self.init(bitPattern: try reader.u32()) }
}

extension UInt64: TaggedValue {
    public static var absent: UInt64 { 0 }
    public func write(to writer: inout ByteWriter) { writer.varint(self) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.varint() }
}

extension Double: TaggedValue {
    public static var absent: Double { 0 }
    public func write(to writer: inout ByteWriter) { writer.f64(self) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.f64() }
}

extension String: TaggedValue {
    public static var absent: String { "" }
    public func write(to writer: inout ByteWriter) { writer.string(self) }
    public init(reading reader: inout ByteReader) throws(WireError) {
        self = try reader.string(max: .textBytes)
    }
}

extension TimeSpan: TaggedValue {
    public static var absent: TimeSpan { .zero }
    public func write(to writer: inout ByteWriter) { writer.timeSpan(max(self, .zero)) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.timeSpan() }
}

extension NodeID: TaggedValue {
    public static var absent: NodeID { NodeID(high: 0, low: 0) }
    public func write(to writer: inout ByteWriter) { writer.nodeID(self) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.nodeID() }
}

extension PodSpec: TaggedValue {
    public static var absent: PodSpec { PodSpec(name: "", containers: []) }
    public func write(to writer: inout ByteWriter) { encode(into: &writer) }
    public init(reading reader: inout ByteReader) throws(WireError) { try self.init(decoding: &reader) }
}

extension Optional: TaggedValue where Wrapped: TaggedValue {
    public static var absent: Wrapped? { nil }
    public func write(to writer: inout ByteWriter) { writer.optional(self) { $1.write(to: &$0) } }
    public init(reading reader: inout ByteReader) throws(WireError) {
        self = try reader.optional { reader throws(WireError) in try Wrapped(reading: &reader) }
    }
}

extension Array: TaggedValue where Element: TaggedValue {
    public static var absent: [Element] { [] }

    public func write(to writer: inout ByteWriter) {
        writer.count(count)
        for element in self { element.write(to: &writer) }
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        self = []
        for _ in 0..<(try reader.count(max: 1 << 20)) { append(try Element(reading: &reader)) }
    }
}

extension [String: String]: TaggedValue {
    public static var absent: [String: String] { [:] }
    public func write(to writer: inout ByteWriter) { writer.stringMap(self) }
    public init(reading reader: inout ByteReader) throws(WireError) {
        self = try reader.stringMap(maxCount: .variables, keyBytes: .keyBytes, valueBytes: .textBytes)
    }
}
