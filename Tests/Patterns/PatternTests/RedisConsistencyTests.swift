// Which reads the Redis ambassador gives to replicas by default. `CLIENT PAUSE … WRITE` stops a replica from applying its master's
// writes, while it still answers reads.
import EventLoop
import Model
import Testing

@testable import Ambassador
@testable import PatternKit

private let needsRedis: ConditionTrait = .enabled(
    if: RedisAmbassadorTests.reasonToSkip == nil, "redis-server and the Python package redis are needed")

private let helpers = """
    def hold(port): connect(port).execute_command('CLIENT', 'PAUSE', '600000', 'WRITE')
    def resume(port): connect(port).execute_command('CLIENT', 'UNPAUSE')
    def until(condition):
        while not condition(): time.sleep(0.005)
    def served_by(port, key, value):
        before = calls(S[0], 'get'), calls(port, 'get')
        assert r.get(key) == value
        return (calls(S[0], 'get'), calls(port, 'get')) == (before[0], before[1] + 1)

    """

extension RedisAmbassadorTests {
    private func check(
        _ servers: Servers, _ ambassador: RedisAmbassador, _ script: String, while during: (() -> Void)? = nil
    ) throws {
        defer { ambassador.stop() }
        let result = try python(servers.test, ambassador, servers, helpers + script + "\nprint('fine')", while: during)
        #expect(result.code == 0 && result.text.contains("fine"), "\(result.text) \(servers.test.said)")
    }

    @Test(needsRedis) func everyConnectionReadsTheApplicationsWritesAndCurrentReplicasServeThem() throws {
        let servers = try Servers(try TestLoop(), replicas: 2)
        try check(
            servers, try ambassador(servers, readYourWrites: true),
            """
            replicate(); hold(S[1])
            other = connect()
            for i in range(100):
                r.set('k', i)
                assert other.get('k') == connect().get('k') == b'%d' % i
                p = r.pipeline(transaction=False)
                p.get('k'); p.set('k', 'next'); p.get('k')
                assert p.execute() == [b'%d' % i, True, b'next']
            until(lambda: served_by(S[2], 'k', b'next'))
            resume(S[1])
            until(lambda: served_by(S[1], 'k', b'next'))
            """)
    }

    @Test(needsRedis) func whatAMessageOrABlockingReadAnnouncesCanBeRead() throws {
        let servers = try Servers(try TestLoop(), replicas: 1)
        try check(
            servers, try ambassador(servers, readYourWrites: true),
            """
            elsewhere, s = connect(S[0]), r.pubsub()
            s.subscribe('c'); s.get_message(timeout=5)
            def announce_by_message(): elsewhere.publish('c', 'k'); assert s.get_message(timeout=5)
            def announce_by_stream(): elsewhere.xadd('s', {'a': 'k'}); assert r.xread({'s': 0}, block=5000)
            for n, announce in enumerate([announce_by_message, announce_by_stream]):
                until(lambda: served_by(S[1], 'absent', None))
                hold(S[1]); elsewhere.set('k', n); announce()
                assert r.get('k') == b'%d' % n
                resume(S[1])
            """)
    }

    /// The health check reaches the current replica, and all clients the other one.
    @Test(needsRedis) func eachConnectionToAServiceIsVerifiedByItself() throws {
        let servers = try Servers(try TestLoop(), replicas: 2)
        let service = try servers.freeAddress()
        let ambassador = try unsettledAmbassador(servers) {
            $0.servers = .fixed(master: Endpoint(servers.addresses[0]), replicas: [Endpoint(service)])
        }
        try check(
            servers, ambassador,
            """
            import socket
            replicate(); hold(S[2])
            def copy(a, b):
                while data := a.recv(65536): b.sendall(data)
            def serve(listener):
                while True:
                    a = listener.accept()[0]
                    b = socket.create_connection(('127.0.0.1', S[1] if b'cluster' in a.recv(99, socket.MSG_PEEK) else S[2]))
                    for pair in (a, b), (b, a): threading.Thread(target=copy, args=pair, daemon=True).start()
            threading.Thread(target=serve, args=[socket.create_server(('127.0.0.1', \(service.port)))], daemon=True).start()
            r.set('k', 'new')
            while calls(S[2], 'get') < 5: assert r.get('k') == b'new'
            resume(S[2])
            until(lambda: served_by(S[2], 'k', b'new'))
            """)
    }

    @Test(needsRedis, arguments: [true, false]) func aReplicaThatIsTooFarBehindGetsNoReads(readYourWrites: Bool) throws
    {
        let servers = try Servers(try TestLoop(), replicas: 1)
        let ambassador = try unsettledAmbassador(servers) {
            ($0.maxLag, $0.readYourWrites) = (.seconds(1), readYourWrites)
        }
        try check(
            servers, ambassador,
            """
            replicate()
            until(lambda: served_by(S[1], 'k', None))
            hold(S[1]); connect(S[0]).set('k', 'from elsewhere')
            until(lambda: r.get('k'))
            resume(S[1])
            until(lambda: served_by(S[1], 'k', b'from elsewhere'))
            """)
        #expect(readYourWrites || servers.test.said.contains { $0.contains("more than 1s behind") })
    }

