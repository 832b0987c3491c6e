// The supplied containers beside servers and writers that stall, move or belong to somebody else.
import Foundation
import TestSupport
import Testing
import Wire

private let prelude = """
    import atexit, json, os, socket, subprocess, sys, threading, time
    def spawn(*words, **options):
        child = subprocess.Popen([str(word) for word in words], stdout=subprocess.DEVNULL, **options)
        atexit.register(lambda: (child.kill(), child.wait()))
        return child
    # The pause only spaces the polls. The condition decides when the test goes on.
    def until(condition):
        while not condition(): time.sleep(0.005)
    def listen(): return socket.create_server(('127.0.0.1', 0))
    def port(listener): return listener.getsockname()[1]

    """

private let sidecarPrelude = """
    os.mkdir('logs'); server = listen(); log = open('app.log', 'a', buffering=1)
    def sidecar(*options):
        return spawn('coterie', 'sidecar', 'logs', '--to', f'tcp://127.0.0.1:{port(server)}', '--file', 'app.log', *options,
                     env={**os.environ, 'COTERIE_LOGS': 'logs'})
    def messages(connection): return (json.loads(line)['message'] for line in connection.makefile())

    """

/// `CLIENT PAUSE … WRITE` stops a replica from applying its master's writes, while it still answers reads.
private let redisPrelude = """
    import redis
    def connect(port): return redis.Redis(host='127.0.0.1', port=port, socket_timeout=30)
    def listening(start):
        with listen() as free: number = port(free)
        start(number)
        until(lambda: socket.socket().connect_ex(('127.0.0.1', number)) == 0)
        return number
    def server():
        return listening(lambda port: spawn('redis-server', '--port', port, '--bind', '127.0.0.1', '--save', '',
                                            '--dbfilename', f'{port}.rdb', '--repl-diskless-sync-delay', 0))
    def follow(replica, master):
        connect(replica).replicaof('127.0.0.1', master)
        until(lambda: connect(replica).info('replication')['master_link_status'] == 'up')
    def ambassador(master, *replicas):
        servers = [f'--master=127.0.0.1:{master}'] + [f'--replica=127.0.0.1:{replica}' for replica in replicas]
        return listening(lambda port: spawn('coterie', 'ambassador', 'redis', '--listen', f'127.0.0.1:{port}', *servers))
    # Like a Service, it leads each new connection to the present target.
    def service(target):
        listener = listen()
        def copy(a, b):
            try:
                while data := a.recv(65536): b.sendall(data)
                b.shutdown(socket.SHUT_WR)
            except OSError: pass
        def serve():
            while True:
                a = listener.accept()[0]; b = socket.create_connection(('127.0.0.1', target()))
                for pair in (a, b), (b, a): threading.Thread(target=copy, args=pair, daemon=True).start()
        threading.Thread(target=serve, daemon=True).start()
        return port(listener)
    def hold(port): connect(port).execute_command('CLIENT', 'PAUSE', '600000', 'WRITE')
    def gets(port): return connect(port).info('commandstats').get('cmdstat_get', {}).get('calls', 0)

    """

extension Integration {
    @Suite struct PatternFaults {
        private static let needsRedis: ConditionTrait = .enabled(
            if: Programs.python(with: "redis") != nil && Programs.find("redis-server") != nil,
            "redis-server and the Python package redis are needed")

        private func python(_ script: String, with module: String? = nil) async throws {
            try await withBench { bench in
                let program = try #require(Programs.python(with: module))
                let outcome = try await bench.run(program: program, ["-c", prelude + script], within: 120)
                #expect(outcome.code == 0, "\(outcome.stderr)")
            }
        }

        /// The lines lie unread in the server's kernel. There are two rounds, because a line is repeated twice.
        @Test func linesThatAStalledServerHasNotReadAreSentAgain() async throws {
            try await python(
                sidecarPrelude + """
                    child = sidecar('--spool', 'spool')
                    connection = server.accept()[0]
                    for round in range(2):
                        log.write(''.join(f'line {round} {i}\\n' for i in range(20)))
                        until(lambda: f'line {round} 19'.encode() in connection.recv(1 << 20, socket.MSG_PEEK))
                        connection.close()
                        connection = server.accept()[0]
                    child.terminate()
                    with connection: got = set(messages(connection))
                    missing = {f'line {round} {i}' for round in range(2) for i in range(20)} - got
                    assert not missing and child.wait() == 0, missing
                    """)
        }

        @Test func linesThatBeginNoRecordAreNotJoined() async throws {
            try await python(
                sidecarPrelude + """
                    log.write('GET /a\\nGET /b\\n2026 failed\\n  at main\\n2026 done\\n')
                    sidecar('--multiline', '^2026')
                    got = messages(server.accept()[0])
                    for expected in 'GET /a', 'GET /b', '2026 failed\\n  at main':
                        assert (message := next(got)) == expected, message
                    """)
        }

