// The options of `coterie ambassador redis`.
import PatternKit
import Client
import Model

public struct RedisAmbassadorOptions: Sendable {
    public static let replicaLimit = 64
    public static let sentinelLimit = 16

    /// How the ambassador finds the master and the replicas.
    public enum Servers: Hashable, Sendable {
        /// `--master` and `--replica`.
        case fixed(master: Endpoint, replicas: [Endpoint])
        /// `--discover`: the address of any one server. The other servers are found through this server's
        /// `INFO replication` reply.
        case discover(Endpoint)
        /// `--sentinel` and `--master-name`.
        case sentinel([Endpoint], masterName: String)
    }

    /// Where reads go: `--reads`.
    public enum Reads: String, Sendable, CaseIterable {
        case replicas, master
    }

    /// `--config`: a file that replaces ``policy`` whenever it changes.
    public struct PolicyFile: Sendable {
        var path: String
        var parse: @Sendable ([UInt8]) throws(CoterieError) -> RedisPolicy

        public init(path: String, parse: @escaping @Sendable ([UInt8]) throws(CoterieError) -> RedisPolicy) {
            self.path = path
            self.parse = parse
        }
    }

    public var listen: SocketAddress = .loopback(port: 6379)
    public var servers: Servers
    public var policy = RedisPolicy()
    public var policyFile: PolicyFile?
    /// `--tls`: for all connections to servers and Sentinels.
    public var tls: ClientTLSOptions?
    /// A replica serves a read only if it has all earlier writes of this pod. `--no-read-your-writes` turns this off.
    public var readYourWrites: Bool = true
    /// `--max-lag`: a replica that is further behind the master gets no reads.
    public var maxLag: TimeSpan = .seconds(10)
    /// User and password for the ambassador's own connections (health checks, command table): `$COTERIE_REDIS_USERNAME`
    /// and `$COTERIE_REDIS_PASSWORD`. If they are not set, the ambassador uses the credentials of the client that
    /// authenticated last.
    public var username: String?
    public var password: String?
    /// `$COTERIE_REDIS_SENTINEL_USERNAME` and `$COTERIE_REDIS_SENTINEL_PASSWORD`.
    public var sentinelUsername: String?
    public var sentinelPassword: String?
    public var connectTimeout: TimeSpan = .seconds(1)
    /// How long a command waits for a master that cannot be reached, before the client gets an error. Writes
    /// wait as long for the switch to a promoted replica.
    public var masterWait: TimeSpan = .seconds(3)
    public var healthInterval: TimeSpan = .seconds(1)
    /// Limit of connected clients. A further client gets an error, and its connection is closed.
    public var maxClients = 10_000
    /// Seed for the choice of replicas; 0 stands for a random one.
    public var seed: UInt64 = 0
    public var inherited: InheritedListeners = .current

    public init(servers: Servers) {
        self.servers = servers
        username = environmentVariable("COTERIE_REDIS_USERNAME")
        password = environmentVariable("COTERIE_REDIS_PASSWORD")
        sentinelUsername = environmentVariable("COTERIE_REDIS_SENTINEL_USERNAME")
        sentinelPassword = environmentVariable("COTERIE_REDIS_SENTINEL_PASSWORD")
    }
}
