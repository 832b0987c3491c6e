// The messages between the agent of a node and the ambassador that serves the Services of the node's pods. The
// ambassador outlives the agent, as pods do, so that their connections stay open while the agent is restarted. Each
// message is a line of text; some messages also carry file descriptors.
import Model
import Wire

public enum AmbassadorMessage: Hashable, Sendable {
    // The following messages go from the agent to the ambassador.

    /// All keys of the cluster, as `Keyring` writes them.
    case keys([UInt8])
    /// Hands the network of a pod to the ambassador. Up to four sockets accompany the message. The first listens for
    /// the pod's connections to Services. The second creates sockets: for each byte sent to it, it returns a new socket
    /// in the pod's network namespace. If the pod has an address, its DNS socket follows. A netfilter socket comes last
    /// if the pod has just installed the routes and rules of this release. `ports` maps ports of the node to the ports
    /// of the pod to which they are forwarded. `hasEgress` is transmitted only for a pod with an address.
    case pod(key: String, name: String, ports: [UInt16: UInt16], address: CIDR? = nil, hasEgress: Bool = true)
    case podGone(key: String)
    /// The pod is about to be stopped, and its Services already route to other pods. The ambassador answers with
    /// `drained` when the pod's open connections have finished.
    case drain(key: String)
    /// Ends a drain: the drained containers have been replaced, so the pod accepts connections again.
    case reopen(key: String)
    /// Closes the open connections to a port of a pod that no longer works.
    case disconnect(key: String, port: UInt16)
    /// A connection from the ambassador of another node, with the bytes that the agent has already read from it.
    case connection([UInt8])
    /// The agent has caught up with the cluster's state, so the ambassador should start watching the Services.
    case follow
    /// An ambassador of another release takes over. This one must give back the sockets
    /// (``pod(key:name:ports:address:hasEgress:)`` and ``port(_:)``), serve the connections that are open, and exit.
    case retire

    // The following messages go from the ambassador to the agent.

    /// The ambassador's first message: its release, and the pods whose networks it holds.
    case greeting(version: String, pods: [String])
    case drained(key: String)
    /// A socket that listens on a port of the node.
    case port(UInt16)
    case log(String)
    /// The connections to one port of a Service.
    case flow(service: String, FlowAccount)

    public var line: String {
        switch self {
        case .keys(let bytes): "keys " + Base64.encode(bytes)
        case .pod(let key, let name, let ports, let address, let hasEgress):
            (["pod", key, name] + ports.sorted { $0.key < $1.key }.map { "\($0.key):\($0.value)" })
                .joined(separator: " ") + (address.map { " \($0)" + (hasEgress ? "" : " no-egress") } ?? "")
        case .podGone(let key): "pod-gone \(key)"
        case .drain(let key): "drain \(key)"
        case .reopen(let key): "reopen \(key)"
        case .disconnect(let key, let port): "disconnect \(key) \(port)"
        case .drained(let key): "drained \(key)"
        case .connection(let bytes): "connection " + Base64.encode(bytes)
        case .follow: "follow"
        case .flow(let service, let account): "flow \(service) \(account.text)"
        case .retire: "retire"
        case .greeting(let version, let pods): (["greeting", version] + pods).joined(separator: " ")
        case .port(let port): "port \(port)"
        case .log(let text): "log " + text.split(separator: "\n").joined(separator: " ")
        }
    }

    /// Nil if the line is none of these messages.
    public init?(_ line: String) {
        let parts = line.split(separator: " ", omittingEmptySubsequences: false).map(String.init)
        switch (parts[0], parts.count) {
        case ("keys", 2):
            guard let bytes = Base64.decode(parts[1]) else { return nil }
            self = .keys(bytes)
        case ("pod", 3...):
            var ports: [UInt16: UInt16] = [:]
            var rest = parts[3...]
            let hasEgress = rest.last != "no-egress"
            if !hasEgress { rest.removeLast() }
            let address = rest.last.flatMap { CIDR(text: $0) }
            for pair in rest.dropLast(address == nil ? 0 : 1) {
                let numbers = pair.split(separator: ":").compactMap { UInt16($0) }
                guard numbers.count == 2 else { return nil }
                ports[numbers[0]] = numbers[1]
            }
            self = .pod(key: parts[1], name: parts[2], ports: ports, address: address, hasEgress: hasEgress)
        case ("pod-gone", 2): self = .podGone(key: parts[1])
        case ("drain", 2): self = .drain(key: parts[1])
        case ("reopen", 2): self = .reopen(key: parts[1])
        case ("disconnect", 3):
            guard let port = UInt16(parts[2]) else { return nil }
            self = .disconnect(key: parts[1], port: port)
        case ("drained", 2): self = .drained(key: parts[1])
        case ("connection", 2):
            guard let bytes = Base64.decode(parts[1]) else { return nil }
            self = .connection(bytes)
        case ("follow", 1): self = .follow
        case ("flow", 3...):
            guard let account = FlowAccount(text: parts[2...].joined(separator: " ")) else { return nil }
            self = .flow(service: parts[1], account)
        case ("retire", 1): self = .retire
        case ("greeting", 2...): self = .greeting(version: parts[1], pods: Array(parts[2...]))
        case ("port", 2):
            guard let port = UInt16(parts[1]) else { return nil }
            self = .port(port)
        case ("log", 2...): self = .log(parts[1...].joined(separator: " "))
        default: return nil
        }
    }
}

/// A connection between the ambassadors of two nodes. It begins unencrypted with ``preamble``, by which the agent
/// recognises the connection and passes it to its ambassador. TLS with the cluster's key follows, and in it a line `POD
/// PORT`, or `POD PORT CLIENT` with the address of the client's pod. The answer is a line: empty when the connection
/// to the pod is open, else the reason why it is not.
public enum PodTunnel {
    public static let preamble = Array("coterie-pods-1\n".utf8)
    /// Maximum length of the request line and of the answer line.
    public static let lineBytes = 1_024

    public static func request(pod: String, port: UInt16, client: CIDR? = nil) -> [UInt8] {
        Array("\(pod) \(port)\(client.map { " \($0)" } ?? "")\n".utf8)
    }

    public static func target(_ line: String) -> (pod: String, port: UInt16, client: CIDR?)? {
        let parts = line.split(separator: " ", omittingEmptySubsequences: false)
        let client = parts.count == 3 ? CIDR(text: parts[2]) : nil
        guard parts.count == 2 || client != nil, !parts[0].isEmpty, let port = UInt16(parts[1]), port > 0 else {
            return nil
        }
        return (String(parts[0]), port, client)
    }
}
