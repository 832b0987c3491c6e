// The JSON form of what `up` and `down` exchange with a host. A missing key or a value of another type is an error, because
// a default could turn an incomplete answer into "no node here".
import CommandKit
import Model
import Wire

protocol HostValue {
    init(json: JSONValue) throws(CoterieError)
    var json: JSONValue { get }
}

/// A JSON object. One list of its fields serves for reading and for writing.
protocol HostMessage: HostValue {
    init()
    mutating func fields(_ field: inout MessageFields)
}

struct MessageFields {
    /// The object that is read; nil while one is written.
    fileprivate var source: JSONValue?
    fileprivate var members: JSONMembers = []
    fileprivate var failure: CoterieError?

    /// - Parameter mayBeAbsent: for a key that agents leave out.
    mutating func callAsFunction<Value: HostValue>(_ key: String, _ value: inout Value, mayBeAbsent: Bool = false) {
        guard let source else { return members.append(.init(key, value.json)) }
        guard let json = source[key] else {
            if !mayBeAbsent { failure = failure ?? CoterieError(.failed, "\(key) is missing") }
            return
        }
        do { value = try Value(json: json) } catch {
            failure = failure ?? CoterieError(.failed, "\(key): \(error.message)")
        }
    }
}

private func require<Value>(_ value: Value?, is kind: String) throws(CoterieError) -> Value {
    guard let value else { throw CoterieError(.failed, "not \(kind)") }
    return value
}

extension HostMessage {
    init(json: JSONValue) throws(CoterieError) {
        _ = try require(json.objectValue, is: "an object")
        self.init()
        var field: MessageFields = MessageFields(source: json)
        fields(&field)
        if let failure = field.failure { throw failure }
    }

    var json: JSONValue {
        var copy: Self = self
        var field: MessageFields = MessageFields()
        copy.fields(&field)
        return .object(field.members)
    }
}

extension String: HostValue {
    init(json: JSONValue) throws(CoterieError) { self = try require(json.stringValue, is: "a text") }
    var json: JSONValue { .string(self) }
}

extension Bool: HostValue {
    init(json: JSONValue) throws(CoterieError) {
        self = try require([false, true].first { json == .bool($0) }, is: "true or false")
    }
    var json: JSONValue { .bool(self) }
}

extension Int64: HostValue {
    init(json: JSONValue) throws(CoterieError) { self = try require(json.intValue, is: "a number") }
    var json: JSONValue { .int(self) }
}

extension Optional: HostValue where Wrapped: HostValue {
    init(json: JSONValue) throws(CoterieError) { self = json.isNull ? .none : .some(try Wrapped(json: json)) }
    var json: JSONValue { map { $0.json } ?? .null }
}

extension Array: HostValue where Element: HostValue {
    init(json: JSONValue) throws(CoterieError) {
        self = try require(json.arrayValue, is: "a list").map(Element.init(json:))
    }
    var json: JSONValue { .array(map { $0.json }) }
}

extension HostList: HostValue {
    init(json: JSONValue) throws(CoterieError) {
        _ = try require(json["mark"]?.stringValue.flatMap { _ in json["hosts"]?.arrayValue }, is: "a list of hosts")
        try self.init(json)
    }

    var json: JSONValue { document }
}

extension TunnelHost: HostValue {
    init(json: JSONValue) throws(CoterieError) { self = try require(TunnelHost(json), is: "a host with tunnels") }
    var json: JSONValue { document }
}

/// For a document that is only shown.
extension JSONValue: HostValue {
    init(json: JSONValue) { self = json }
    var json: JSONValue { self }
}