    @Test(needsRedis, arguments: [true, false]) func whileTheMasterIsDownOnlySafeReadsContinue(isCurrent: Bool) throws {
        let servers = try Servers(try TestLoop(), replicas: 1)
        let ambassador = try ambassador(servers, readYourWrites: true, masterWait: .milliseconds(300))
        try check(
            servers, ambassador,
            """
            current = \(isCurrent ? "True" : "False")
            r.set('k', 'old')
            until(lambda: served_by(S[1], 'k', b'old'))
            if not current: hold(S[1])
            r.set('k', 'new')
            if current: until(lambda: served_by(S[1], 'k', b'new'))
            print('begin')
            until(lambda: connect(S[1]).info('replication')['master_link_status'] == 'down')
            for client in [r, connect(), r]:
                try: client.set('k', 'lost'); assert False
                except redis.ResponseError: pass
                try: assert client.get('k') == b'new' and current
                except redis.ResponseError as error: assert not current, error
            """
        ) { servers.children[0].kill() }
    }

    @Test(needsRedis, arguments: ["SIGKILL", "SIGSTOP"]) func newConnectionsReadWhileTheMasterIsDown(signal: String)
        throws
    {
        let servers = try Servers(try TestLoop(), replicas: 1)
        try check(
            servers, try ambassador(servers, readYourWrites: true, masterWait: .milliseconds(300)),
            """
            import os, signal, socket
            def dial(): return socket.create_connection(('127.0.0.1', A), timeout=20).makefile('rwb')
            def send(s, text): s.write(text + b'\\r\\n'); s.flush()
            def ask(s, text): send(s, text); return s.readline()
            master, frozen = \(servers.children[0].processID), '\(signal)' == 'SIGSTOP'
            old, writer, blocked = dial(), dial(), dial()
            assert ask(old, b'PING') == ask(writer, b'PING') == b'+PONG\\r\\n'
            send(blocked, b'BLPOP list 0')
            until(lambda: connect(S[0]).info()['blocked_clients'])
            connect(db=1).set('k', 'one'); r.set('k', 'zero')
            until(lambda: served_by(S[1], 'k', b'zero'))
            os.kill(master, signal.\(signal))
            if frozen: assert b'outcome of this command is unknown' in ask(writer, b'SET j 1')
            else: until(lambda: connect(S[1]).info()['master_link_status'] == 'down')
            refusal = ask(dial(), b'SET unsent 1')
            assert refusal.startswith(b'-ERR coterie') and b'unknown' not in refusal, refusal
            new = dial()
            send(new, b'HELLO 3\\r\\nCLIENT SETNAME n\\r\\nSELECT 1\\r\\nPING\\r\\nGET k\\r\\nQUIT')
            replies = new.read()
            assert replies[:1] == b'%' and replies.endswith(b'+OK\\r\\n+OK\\r\\n+PONG\\r\\n$3\\r\\none\\r\\n+OK\\r\\n'), replies
            # No replica may take a SELECT that follows a waiting write.
            lost = dial()
            send(lost, b'SET unsent 1\\r\\nSELECT 1')
            assert [line[:4] for line in lost] == [b'-ERR'] * 2
            assert ask(old, b'SELECT 1') == b'+OK\\r\\n'
            if frozen:
                os.kill(master, signal.SIGCONT)
                until(lambda: ask(dial(), b'RPUSH list x')[:1] == b':')
                assert blocked.readline() == b'*2\\r\\n' and ask(old, b'SET later 1') == b'+OK\\r\\n'
                assert connect(S[0], db=1).exists('later') and not connect(S[0]).exists('later', 'unsent')
            """)
    }

    @Test(needsRedis) func aMasterIsMissingIfItIsDownOrAReplicaButNotIfItWantsTheClientsPassword() throws {
        let servers = try Servers(try TestLoop(), replicas: 1)
        let (master, replica) = (Endpoint(servers.addresses[0]), Endpoint(servers.addresses[1]))
        func expect(_ wanted: String?, _ adjust: (inout RedisAmbassadorOptions) -> Void) throws {
            let ambassador = try unsettledAmbassador(servers, adjust)
            defer { ambassador.stop() }
            func fits(_ text: String?) -> Bool { wanted.map { text?.contains($0) == true } ?? (text == nil) }
            #expect(servers.test.run { fits(ambassador.activeNotices[.noMaster]) }, "\(ambassador.activeNotices)")
        }
        try expect(nil) { $0.servers = .discover(replica) }
        try expect("\(replica): it is a replica") { $0.servers = .fixed(master: replica, replicas: []) }
        try expect("Sentinel \(master): ") { $0.servers = .sentinel([master], masterName: "m") }
        try check(servers, try ambassador(servers), "connect(S[0]).config_set('requirepass', 'right')")
        try expect(nil) { _ in }
        try expect("WRONGPASS") { $0.password = "wrong" }
        servers.children[0].kill()
        try expect("refused") { _ in }
    }

