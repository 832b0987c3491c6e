// The conversation between the agent of a node and the ambassador that serves the Services of the node's pods. The ambassador outlives
// the agent, as pods do, so that their connections stay open while the agent is restarted. Each message is a line of text; some bring
// descriptors.
import Model
import Wire

public enum AmbassadorMessage: Hashable, Sendable {
    // From the agent:

    /// All keys of the cluster, as `Keyring` writes them.
    case keys([UInt8])
    /// The network of a pod: a listening socket that gets the pod's connections to Services, and a socket that gives a new socket of the
    /// pod's network for each byte. `ports` are those of the node that lead to the pod, each with the pod's own. A netfilter socket follows if
    /// the pod has just installed the routes and rules of this release. A pod with an address has its DNS socket after the first two,
    /// and `hasEgress` is told only for such a pod.
    case pod(key: String, name: String, ports: [UInt16: UInt16], address: CIDR? = nil, hasEgress: Bool = true)
    case podGone(key: String)
    /// The pod will be asked to end. Its Services lead to others already: say when the connections that it has are through.
    case drain(key: String)
    /// The drain was for containers that have been replaced since, so the pod takes connections again.
    case reopen(key: String)
    /// A connection from the ambassador of another node, with the bytes that the agent has read of it.
    case connection([UInt8])
    /// The agent knows the present state of the cluster: follow its Services.
    case follow
    /// Another release takes over: give back the sockets (``pod(key:name:ports:address:hasEgress:)`` and ``port(_:)``), serve the connections that are open,
    /// and end.
    case retire

    // From the ambassador:

    /// The release, and the pods whose networks the ambassador has. The first message.
    case greeting(version: String, pods: [String])
    case drained(key: String)
    /// A socket that listens on a port of the node.
    case port(UInt16)
    case log(String)

    public var line: String {
        switch self {
        case .keys(let bytes): "keys " + Base64.encode(bytes)
        case .pod(let key, let name, let ports, let address, let hasEgress):
            (["pod", key, name] + ports.sorted { $0.key < $1.key }.map { "\($0.key):\($0.value)" })
                .joined(separator: " ") + (address.map { " \($0)" + (hasEgress ? "" : " no-egress") } ?? "")
        case .podGone(let key): "pod-gone \(key)"
        case .drain(let key): "drain \(key)"
        case .reopen(let key): "reopen \(key)"
        case .drained(let key): "drained \(key)"
        case .connection(let bytes): "connection " + Base64.encode(bytes)
        case .follow: "follow"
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
        case ("drained", 2): self = .drained(key: parts[1])
        case ("connection", 2):
            guard let bytes = Base64.decode(parts[1]) else { return nil }
            self = .connection(bytes)
        case ("follow", 1): self = .follow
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

/// A connection between the ambassadors of two nodes. It begins in clear with ``preamble``, by which the agent tells it from all others
/// and hands it on. TLS with the cluster's key follows, and in it a line `POD PORT`, or `POD PORT CLIENT` with the address of the client's pod.
/// Pods have addresses only from feature level 2 on, so older nodes never get the longer line. The answer is a line: empty when the connection to
/// the pod is open, else the reason why it is not.
public enum PodPassage {
    public static let preamble = Array("coterie-pods-1\n".utf8)
    /// Maximum length of the two lines.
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
