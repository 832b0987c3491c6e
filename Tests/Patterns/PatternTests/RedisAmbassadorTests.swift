import EventLoop
import Glibc
import Model
import Testing

@testable import PatternKit
@testable import Ambassador

/// Debian's own Python, which is the one that python3-redis is installed for.
private let systemPython = "/usr/bin/python3"

/// Tests with real Redis servers and a stock client. Where these are not installed, the tests are skipped and say why.
@Suite("Redis ambassador", .serialized)
struct RedisAmbassadorTests {
    static let reasonToSkip: String? = {
        guard
            ["/usr/bin/redis-server", "/usr/local/bin/redis-server"].contains(where: { (path: String) in
                access(path, X_OK) == 0
            })
        else {
            return "redis-server is not installed"
        }
        guard let loop = try? EventLoop() else { return "no event loop" }
        var code: Int32?
        guard
            let child = try? ChildCommand(
                loop: loop, words: [systemPython, "-c", "import redis"], output: .null,
                onExit: {
                    code = $0; loop.stop()
                })
        else { return "\(systemPython) is not installed" }
        loop.run()
        _ = child
        return code == 0 ? nil : "python3-redis is not installed"
    }()

    /// A master and its replicas, which end with this object.
    final class Servers {
        let test: TestLoop
        let directory = TestDirectory()
        var addresses: [SocketAddress] = []
        var children: [ChildCommand] = []

        init(_ test: TestLoop, replicas: Int, inCluster: Bool = false) throws {
            self.test = test
            for i in 0...replicas {
                let address = try freeAddress()
                addresses.append(address)
                var words = [
                    "redis-server", "--bind", "127.0.0.1", "--port", "\(address.port)", "--save", "", "--appendonly",
                    "no", "--dir",
                    directory.path, "--dbfilename", "dump\(i).rdb", "--repl-diskless-sync-delay", "0",
                    "--repl-diskless-load", "swapdb",
                    "--loglevel", "warning",
                ]
                if inCluster {
                    words += ["--cluster-enabled", "yes", "--cluster-config-file", "nodes\(i).conf"]
                    words += ["--cluster-port", "\(try freeAddress().port)"]
                } else if i > 0 {
                    words += ["--replicaof", "127.0.0.1", "\(addresses[0].port)"]
                }
                // Wait for the master: a replica that does not find it tries again only after a second.
                children.append(try ChildCommand(loop: test.loop, words: words, output: .null) { _ in })
                var isUp = false
                var control: RedisControl?
                let answered = test.run {
                    if control == nil {
                        let new = RedisControl(loop: test.loop, to: Endpoint(address), tls: nil, timeout: .seconds(1))
                        new.onClose = { _ in control = nil }
                        new.ask(["PING"]) { if case .success = $0 { isUp = true } }
                        control = new
                    }
                    return isUp
                }
                #expect(answered)
                control?.close()
            }
        }

        func freeAddress() throws -> SocketAddress {
            let listener = try Listener(loop: test.loop, bind: .loopback(port: 0))
            defer { listener.close() }
            return try #require(listener.localAddress)
        }

        deinit {
            for child in children {
                child.kill()
                child.forget()
            }
        }
    }

    /// An ambassador that may not have asked its servers yet.
    func unsettledAmbassador(_ servers: Servers, _ adjust: (inout RedisAmbassadorOptions) -> Void) throws
        -> RedisAmbassador
    {
        let endpoints = servers.addresses.map { Endpoint($0) }
        var options = RedisAmbassadorOptions(
            servers: .fixed(master: endpoints[0], replicas: Array(endpoints.dropFirst())))
        options.listen = .loopback(port: 0)
        options.healthInterval = .milliseconds(100)
        options.seed = 1
        adjust(&options)
        let ambassador = RedisAmbassador(loop: servers.test.loop, options: options, report: servers.test.report)
        try ambassador.start()
        return ambassador
    }