        @Test(needsRedis) func theAmbassadorFollowsTheMastersAddressToAnotherServer() async throws {
            try await python(
                redisPrelude + """
                    old, new, replica = server(), server(), server()
                    follow(new, old); follow(replica, old)
                    target = old
                    front = ambassador(service(lambda: target), replica)
                    client = connect(front); client.set('k', 'old')
                    until(lambda: client.get('k') and gets(replica))
                    connect(new).replicaof('NO', 'ONE'); target = new
                    follow(old, new); follow(replica, new); hold(old); hold(replica)
                    fresh = connect(front)
                    for i in range(50):
                        fresh.set('k', i)
                        assert (value := fresh.get('k')) == b'%d' % i, value
                    for held in old, replica: connect(held).execute_command('CLIENT', 'UNPAUSE')
                    try: client.set('k', 'new')
                    except (redis.ReadOnlyError, redis.ConnectionError): client.set('k', 'new')
                    before = gets(replica)
                    while gets(replica) == before: assert client.get('k') == b'new'
                    """, with: "redis")
        }

        @Test(needsRedis) func readsReturnToTheReplicasAddressWhenTwoServersSwapRoles() async throws {
            try await python(
                redisPrelude + """
                    master, replica = server(), server()
                    follow(replica, master)
                    client = connect(ambassador(service(lambda: master), service(lambda: replica)))
                    client.set('k', 'v')
                    until(lambda: client.get('k') and gets(replica))
                    connect(replica).replicaof('NO', 'ONE'); follow(master, replica)
                    master, replica = replica, master
                    # Until the client's connection has moved, the old master gets its reads for that reason.
                    def writes():
                        try: return client.set('k', 'v')
                        except (redis.ReadOnlyError, redis.ConnectionError): return False
                    until(writes)
                    before = gets(replica)
                    until(lambda: client.get('k') == b'v' and gets(replica) > before)
                    """, with: "redis")
        }

        @Test(needsRedis) func aConnectionNeverReadsBackwardsAndStillUsesAllReplicas() async throws {
            try await python(
                redisPrelude + """
                    master, quick, slow = server(), server(), server()
                    follow(quick, master); follow(slow, master)
                    client, writer = connect(ambassador(master, quick, slow)), connect(master)
                    until(lambda: client.get('n') is None and gets(quick) and gets(slow))
                    hold(slow); seen = [0]
                    for i in range(300):
                        writer.incr('n')
                        pipeline = client.pipeline(transaction=False)
                        for _ in range(1 + i % 3): pipeline.get('n')
                        seen += [int(value or 0) for value in pipeline.execute()]
                        if i % 50 == 25:
                            # The master answers SCAN.
                            writer.set(f'new{i}', 1)
                            assert client.get(next(client.scan_iter(f'new{i}', count=1000))) == b'1'
                    assert seen == sorted(seen), seen
                    connect(slow).execute_command('CLIENT', 'UNPAUSE')
                    for replica in slow, quick, slow:
                        before = gets(replica)
                        while gets(replica) < before + 20: assert client.get('n') == b'300'
                    """, with: "redis")
        }

