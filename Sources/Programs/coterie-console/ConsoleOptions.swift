import Model

/// The options of `coterie-console`.
struct ConsoleOptions: Sendable {
    var listen = SocketAddress.loopback(port: 7631)
    var addresses: [SocketAddress] = []
    var keyFile: String?
    var users = Users.owner
    /// The certificate for HTTPS and its key, in PEM form.
    var certificateFile: String?
    var certificateKeyFile: String?
    /// The stream port of the node, to which the console connects with the credentials of its callers.
    var node: SocketAddress?
    /// Whether the console runs in a pod, and serves only the program that has started it.
    var servesPod: Bool = false
    var wantsHelp = false

    /// Who may read the state of the cluster.
    enum Users: String {
        /// The console's own user, and root.
        case owner
        /// Every user of this machine.
        case local
        /// Everybody who can reach the console's address, even from other hosts.
        case any
    }

    static let usage = """
        USAGE: coterie-console [--listen 127.0.0.1:7631] [--users owner|local|any] --address unix:PATH|HOST:PORT[,…] [--key FILE]
                               [--node HOST:PORT [--certificate FILE --certificate-key FILE]]
               coterie-console --pod --address unix:PATH

        Serves the HTTP API and the web console of a cluster. An agent starts it by itself: coterie agent --http 127.0.0.1:7631

        The console answers the user who runs it, and root; with --users local every user of this machine, and with --users any
        everybody who reaches its address, in clear text. With a certificate it serves HTTPS, and asks others for a credential, which
        it shows to the node. Every write needs such a credential as its bearer token.

        With --pod it serves the program that has started it in a pod, with the pod's permissions and without tokens. Its standard input
        is then a Unix socket, over which that program passes it each connection. It ends when that socket is closed.
        """

    init(arguments: [String]) throws(CoterieError) {
        var rest = arguments[...]
        func value(_ flag: String) throws(CoterieError) -> String {
            guard let value = rest.popFirst() else { throw CoterieError(.badInput, "\(flag) needs a value") }
            return value
        }
        while let flag = rest.popFirst() {
            switch flag {
            case "--listen":
                let text = try value(flag)
                guard let address = SocketAddress(text: text) else {
                    throw CoterieError(.badInput, "--listen \(text) is not an address", hint: "use HOST:PORT")
                }
                listen = address
            case "--address":
                for part in try value(flag).split(separator: ",") {
                    guard let address = SocketAddress(text: part) else {
                        throw CoterieError(
                            .badInput, "--address \(part) is not an address", hint: "use HOST:PORT or unix:PATH")
                    }
                    addresses.append(address)
                }
            case "--pod": servesPod = true
            case "--key": keyFile = try value(flag)
            case "--certificate": certificateFile = try value(flag)
            case "--certificate-key": certificateKeyFile = try value(flag)
            case "--node":
                let text = try value(flag)
                guard let address = SocketAddress(text: text) else {
                    throw CoterieError(.badInput, "--node \(text) is not an address", hint: "use HOST:PORT")
                }
                node = address
            case "--users":
                let users = try value(flag)
                guard let known = Users(rawValue: users) else {
                    throw CoterieError(.badInput, "--users \(users): unknown", hint: "owner, local or any")
                }
                self.users = known
            case "-h", "--help": wantsHelp = true
            default: throw CoterieError(.badInput, "unknown option \(flag)", hint: "see coterie-console --help")
            }
        }
        if wantsHelp { return }
        guard !addresses.isEmpty else {
            throw CoterieError(.badInput, "--address is missing", hint: "see coterie-console --help")
        }
        let parts = [certificateFile, certificateKeyFile, node?.description]
        guard parts.prefix(2).allSatisfy({ $0 == nil }) || parts.allSatisfy({ $0 != nil }) else {
            throw CoterieError(.badInput, "--certificate, --certificate-key and --node belong together")
        }
        guard listen.isLoopback || users == .any || certificateFile != nil else {
            throw CoterieError(
                .badInput, "\(listen) is not a loopback address",
                hint: "listen on 127.0.0.1 and use a tunnel, give a --certificate, or say --users any")
        }
    }
}
