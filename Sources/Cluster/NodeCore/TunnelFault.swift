// Why a node of `up --through-ssh` has no tunnel to another.
import Model
import Wire

public struct TunnelFault: Equatable, Sendable {
    /// The names of the node that logs in, and of the other.
    public var from: String
    public var to: String
    /// What ssh has said.
    public var reason: String
    /// Whether sshd has refused the cluster's key. A wrong host key may only mean that the host is off, and that another
    /// machine has its address.
    public var isRefusal: Bool

    public init(from: String, to: String, reason: String, isRefusal: Bool) {
        self.from = from
        self.to = to
        self.reason = reason
        self.isRefusal = isRefusal
    }

    public init(_ document: JSONValue) {
        func text(_ key: String) -> String { document[key]?.stringValue ?? "" }
        self.init(
            from: text("from"), to: text("to"), reason: text("reason"),
            isRefusal: document["refused"] == true)
    }

    public var document: JSONValue {
        ["from": .string(from), "to": .string(to), "reason": .string(reason), "refused": .bool(isRefusal)]
    }
}