        @Test func aWorkerServesItsQueuesInStrictOrder() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["queue", "put", "bulk", "--lines"], input: "b1\nb2\n")
                try await cluster.ok(["queue", "put", "urgent", "--lines"], input: "u1\n")
                let job = "job=$(cat); echo $job >> order; [ $job != b1 ] || echo u2 | coterie queue put urgent --lines"
                try await cluster.ok([
                    "work", "urgent,bulk", "--strict-order", "--until-empty", "--workdir", ".", "--", job,
                ])
                #expect(try String(contentsOfFile: cluster.directory + "/order", encoding: .utf8) == "u1\nb1\nu2\nb2\n")
            }
        }
    }

    @Suite(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
    struct PatternProblems {
        private func problem(_ kind: String, _ cluster: TestCluster) async throws -> JSONValue? {
            let status = try await cluster.coterie(["status", "--json"]).json()
            return status["problems"]?["items"]?.arrayValue?.first { $0["kind"]?.stringValue == kind }
        }

        @Test func linesThatAStoppingPodCouldNotShipAreStoredAndListed() async throws {
            try await withCluster(1) { cluster in
                let manifest = """
                    apiVersion: apps/v1
                    kind: Deployment
                    metadata: {name: web}
                    spec:
                      selector: {matchLabels: {app: web}}
                      template:
                        metadata: {labels: {app: web}}
                        spec:
                          volumes: [{name: files, emptyDir: {}}]
                          initContainers:
                            - name: logs
                              image: localhost/host
                              restartPolicy: Always
                              command: [coterie, sidecar, logs, --to, "tcp://127.0.0.1:1", --file, /mnt/a.log, --grace, 1s]
                              volumeMounts: [{name: files, mountPath: /mnt}]
                          containers:
                            - name: app
                              image: localhost/host
                              command: [sh, -c, "echo filed > /mnt/a.log; echo printed; exec sleep 600"]
                              volumeMounts: [{name: files, mountPath: /mnt}]
                    """
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest, within: 120)
                try await eventually("both containers have begun", within: 60) {
                    let sidecar = try await cluster.ok(["logs", "web-0", "-c", "logs"])
                    let application = try await cluster.ok(["logs", "web-0", "-c", "app"])
                    return (sidecar.stdout + sidecar.stderr).contains("is down") && application.lines == ["printed"]
                }
                try await cluster.ok(["scale", "deployment/web", "--replicas", "0"])
                try await eventually("the pod is gone", within: 60) {
                    try await cluster.coterie(["get", "pod", "web-0"]).code != 0
                }
                let command = try await problem("unsentLogs", cluster)?["command"]
                #expect(command == "coterie logs --stored deployment/web")
                try await eventually("each line is stored once") {
                    let lines = try await cluster.ok(["logs", "--stored", "deployment/web"]).lines
                    return ["printed", "filed"].allSatisfy { word in lines.count { $0.hasSuffix(word) } == 1 }
                }
            }
        }

        /// The test writes the reports, so they belong to another user than the adapter's.
        @Test func theAdapterWaitsForAnotherUserAndSaysWhatItCannotDo() async throws {
            try await withCluster(1) { cluster in
                for name in ["new", "old"] {
                    try FileManager.default.createDirectory(
                        atPath: cluster.directory + "/" + name, withIntermediateDirectories: false)
                    chmod(cluster.directory + "/" + name, 0o777)
                }
                func output(_ name: String) -> String? {
                    try? String(contentsOfFile: cluster.directory + "/old/" + name, encoding: .utf8)
                }
                _ = try cluster.file("new/early", "total\n1\n")
                let manifest = """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: p}
                    spec:
                      volumes:
                        - {name: new, hostPath: {path: \(cluster.directory)/new}}
                        - {name: old, hostPath: {path: \(cluster.directory)/old}}
                      containers:
                        - name: adapter
                          image: localhost/host
                          command: [coterie, adapter, --report, --watch, /new, --out, /old, --from, csv, --to, csv, --field, total, --field, day, --settle, 50ms]
                          volumeMounts: [{name: new, mountPath: /new}, {name: old, mountPath: /old}]
                    """
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest, within: 120)
                try await eventually("the first report is converted", within: 60) {
                    output("early") == "total,day\n1,\n"
                }

                let writer = try #require(FileHandle(forWritingAtPath: try cluster.file("new/half", "")))
                try writer.write(contentsOf: Data("day,total\nmon,12".utf8))
                for name in ["later", "latest"] {
                    _ = try cluster.file("new/" + name, "day,total\ntue,7\n")
                    try await eventually("a later report is converted", within: 60) { output(name) != nil }
                }
                #expect(output("half") == nil)
                try writer.write(contentsOf: Data("50\n".utf8))
                try writer.close()
                try await eventually("the whole report is converted", within: 60) {
                    output("half") == "total,day\n1250,mon\n"
                }

                let missing = try await eventually("the field is missed") {
                    try await problem("cannotConvert", cluster)
                }
                #expect(missing["lastError"]?.stringValue?.hasPrefix("/new/early: no record has the field day") == true)
                // The adapter sees nothing of the writes to the target of a link.
                try FileManager.default.removeItem(atPath: cluster.directory + "/new/early")
                _ = try cluster.file("old/.target", "day,total\nwed,1\n")
                symlink("/old/.target", cluster.directory + "/new/linked")
                try await eventually("only the doubt is left", within: 60) {
                    let message = try await cluster.json(["get", "pod", "p"])["status"]?["message"]?.stringValue
                    return message?.contains("cannot verify: /new/linked may still have been open") == true
                }
                #expect(try await problem("cannotConvert", cluster) == nil)
            }
        }

        @Test func requestsAvoidABrokenReplicaUntilItRecovers() async throws {
            try await withCluster(2) { cluster in
                let manifest = """
                    apiVersion: coterie.internal/v1alpha1
                    kind: ScatterGather
                    metadata: {name: s}
                    spec:
                      service: {roots: 1, replicas: 2}
                      index: 1
                      parallel: 1
                      deadline: 30s
                      leaf: |
                        while read -r request; do
                          if [ -e /tmp/broken ]; then echo >> /tmp/broken; exit 3; fi
                          echo "$HOSTNAME"
                        done
                    """
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest, within: 120)
                func ask() async throws -> Outcome { try await cluster.coterie(["scatter", "--to", "s"], input: "a") }
                try await eventually("the other replica answers", within: 60) { try await ask().lines == ["s-leaf-1"] }
                try await cluster.ok(["exec", "s-leaf-0", "--", "touch", "/tmp/broken"])
                var failures = 0
                try await eventually("the broken replica has had two requests", within: 60) {
                    if try await ask().code != 0 { failures += 1 }
                    return try await cluster.ok(["exec", "s-leaf-0", "--", "cat", "/tmp/broken"]).stdout.count >= 2
                }
                #expect(failures == 1)
                try await cluster.ok(["exec", "s-leaf-0", "--", "rm", "/tmp/broken"])
                try await eventually("it is used again", within: 60) { try await ask().lines == ["s-leaf-0"] }
            }
        }
    }
}
