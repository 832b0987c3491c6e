// The options of `coterie sidecar logs`.
import PatternKit
import Client
import Model

/// The server that log records are sent to, and the protocol.
public struct LogTarget: Hashable, Sendable, CustomStringConvertible {
    public enum Kind: Hashable, Sendable {
        /// Syslog messages (RFC 5424), each after its length (RFC 6587).
        case syslog
        /// JSON lines.
        case lines
        /// JSON lines in POST requests to this path.
        case http(path: String)
    }

    public var kind: Kind
    public var endpoint: Endpoint

    public init(kind: Kind, endpoint: Endpoint) {
        self.kind = kind
        self.endpoint = endpoint
    }

    /// `syslog+tcp://H:P`, `tcp://H:P` or `http://H:P/PATH` (port 80 and `/` if left out).
    public init(text: String) throws(CoterieError) {
        let forms = "syslog+tcp://HOST:PORT, tcp://HOST:PORT or http://HOST:PORT/PATH"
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
        } else if text.hasPrefix("http://") {
            let rest = text.dropFirst(7)
            let slash = rest.firstIndex(of: "/") ?? rest.endIndex
            let authority = rest[..<slash]
            let path = slash == rest.endIndex ? "/" : String(rest[slash...])
            guard path.utf8.allSatisfy({ $0 > 32 && $0 < 127 }), path.utf8.count <= 2_048 else {
                throw CoterieError(.badInput, "the path must be printable ASCII without spaces")
            }
            let hasPort = authority.last != "]" && authority.contains(":")
            self.init(kind: .http(path: path), endpoint: try endpoint(hasPort ? String(authority) : "\(authority):80"))
        } else if text.hasPrefix("coterie:") {
            throw CoterieError(.badInput, "the cluster keeps no logs yet", hint: "use \(forms)")
        } else if text.hasPrefix("https://") {
            throw CoterieError(.badInput, "https is not supported yet", hint: "use \(forms)")
        } else {
            throw CoterieError(.badInput, "unknown kind of target", hint: "use \(forms)")
        }
    }

    public var description: String {
        switch kind {
        case .syslog: "syslog+tcp://\(endpoint)"
        case .lines: "tcp://\(endpoint)"
        case .http(let path): "http://\(endpoint)\(path)"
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
    /// `--spool`: directory for checkpoints. Nil keeps them in memory, and a restart sends everything again.
    public var spool: String?
    /// `--spool-limit`: how many unsent bytes of deleted log files are held for a target that is down. Beyond this, the
    /// oldest files are given up.
    public var spoolLimit: UInt64 = 256 << 20
    /// How long ``LogSidecar/stop(then:)`` may take to send what is left.
    public var grace: TimeSpan = .seconds(5)

    /// Takes directories and names from the environment.
    public init(targets: [LogTarget]) {
        self.targets = targets
        logsDirectory = environmentVariable("COTERIE_LOGS") ?? "/run/coterie/logs"
        ownContainer = environmentVariable("COTERIE_CONTAINER")
        pod = environmentVariable("COTERIE_POD") ?? environmentVariable("HOSTNAME") ?? "-"
    }
}
