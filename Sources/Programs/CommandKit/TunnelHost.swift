// How the other hosts of a cluster with `up --through-ssh` log in to one host. Part of its entry in the ``HostList``.
import Glibc
import Model
import Wire

package struct TunnelHost: Equatable, Sendable {
    package struct Endpoint: Hashable, Sendable {
        package var host: String
        package var port: Int64

        package init(host: String, port: Int64) {
            self.host = host
            self.port = port
        }
    }

    /// Random, and known before the node has an id. Ends the host's line in `authorized_keys`.
    package var id: String = ""
    /// The private key that this line admits.
    package var key: String = ""
    package var user: String = ""
    /// Where its sshd may be reached. Empty if the host can only log in to others, for the reason in `obstacle`.
    package var endpoints: [Endpoint] = []
    package var obstacle: String = ""
    /// Lines for `known_hosts`, and the name that a host certificate must have.
    package var hostKeys: [String] = []
    package var alias: String = ""

    package init() {}

    /// Leaves out what ssh or the file system could take for more than a name. Nil without a valid id.
    package init?(_ document: JSONValue) {
        id = document.string("id")
        guard !id.isEmpty, id.utf8.count <= 32, id.utf8.allSatisfy({ isxdigit(Int32($0)) != 0 }) else { return nil }
        key = document.string("key")
        user = document.string("user")
        endpoints = document.list("endpoints").map { Endpoint(host: $0.string("host"), port: $0.int("port")) }.filter {
            SSHHost.isPlain($0.host[...], allowing: ":")
        }
        obstacle = document.string("obstacle")
        hostKeys = document.texts("hostKeys").filter { !$0.contains(where: \.isNewline) }
        alias = SSHHost.isPlain(document.string("alias")[...], allowing: ":") ? document.string("alias") : "host"
    }

    package var document: JSONValue {
        [
            "id": .string(id), "key": .string(key), "user": .string(user),
            "endpoints": .array(endpoints.map { ["host": .string($0.host), "port": .int($0.port)] }),
            "obstacle": .string(obstacle), "hostKeys": .strings(hostKeys), "alias": .string(alias),
        ]
    }

    /// Enough to find its line, without the key.
    package var withoutKey: TunnelHost {
        var bare: TunnelHost = TunnelHost()
        (bare.id, bare.alias) = (id, alias)
        return bare
    }
}
