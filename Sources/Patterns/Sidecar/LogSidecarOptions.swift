// The options of `coterie sidecar logs`.
import CentralLogs
import PatternKit
import Client
import Model
import Wire

/// The server that log records are sent to, and the protocol.
public struct LogTarget: Hashable, Sendable, CustomStringConvertible {
    public enum Kind: Hashable, Sendable {
        /// Syslog messages (RFC 5424), each after its length (RFC 6587).
        case syslog
        /// JSON lines.
        case lines
        /// JSON lines in POST requests to this path.
        case http(path: String)
        /// OTLP/HTTP, in POST requests to this path.
        case otlp(path: String)
        /// The cluster's log store, through the pod's socket. The endpoint is not used.
        case cluster
    }

    public var kind: Kind
    public var endpoint: Endpoint
    public private(set) var usesTLS = false
    /// The `Authorization` header for a user and password in the URL. Messages never show it.
    private(set) var authorization: String?

    public var isOTLP: Bool { if case .otlp = kind { true } else { false } }
    var isHTTP: Bool { kind != .syslog && kind != .lines && kind != .cluster }

    public init(kind: Kind, endpoint: Endpoint) {
        self.kind = kind
        self.endpoint = endpoint
    }

    /// `coterie:`, `syslog+tcp://H:P`, `tcp://H:P`, or `[otlp+]http[s]://[USER:PASSWORD@]H[:P][/PATH]`.
    public init(text: String) throws(CoterieError) {
        let forms =
            "coterie:, syslog+tcp://HOST:PORT, tcp://HOST:PORT, http[s]://HOST:PORT/PATH or otlp+http[s]://HOST:PORT"
        func endpoint(_ text: some StringProtocol) throws(CoterieError) -> Endpoint {
            guard let endpoint = Endpoint(text: text) else {
                throw CoterieError(.badInput, "\(text) is not a HOST:PORT", hint: "use \(forms)")
            }
            return endpoint
        }
        if text.hasPrefix("syslog+tcp://") {
            self.init(kind: .syslog, endpoint: try endpoint(text.dropFirst(13)))
        } else if text.hasPrefix("tcp://") {
            self.init(kind: .lines, endpoint: try endpoint(text.dropFirst(6)))
        } else if let scheme = ["http://", "https://", "otlp+http://", "otlp+https://"].first(where: {
            text.hasPrefix($0)
        }) {
            let (isOTLP, usesTLS) = (scheme.hasPrefix("otlp"), scheme.hasSuffix("s://"))
            let rest = text.dropFirst(scheme.count)
            let slash = rest.firstIndex(of: "/") ?? rest.endIndex
            let at = rest[..<slash].lastIndex(of: "@")
            let authority = rest[(at.map { rest.index(after: $0) } ?? rest.startIndex)..<slash]
            let path = rest[slash...].count > 1 ? String(rest[slash...]) : isOTLP ? "/v1/logs" : "/"
            guard path.utf8.allSatisfy({ $0 > 32 && $0 < 127 }), path.utf8.count <= 2_048 else {
                throw CoterieError(.badInput, "the path must be printable ASCII without spaces")
            }
            let hasPort = authority.last != "]" && authority.contains(":")
            let port = usesTLS ? 443 : isOTLP ? 4_318 : 80
            self.init(
                kind: isOTLP ? .otlp(path: path) : .http(path: path),
                endpoint: try endpoint(hasPort ? String(authority) : "\(authority):\(port)"))
            self.usesTLS = usesTLS
            authorization = at.map { "Basic " + Base64.encode(percentDecodedBytes(Array(rest[..<$0].utf8))) }
        } else if text == "coterie:" {
            self.init(kind: .cluster, endpoint: Endpoint(.loopback(port: 0)))
        } else {
            throw CoterieError(.badInput, "unknown kind of target", hint: "use \(forms)")
        }
    }

    public var description: String {
        let http = usesTLS ? "https" : "http"
        return switch kind {
        case .cluster: "coterie:"
        case .syslog: "syslog+tcp://\(endpoint)"
        case .lines: "tcp://\(endpoint)"
        case .http(let path): "\(http)://\(endpoint)\(path)"
        case .otlp(let path): "otlp+\(http)://\(endpoint)\(path)"
        }
    }
}

/// A header for the requests to HTTP targets.
public struct LogHeader: Hashable, Sendable {
    var name: String
    var value: String
}