    func ambassador(_ servers: Servers, readYourWrites: Bool = false, masterWait: TimeSpan = .seconds(3)) throws
        -> RedisAmbassador
    {
        let ambassador = try unsettledAmbassador(servers) {
            ($0.readYourWrites, $0.masterWait) = (readYourWrites, masterWait)
        }
        #expect(
            servers.test.run {
                ambassador.fitReplicas.count == servers.addresses.count - 1 && ambassador.knownCommands > 0
            },
            "\(servers.test.said)")
        return ambassador
    }

    /// Runs a Python script with the addresses of the ambassador and the servers in `A` and `S`. Returns its exit code
    /// and output.
    func python(
        _ test: TestLoop, _ ambassador: RedisAmbassador, _ servers: Servers, _ script: String,
        while during: (() -> Void)? = nil
    )
        throws -> (code: Int32, text: String)
    {
        let port = try #require(ambassador.localAddress).port
        let ports = servers.addresses.map { "\($0.port)" }.joined(separator: ",")
        let head = """
            import redis, sys, time, threading
            A, S = \(port), [\(ports)]
            def connect(port=A, **k): return redis.Redis(host='127.0.0.1', port=port, socket_timeout=5, **k)
            def calls(port, name):
                return connect(port).info('commandstats').get('cmdstat_' + name, {}).get('calls', 0)
            def replicate():
                # WAIT speaks of the writes of its own connection: so this one comes after all that are meant.
                master = connect(S[0])
                master.incr('replicated')
                assert master.wait(len(S) - 1, 5000) == len(S) - 1
            r = connect()
            """
        var code: Int32?
        var text = ""
        let child = try ChildCommand(
            loop: test.loop, words: [systemPython, "-u", "-c", head + "\n" + script + "\n"], output: .pipe
        ) { code = $0 }
        child.output?.onBytes = { text += String(decoding: $0, as: UTF8.self) }
        child.output?.resumeReading()
        var begun = false
        let ended = test.run(within: .seconds(60)) {
            if let during, !begun, text.contains("begin") {
                begun = true
                during()
            }
            return code != nil
        }
        #expect(ended)
        test.run(for: .milliseconds(20))
        return (code ?? -1, text)
    }

    @Test(
        .enabled(if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed"))
    func theStockClientFindsOneRedis() throws {
        let test = try TestLoop()
        let servers = try Servers(test, replicas: 2)
        let ambassador = try ambassador(servers, readYourWrites: true)
        defer { ambassador.stop() }
        let result = try python(
            test, ambassador, servers,
            """
            # Strings, numbers, binary, nothing.
            assert r.set('k', b'v\\r\\n\\x00') and r.get('k') == b'v\\r\\n\\x00'
            assert r.get('missing') is None
            assert [r.incr('n') for _ in range(50)] == list(range(1, 51)) and r.get('n') == b'50'
            big = bytes(range(256)) * 8192
            assert r.set('big', big) and r.get('big') == big and r.getrange('big', 1, 3) == big[1:4]
            # Pipelines keep their order over reads and writes.
            p = r.pipeline(transaction=False)
            for i in range(500):
                p.set('p%d' % i, i); p.get('p%d' % i); p.get('n')
            out = p.execute()
            assert out[1::3] == [str(i).encode() for i in range(500)] and set(out[2::3]) == {b'50'}, out[:9]
            # Transactions, watched keys.
            p = r.pipeline()
            p.incr('n'); p.get('n'); p.get('k')
            assert p.execute() == [51, b'51', b'v\\r\\n\\x00']
            with r.pipeline() as p:
                p.watch('n'); n = int(p.get('n'))
                connect().incr('n')
                p.multi(); p.set('n', n + 1)
                try: p.execute(); assert False, 'a watched key had changed'
                except redis.WatchError: pass
            # Blocking commands wait, and do not stop others.
            got = []
            t = threading.Thread(target=lambda: got.append(connect().blpop('list', 5))); t.start()
            while not r.client_list() or not [c for c in r.client_list() if c['cmd'] == 'blpop']: time.sleep(0.01)
            r.rpush('list', 'x'); t.join()
            assert got == [(b'list', b'x')] or got == [[b'list', b'x']], got
            assert r.blpop('list', 0.05) is None
            # Publish and subscribe.
            s = r.pubsub(); s.subscribe('c')
            assert s.get_message(timeout=5)['type'] == 'subscribe'
            r.publish('c', 'hello')
            assert s.get_message(timeout=5)['data'] == b'hello'
            s.close()
            # Another database is the connection's own.
            d = connect(db=3); d.set('k', 'three')
            assert d.get('k') == b'three' and r.get('k') == b'v\\r\\n\\x00'
            assert sorted(r.scan_iter('p1*', count=7)) == sorted(k for k in r.keys('p1*'))
            try: r.execute_command('NOSUCH'); assert False
            except redis.ResponseError: pass
            print('fine')
            """)
        #expect(result.code == 0 && result.text.contains("fine"), "\(result.text) \(test.said)")
    }

    @Test(
        .enabled(if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed"))
    func writesGoToTheMasterAndReadsToAllReplicas() throws {
        let test = try TestLoop()
        let servers = try Servers(test, replicas: 2)
        let ambassador = try ambassador(servers)
        defer { ambassador.stop() }
        let result = try python(
            test, ambassador, servers,
            """
            for i in range(100): r.set('k', i)
            replicate()
            for i in range(100): assert r.get('k') == b'99'
            # Replicas count what the master sends them as calls too; only the ambassador's clients read.
            sets, gets = [calls(p, 'set') for p in S], [calls(p, 'get') for p in S]
            assert sets == [100, 100, 100], sets
            assert gets[0] == 0 and sum(gets) == 100 and gets[1] >= 20 and gets[2] >= 20, gets
            for p in S[1:]: assert 'errorstat_READONLY' not in connect(p).info('errorstats')
            print('fine')
            """)
        #expect(result.code == 0 && result.text.contains("fine"), "\(result.text) \(test.said)")
    }

    @Test(
        .enabled(if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed"),
        arguments: [false, true])
    func aReplicaThatIsKilledCostsNoRead(readYourWrites: Bool) throws {
        let test = try TestLoop()
        let servers = try Servers(test, replicas: 2)
        let ambassador = try ambassador(servers, readYourWrites: readYourWrites)
        defer { ambassador.stop() }
        let result = try python(
            test, ambassador, servers,
            """
            r = connect(retry=None)
            r.set('k', 'v'); replicate()
            print('begin')
            end, n = time.time() + 1.5, 0
            while time.time() < end:
                assert r.get('k') == b'v'; n += 1
                p = r.pipeline(transaction=False)
                for i in range(20): p.get('k')
                assert p.execute() == [b'v'] * 20
            print('fine', n)
            """
        ) { servers.children[1].kill() }
        #expect(result.code == 0 && result.text.contains("fine"), "\(result.text) \(test.said)")
        #expect(ambassador.fitReplicas == [Endpoint(servers.addresses[2])])
    }

    /// A replica that has lost its master answers reads with MASTERDOWN, and the master cannot be asked either.
    @Test(
        .enabled(if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed"))
    func aReadThatOnlyALostMasterCouldAnswerEndsWithAnError() throws {
        let test = try TestLoop()
        let servers = try Servers(test, replicas: 1)
        let ambassador = try ambassador(servers, masterWait: .milliseconds(300))
        defer { ambassador.stop() }
        let result = try python(
            test, ambassador, servers,
            """
            r = connect(retry=None)
            r.set('k', 'v'); replicate()
            connect(S[1]).config_set('replica-serve-stale-data', 'no')
            print('begin')
            end, errors = time.time() + 1, 0
            while time.time() < end or not errors:
                p = r.pipeline(transaction=False)
                p.set('k', 'v'); p.get('k')
                # The connection ends where the answer to a write was lost with the master.
                try: errors += isinstance(p.execute(raise_on_error=False)[1], redis.ResponseError)
                except redis.ConnectionError: pass
            print('fine', errors)
            """
        ) { servers.children[0].kill() }
        #expect(result.code == 0 && result.text.contains("fine"), "\(result.text) \(test.said)")
    }

    /// The master dies during a write, which ends the client's connection. The client still reads an earlier reply when a
    /// replica answers a later request.
    @Test(
        .enabled(if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed"))
    func aReplyAfterTheEndOfAConnectionIsIgnored() throws {
        let test = try TestLoop()
        let servers = try Servers(test, replicas: 1)
        let ambassador = try ambassador(servers)
        defer { ambassador.stop() }
        let result = try python(
            test, ambassador, servers,
            """
            import socket
            r.set('big', 'x' * 700000); replicate()
            def plain():
                s = socket.socket()
                s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                s.connect(('127.0.0.1', A))
                return s
            def command(*words): return b'*%d\\r\\n' % len(words) + b''.join(b'$%d\\r\\n%s\\r\\n' % (len(w), w) for w in words)
            read, write = command(b'GET', b'big'), command(b'EVAL', b'while true do end', b'0')
            # The kernel takes a part of the replies. Some of these clients leave the ambassador with the rest.
            slow = [plain() for _ in range(9)]
            for n, s in enumerate(slow): s.sendall(read * n)
            while calls(S[1], 'get') < 10: pass
            connect(S[1]).execute_command('CLIENT', 'PAUSE', '600', 'ALL')
            for s in slow: s.sendall(write + read)
            try:
                while True: redis.Redis(port=S[0], socket_timeout=0.1).ping()
            except redis.TimeoutError: print('begin')
            connect(S[1]).ping()
            # The ambassador answers this request itself, after it has read the replies of the replica.
            other = plain(); other.sendall(command(b'QUIT')); assert other.recv(9) == b'+OK\\r\\n'
            sizes = []
            for s in slow:
                sizes.append(0)
                while chunk := s.recv(65536): sizes[-1] += len(chunk)
            print('fine' if sizes == [n * 700011 for n in range(9)] else sizes)
            """
        ) { servers.children[0].kill() }
        #expect(result.code == 0 && result.text.contains("fine"), "\(result.text) \(test.said)")
    }
}

@Suite struct RedisRouterTests {
    private func arguments(_ words: String...) -> RedisArguments {
        let bytes = words.flatMap { Array($0.utf8) }
        var at = 0
        let ranges = words.map { word in
            defer { at += word.utf8.count }
            return at..<at + word.utf8.count
        }
        return RedisArguments(bytes: bytes, ranges: ranges, isWhole: true, count: words.count)
    }

    @Test func execWithoutMultiLeavesWatchedKeysWatched() {
        var router = RedisRouter()
        let table = RedisCommandTable()
        _ = router.route(arguments("WATCH", "k"), table: table)
        #expect(router.isPinned)
        #expect(router.route(arguments("EXEC"), table: table) == .master(mayWrite: false))
        #expect(router.isPinned)
        _ = router.route(arguments("MULTI"), table: table)
        #expect(router.route(arguments("EXEC"), table: table) == .exec)
        #expect(!router.isPinned)
    }
}
