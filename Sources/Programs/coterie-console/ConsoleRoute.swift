// Parses the URLs of the console: health, metrics, documents as JSON, logs, a stream of events, and the files of the web page.
import Wire

/// A parsed request, independent of any socket.
enum ConsoleRoute: Equatable {
    /// A file of the web page.
    case page(String)
    case health
    case ready
    case metrics
    /// The agent's document at this path.
    case document(String)
    /// The log of a pod, read through this path of the agent. One that is followed is a stream of events.
    case logs(String, isFollowed: Bool)
    /// The attempts at the shards of a gather, after this number.
    case attempts(gather: String, after: UInt64)
    /// The workers and their jobs, after this number.
    case reservations(after: UInt64)
    /// A stream of the events after this index.
    case events(after: UInt64)
    case refused(status: Int, message: String)

    /// Whether the answer tells nothing about the contents of the cluster. Service managers and load balancers check
    /// health under users of their own.
    var isForEveryone: Bool {
        switch self {
        case .health, .ready, .refused: true
        case .page, .metrics, .document, .logs, .events, .attempts, .reservations: false
        }
    }

    private static let documents: Set = ["status", "members", "leader", "version"]
    private static let collections: Set = ["queues", "gathers", "pods", "elections", "workloads", "services"]

    /// A server with a certificate need not look at the host: browsers do not take it for another name's.
    init(_ request: HTTPRequest, hasCertificate: Bool) {
        guard hasCertificate || ConsoleRoute.isOurs(host: request.header("host") ?? "") else {
            self = .refused(status: 403, message: "this console answers to an address or a name without a dot only")
            return
        }
        guard ["GET", "HEAD"].contains(request.method) else {
            self = .refused(status: 405, message: "this console is read-only: GET is allowed")
            return
        }
        // The path segments go to the agent unchanged, in percent-encoding.
        let parts = request.path.split(separator: "/").map(String.init)
        let after = request.parameter("after").flatMap { UInt64($0) } ?? 0
        switch (parts.first, parts.count) {
        case (nil, _): self = .page("index.html")
        case ("page", 2): self = .page(parts[1])
        case ("healthz", 1): self = .health
        case ("readyz", 1): self = .ready
        case ("metrics", 1): self = .metrics
        case ("v1", 2) where parts[1] == "events":
            let last = request.parameter("after") ?? request.header("last-event-id")
            self = .events(after: last.flatMap { UInt64($0) } ?? 0)
        case ("v1", 2) where parts[1] == "reservations": self = .reservations(after: after)
        case ("v1", 4) where parts[1] == "gathers" && parts[3] == "attempts":
            self = .attempts(gather: parts[2], after: after)
        case ("v1", 2) where ConsoleRoute.documents.union(ConsoleRoute.collections).contains(parts[1]):
            self = .document(parts[1])
        case ("v1", 3) where ConsoleRoute.collections.contains(parts[1]):
            self = .document(parts[1] + "/" + parts[2])
        case ("v1", 4...6) where parts[1] == "queues" && ["jobs", "settings"].contains(parts[3]):
            self = .document(parts.dropFirst().joined(separator: "/"))
        case ("v1", 4) where parts[1] == "pods" && parts[3] == "logs":
            let tail = request.parameter("tail").flatMap { Int($0) } ?? 500
            let container = request.parameter("container").map { "&container=" + $0 } ?? ""
            let isFollowed = request.parameter("follow") == "1"
            self = .logs(
                "logs/\(parts[2])?tail=\(tail)\(container)\(isFollowed ? "&follow=1" : "")", isFollowed: isFollowed)
        default: self = .refused(status: 404, message: "no such path")
        }
    }

    /// Protects against DNS rebinding: a foreign web page can make a browser send requests here under a name of the
    /// page's own domain, and then read the answers. Such a name contains a dot. IP addresses, `localhost` and short
    /// names of a local network cannot be forged in this way.
    static func isOurs(host authority: String) -> Bool {
        if authority.hasPrefix("[") { return true }
        let name = authority.prefix { $0 != ":" }
        let isAddress = name.utf8.allSatisfy { ($0 >= 48 && $0 <= 57) || $0 == 46 }
        return !name.isEmpty && (isAddress || !name.contains("."))
    }
}