extension LogHeader {
    /// Parses `Name: value`. Errors do not quote the text, which may be a secret.
    public init(text: String) throws(CoterieError) {
        let parts = Array(text.utf8).split(separator: 0x3A, maxSplits: 1, omittingEmptySubsequences: false)
        var value = parts.count == 2 ? parts[1].drop { $0 <= 32 } : []
        while let last = value.last, last <= 32 { value.removeLast() }
        guard !value.isEmpty, !parts[0].isEmpty, parts[0].allSatisfy({ $0 > 32 && $0 < 127 }),
            value.allSatisfy({ $0 >= 32 && $0 != 127 })
        else {
            throw CoterieError(
                .badInput, "not a header", hint: "write NAME: VALUE, such as Authorization: Bearer TOKEN")
        }
        self.init(name: String(decoding: parts[0], as: UTF8.self), value: String(decoding: value, as: UTF8.self))
        guard !["host", "content-length", "transfer-encoding", "connection"].contains(name.lowercased()) else {
            throw CoterieError(.badInput, "the sidecar sets the header \(name) itself")
        }
    }
}

public struct LogSidecarOptions: Sendable {
    /// Directory of `CONTAINER.log` files in the CRI format: `$COTERIE_LOGS`.
    public var logsDirectory: String
    /// Name of the sidecar's own container, whose log is not sent: `$COTERIE_CONTAINER`.
    public var ownContainer: String?
    /// The pod's name in every record: `$COTERIE_POD`, else `$HOSTNAME`.
    public var pod: String
    /// `--container`: sends only the logs of these containers. If empty, sends all but the sidecar's own.
    public var containers: [String] = []
    /// `--file`: globs of plain text files.
    public var files: [String] = []
    /// `--to`: at least one, at most eight.
    public var targets: [LogTarget]
    /// `--spool`: directory for checkpoints. Without it, only a sidecar in a pod of a node keeps them.
    public var spool: String?
    /// `--spool-limit`: how many unsent bytes of deleted log files are held for a target that is down. Beyond this, the
    /// oldest files are given up.
    public var spoolLimit: UInt64 = 256 << 20
    /// The headers of `--header`. `headerFile` is `--header-file`, which has one header on each line.
    public var headers: [LogHeader] = []
    public var headerFile: String?
    public var tls = ClientTLSOptions()
    /// `--attribute`: resource attributes for OTLP.
    public var attributes: [String: String] = [:]
    /// `--multiline`: a regular expression for the first line of each record. Nil makes each line a record.
    public var multiline: String?
    /// ``LogSidecar/stop(_:)`` gives up when no lines have reached a target for this long.
    public var grace: TimeSpan = .seconds(5)

    /// Takes directories and names from the environment.
    public init(targets: [LogTarget]) {
        self.targets = targets
        logsDirectory = environmentVariable("COTERIE_LOGS") ?? "/run/coterie/logs"
        ownContainer = environmentVariable("COTERIE_CONTAINER")
        pod = environmentVariable("COTERIE_POD") ?? environmentVariable("HOSTNAME") ?? "-"
        // On Kubernetes there is no node to ask for the workload, so `coterie expand` sets `COTERIE_WORKLOAD` in the
        // manifest.
        attributes.merge(OTLP.attributes(workloads: environmentVariable("COTERIE_WORKLOAD").map { [$0] } ?? [])) { $1 }
        attributes["k8s.node.name"] = environmentVariable("COTERIE_NODE")
    }

    func recordBeginning() throws(CoterieError) -> Regex<AnyRegexOutput>? {
        guard let multiline else { return nil }
        do {
            return try Regex(multiline)
        } catch {
            throw CoterieError(.badInput, "--multiline \(multiline): not a regular expression: \(error)")
        }
    }

    /// Throws if an option would have no effect, or would show credentials to a second server.
    public func check() throws(CoterieError) {
        let servers = Set(targets.filter(\.isHTTP).map(\.endpoint))
        guard servers.count == 1 || (headers.isEmpty && headerFile == nil) else {
            throw CoterieError(
                .badInput, "--header and --header-file need exactly one HTTP server among the targets",
                hint: "run one sidecar for each server that needs headers")
        }
        guard try recordBeginning() == nil || targets.contains(where: { $0.kind != .cluster }) else {
            throw CoterieError(.badInput, "--multiline has no effect on coterie:, which stores lines")
        }
        guard tls == ClientTLSOptions() || targets.contains(where: \.usesTLS) else {
            throw CoterieError(.badInput, "the --tls options need an https:// or otlp+https:// target")
        }
    }
}