    @Test(needsRedis) func aScriptMayKeepTheMasterSilent() throws {
        let servers = try Servers(try TestLoop(), replicas: 0)
        try check(
            servers, try ambassador(servers, masterWait: .milliseconds(100)),
            """
            now = "local function now() local t = redis.call('TIME') return t[1] + t[2] / 1e6 end "
            assert r.eval(now + 'local start = now() while now() < start + 1.6 do end return 7', 0) == 7
            """)
    }

    /// The client reads nothing before it has sent everything, and a write has to wait for the reads before it.
    @Test(needsRedis) func aLongPipelineOfReadsAndThenWritesDoesNotDeadlock() throws {
        let servers = try Servers(try TestLoop(), replicas: 1)
        try check(
            servers, try ambassador(servers, readYourWrites: true),
            """
            big = b'x' * 500000
            r.set('big', big)
            until(lambda: served_by(S[1], 'big', big))
            p = r.pipeline(transaction=False)
            for i in range(60): p.get('big')
            for i in range(60): p.set('big', b'y' * 500000)
            assert p.execute() == [big] * 60 + [True] * 60
            """)
    }

    @Test(needsRedis) func aUserWhoMayNotCheckReplicasReadsFromTheMasterAndIsNamed() throws {
        let servers = try Servers(try TestLoop(), replicas: 1)
        let ambassador = try ambassador(servers, readYourWrites: true)
        try check(
            servers, ambassador,
            """
            for port in S: connect(port).execute_command('ACL', 'SETUSER', 'app', 'on', '>pw', '~*', '+@all', '-info')
            replicate(); hold(S[1])
            r = connect(username='app', password='pw')
            r.set('k', 'new')
            while not calls(S[1], 'get'): assert r.get('k') == b'new'
            """)
        #expect(servers.test.said.contains { $0.contains("allow that user +info") })
    }

    @Test(needsRedis) func aClusterWorksWithOneMasterAndIsRefusedWithSeveral() throws {
        let servers = try Servers(try TestLoop(), replicas: 2, inCluster: true)
        try check(
            servers, try unsettledAmbassador(servers) { _ in },
            """
            def cluster(port, *words): return connect(port).execute_command('cluster', *words)
            ids = [cluster(port, 'myid') for port in S]
            cluster(S[0], 'addslotsrange', 0, 16383)
            for port in S[1:]: cluster(S[0], 'meet', '127.0.0.1', port, connect(port).config_get('cluster-port')['cluster-port'])
            until(lambda: all(b'cluster_state:ok' in cluster(port, 'info') for port in S))
            cluster(S[1], 'replicate', ids[0])
            r.set('k', 'v')
            until(lambda: served_by(S[1], 'k', b'v'))
            assert 'errorstat_MOVED' not in connect(S[1]).info('errorstats')
            for port in S[2], S[0]: cluster(port, 'setslot', 0, 'node', ids[2])
            def refused(command):
                try: command()
                except redis.ResponseError as error: return 'several masters are not supported' in str(error)
            until(lambda: refused(lambda: r.get('k')))
            assert refused(lambda: r.set('k', 'w')) and r.ping()
            """)
        #expect(servers.test.said.contains { $0.contains("one of 2 masters") })
    }
}

@Suite struct ReplicationClockTests {
    private func at(_ offset: Int64, _ id: String = "a") -> ReplicationPosition {
        ReplicationPosition(id: id, offset: offset)
    }

    @Test func onlyAnOffsetRequestedAfterTheLastWriteCounts() {
        var clock = ReplicationClock(maxLag: .seconds(10))
        #expect(clock.required == nil)
        clock.master(at: at(10), afterWrites: 0)
        clock.master(at: at(20), afterWrites: 0)
        #expect(clock.required == at(10), "the writes of others are not awaited")
        clock.noteWrite()
        clock.master(at: at(30), afterWrites: 0)
        #expect(clock.required == nil)
        clock.master(at: at(40), afterWrites: 1)
        #expect(clock.required == at(40))
        clock.master(at: at(5, "b"), afterWrites: 1)
        #expect(clock.required == at(5, "b") && !at(40).includes(at(5, "b")))
    }

    @Test func anOffsetIsOverdueWithinTheLimit() {
        var clock = ReplicationClock(maxLag: .seconds(10))
        clock.master(at: at(0), afterWrites: 0)
        for second in Int64(0)...30 {
            clock.sample(at(second), sent: .zero + .seconds(second))
            #expect(clock.required == at(max(0, second - 10)))
        }
    }
}
