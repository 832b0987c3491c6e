// The Redis ambassador's policy, TLS and passwords, against real servers and Sentinels.
import EventLoop
import Glibc
import Model
import Testing

@testable import Ambassador
@testable import PatternKit

@Suite(
    "Redis policy", .serialized,
    .enabled(if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed"))
struct RedisPolicyTests {
    /// Servers with the password `data` and Sentinels with the password `watch`, which end with this object.
    private final class Site {
        let test: TestLoop
        let directory = TestDirectory()
        let usesTLS: Bool
        private(set) var children: [ChildCommand] = []
        private var ambassador: RedisAmbassador?

        init(usesTLS: Bool) throws {
            test = try TestLoop()
            self.usesTLS = usesTLS
            try directory.makeCertificate()
        }

        func start(_ configuration: String, isSentinel: Bool = false) throws -> Endpoint {
            let listener = try Listener(loop: test.loop, bind: .loopback(port: 0))
            let address = try #require(listener.localAddress)
            listener.close()
            let name = "\(address.port).conf"
            directory.append(
                name, "bind 127.0.0.1\ndir \(directory.path)\nlogfile \(address.port).log\n\(configuration)\n")
            directory.append(
                name, usesTLS ? "port 0\ntls-port \(address.port)\ntls-replication yes\n" : "port \(address.port)\n")
            if usesTLS {
                directory.append(name, "tls-cert-file tls.crt\ntls-key-file tls.key\ntls-ca-cert-file tls.crt\n")
            }
            let data = "masterauth data\nsave \"\"\nrepl-diskless-sync-delay 0\ndbfilename \(address.port).rdb\n"
            directory.append(name, isSentinel ? "requirepass watch\n" : "requirepass data\n" + data)
            let words = ["redis-server", "\(directory.path)/\(name)"] + (isSentinel ? ["--sentinel"] : [])
            children.append(try ChildCommand(loop: test.loop, words: words, output: .null) { _ in })
            try waitForLog(of: Endpoint(address), isSentinel ? "+monitor" : "Ready to accept")
            return Endpoint(address)
        }

        func waitForLog(of server: Endpoint, _ text: String) throws {
            let log = { [directory] in directory.text("\(server.port).log") }
            try #require(test.run(within: .seconds(60)) { log().contains(text) }, "\(log())")
        }

        @discardableResult
        func proxy(_ servers: RedisAmbassadorOptions.Servers, _ change: (inout RedisAmbassadorOptions) throws -> Void)
            throws
            -> RedisAmbassador
        {
            ambassador?.stop()
            var options = RedisAmbassadorOptions(servers: servers)
            (options.listen, options.password, options.healthInterval) = (
                .loopback(port: 0), "data", .milliseconds(100)
            )
            (options.connectTimeout, options.masterWait) = (.seconds(10), .seconds(30))
            if usesTLS {
                options.tls = ClientTLSOptions(authorities: directory.path + "/tls.crt")
                options.tls?.certificate = directory.path + "/tls.crt"
                options.tls?.key = directory.path + "/tls.key"
            }
            try change(&options)
            let ambassador = RedisAmbassador(loop: test.loop, options: options, report: test.report)
            self.ambassador = ambassador
            try ambassador.start()
            return ambassador
        }

        /// A client that has authenticated.
        func client() throws -> TestClient {
            let client = TestClient(test.loop, try #require(ambassador?.localAddress), say: "AUTH data\r\n")
            try #require(test.run(within: .seconds(60)) { client.text == "+OK\r\n" }, "\(client.text) \(test.said)")
            return client
        }

        /// The lines of the replies to some commands.
        func ask(_ client: TestClient, _ commands: String...) -> [String] {
            let before = client.text.utf8.count
            client.say(commands.map { $0 + "\r\n" }.joined() + "PING end\r\n")
            let reply = { String(decoding: client.text.utf8.dropFirst(before), as: UTF8.self) }
            #expect(test.run(within: .seconds(60)) { reply().hasSuffix("$3\r\nend\r\n") }, "\(reply()) \(test.said)")
            return reply().split(separator: "\r\n").dropLast(2).map(String.init)
        }

        func hasSaid(_ text: String) -> Bool {
            test.run(within: .seconds(60)) { [test] in test.said.contains { $0.contains(text) } }
        }

        deinit {
            ambassador?.stop()
            for child in children {
                child.kill()
                child.forget()
            }
        }
    }

    private let denial = "-NOPERM coterie: the ambassador denies FLUSHALL"

    @Test(arguments: [false, true])
    func deniedCommandsNeverRun(usesTLS: Bool) throws {
        let site = try Site(usesTLS: usesTLS)
        try site.proxy(.fixed(master: try site.start(""), replicas: [])) {
            try $0.policy.deny("FlushAll,config set,mset,flushal")
        }
        #expect(site.hasSaid("FLUSHAL is denied, but Redis has no such command"))
        let client = try site.client()
        #expect(site.ask(client, "SET k 1", "flushall", "GET k") == ["+OK", denial, "$1", "1"])
        #expect(site.ask(client, "CONFIG SET maxmemory 1")[0].hasSuffix("denies CONFIG SET"))
        #expect(site.ask(client, "CONFIG GET maxmemory").last == "0")
        for script in [#"EVAL "redis.call('flushall')" 0"#, "FCALL f 0", "FUNCTION LIST"] {
            #expect(site.ask(client, script)[0].contains("--allow-scripts"))
        }
        let transaction = site.ask(client, "MULTI", "INCR k", "FLUSHALL", "EXEC")
        #expect(transaction.dropLast() == ["+OK", "+QUEUED", denial] && transaction[3].hasPrefix("-EXECABORT"))
        // A command too large to be held, whose value is a command.
        let large = String(
            decoding: RESP.command([Array("MSET"), Array("k"), Array(String(repeating: "DEL k\r\n", count: 50_000))]),
            as: UTF8.self)
        #expect(site.ask(client, large) == ["-NOPERM coterie: the ambassador denies MSET"])
        let tunnel = site.ask(client, "SUBSCRIBE c", "UNSUBSCRIBE", "FLUSHALL", large)
        #expect(
            tunnel.suffix(2).allSatisfy { $0.hasPrefix("-ERR") && $0.contains("the ambassador denies") }, "\(tunnel)")
        #expect(site.ask(client, "GET k") == ["$1", "1"])
    }

    @Test func aReloadKeepsClientsAndAnInvalidFileKeepsThePolicy() throws {
        let site = try Site(usesTLS: false)
        func write(_ text: String) {
            site.directory.append("new", text)
            site.directory.rename("new", "policy")
        }
        write("keys")
        try site.proxy(.fixed(master: try site.start(""), replicas: [])) {
            $0.policyFile = .init(path: site.directory.path + "/policy") {
                (text: [UInt8]) throws(CoterieError) -> RedisPolicy in
                var policy = RedisPolicy()
                policy.allowsScripts = true
                try policy.deny(String(decoding: text, as: UTF8.self))
                return policy
            }
        }
        let client = try site.client()
        #expect(site.ask(client, "FLUSHALL", "EVAL 'return 7' 0") == ["+OK", ":7"])
        write("flushall")
        #expect(site.hasSaid("reloaded"))
        write("@nonsense")
        #expect(site.hasSaid("the old policy stays"))
        #expect(site.ask(client, "FLUSHALL", "KEYS *") == [denial, "*0"])
    }

    @Test func aSentinelWithAPasswordLeadsThroughAFailoverOverTLS() throws {
        let site = try Site(usesTLS: true)
        let master = try site.start("")
        let replica = try site.start("replicaof 127.0.0.1 \(master.port)")
        try site.waitForLog(of: replica, "Finished with success")
        let sentinel = try site.start(
            "sentinel monitor main 127.0.0.1 \(master.port) 1\nsentinel auth-pass main data\n"
                + "sentinel down-after-milliseconds main 2000\nsentinel failover-timeout main 5000", isSentinel: true)
        let servers = RedisAmbassadorOptions.Servers.sentinel([sentinel], masterName: "main")
        try site.proxy(servers) { $0.sentinelPassword = nil }
        #expect(site.hasSaid("it needs a password"))
        try site.proxy(servers) { $0.sentinelPassword = "wrong" }
        #expect(site.hasSaid("WRONGPASS"))
        let ambassador = try site.proxy(servers) {
            $0.sentinelPassword = "watch"
            try $0.policy.deny("flushall")
        }
        try #require(
            site.test.run(within: .seconds(60)) { ambassador.fitReplicas == [replica] && ambassador.knownCommands > 0 })
        let client = try site.client()
        #expect(site.ask(client, "SET k 1", "WAIT 1 0") == ["+OK", ":1"])
        #expect(site.ask(client, "GET k") == ["$1", "1"])
        site.children[0].kill()
        try #require(site.hasSaid("the master is \(replica) now"), "\(site.test.said)")
        #expect(site.ask(client, "INCR k", "FLUSHALL") == [":2", denial])
        // The read before the failover went to the replica.
        #expect(site.ask(client, "INFO commandstats").joined().contains("cmdstat_get:calls=1,"))
    }

    @Test func aWrongPasswordOrCertificateIsNamed() throws {
        let site = try Site(usesTLS: true)
        let servers = RedisAmbassadorOptions.Servers.fixed(master: try site.start(""), replicas: [])
        try site.proxy(servers) { $0.password = "wrong" }
        #expect(site.hasSaid("WRONGPASS"))
        try site.proxy(servers) { $0.tls?.serverName = "other.example.test" }
        #expect(site.hasSaid("hostname mismatch"))
    }
}
