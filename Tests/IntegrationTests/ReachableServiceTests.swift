// Services: pods reach other pods by a name, on whichever node those run, and others reach them by a port of any node.
import Foundation
import TestSupport
import Testing
import Wire

private let hasRedirect = ["/usr/sbin/nft", "/sbin/nft"].contains { (path: String) in access(path, X_OK) == 0 }

extension Integration {
    @Suite(
        .enabled(
            if: Programs.canRunPods && hasRedirect && Programs.python() == "/usr/bin/python3",
            "Services need root, a kernel that gives name spaces, nft, and the system's own python3"))
    struct Services {
        /// Answers each request with the name of its pod. Binds the port of the Service too, which must not be taken by anybody.
        private static let server = """
            import http.server, os, threading
            class Answer(http.server.BaseHTTPRequestHandler):
                def do_GET(self):
                    self.send_response(200); self.end_headers(); self.wfile.write(os.environ["COTERIE_POD"].encode())
                def log_message(self, *_): pass
            own = http.server.ThreadingHTTPServer(("0.0.0.0", 80), Answer)
            threading.Thread(target=own.serve_forever).start()
            http.server.ThreadingHTTPServer(("127.0.0.1", 8080), Answer).serve_forever()
            """

        /// Asks the Service again and again, each time on a new connection, and prints who answers.
        private static let client = """
            import time, urllib.request
            while True:
                try: print(urllib.request.urlopen("http://web.default.svc.cluster.local/", timeout=15).read().decode(), flush=True)
                except Exception as error: print("failed:", error, flush=True)
                time.sleep(0.02)
            """

        private static let manifest = """
            apiVersion: v1
            kind: Service
            metadata: {name: web}
            spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http}]}
            ---
            apiVersion: v1
            kind: ConfigMap
            metadata: {name: programs}
            data:
              server.py: |
            \(indented(server))
              client.py: |
            \(indented(client))
            ---
            apiVersion: apps/v1
            kind: Deployment
            metadata: {name: web}
            spec:
              replicas: 3
              selector: {matchLabels: {app: web}}
              template:
                metadata: {labels: {app: web}}
                spec:
                  terminationGracePeriodSeconds: 2
                  containers:
                    - name: server
                      image: localhost/host
                      command: [/usr/bin/python3, /programs/server.py]
                      ports: [{name: http, containerPort: 8080}]
                      readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
                      volumeMounts: [{name: programs, mountPath: /programs}]
                  volumes: [{name: programs, configMap: {name: programs}}]
            ---
            apiVersion: v1
            kind: Pod
            metadata: {name: client}
            spec:
              terminationGracePeriodSeconds: 1
              containers:
                - name: client
                  image: localhost/host
                  command: [/usr/bin/python3, /programs/client.py]
                  volumeMounts: [{name: programs, mountPath: /programs}]
              volumes: [{name: programs, configMap: {name: programs}}]
            """

        private static func indented(_ text: String) -> String {
            text.split(separator: "\n").map { "    " + $0 }.joined(separator: "\n")
        }

        @Test func podsReachAServiceByItsNameWhileItsPodsAreReplaced() async throws {
            try await withCluster(3) { cluster in
                try await cluster.ok(["apply", "-f", try cluster.file("web.yaml", Self.manifest), "--wait"])
                let names = Set(["web-0", "web-1", "web-2"])
                try await eventually("all pods answer", within: 30) {
                    Set(try await cluster.ok(["logs", "client"]).lines).isSuperset(of: names)
                }
                let service = try await cluster.json(["get", "service", "web"])
                #expect(service["spec"]?["clusterIP"] == "127.64.0.1")
                let port = try #require(service["spec"]?["ports"]?.arrayValue?.first?["nodePort"]?.intValue)
                let curl = try #require(Programs.find("curl"))
                let url = "http://127.0.0.1:\(port)/"
                let answer = try await cluster.run(program: curl, ["-sS", "-m", "15", url])
                #expect(names.contains(answer.stdout), "\(answer)")

                let forward = try cluster.launch(["--json", "port-forward", "service/web", "0:80"])
                let address: String = try await eventually("the port is open") {
                    try JSONValue(parsing: forward.output)["address"]?.stringValue
                }
                #expect(try await cluster.run(program: curl, ["-sS", "-m", "15", address]).stdout == "web-0")
                forward.signal(SIGTERM)

                // A new template replaces the pods one after another, and a pod is killed.
                try await cluster.ok(["rollout", "restart", "deployment/web"])
                try await cluster.ok(["rollout", "status", "deployment/web"])
                try await cluster.ok(["delete", "pod", "web-1"])
                try await eventually("the pod is back", within: 30) {
                    try await cluster.ok(["describe", "service", "web"]).stdout.contains("web-0, web-1, web-2")
                }
                // The client starts before the first server is ready, and is refused until then.
                let lines = try await cluster.ok(["logs", "client"]).lines.drop { $0.contains("Connection refused") }
                #expect(lines.filter { $0.hasPrefix("failed") } == [])

                try await cluster.ok(["delete", "service", "web"])
                try await eventually("the name is gone") {
                    try await cluster.ok(["logs", "client", "--tail", "1"]).stdout.hasPrefix("failed")
                }
            }
        }

        @Test func aPodOfAnotherNamespaceHasAPortOfItsNodeAndHooks() async throws {
            let port = try PortHolder.freePort()
            let manifest = """
                apiVersion: v1
                kind: Service
                metadata: {name: web, namespace: shop}
                spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
                ---
                apiVersion: v1
                kind: ConfigMap
                metadata: {name: programs, namespace: shop}
                data:
                  server.py: |
                \(Self.indented(Self.server))
                ---
                apiVersion: v1
                kind: Pod
                metadata: {name: web, namespace: shop, labels: {app: web}}
                spec:
                  hostAliases: [{ip: 10.1.2.3, hostnames: [printer]}]
                  volumes: [{name: programs, configMap: {name: programs}}, {name: notes, hostPath: {path: NOTES}}]
                  containers:
                    - name: server
                      image: localhost/host
                      command: [/usr/bin/python3, /programs/server.py]
                      ports: [{containerPort: 8080, hostPort: \(port)}]
                      volumeMounts: [{name: programs, mountPath: /programs}, {name: notes, mountPath: /notes}]
                      lifecycle:
                        postStart: {exec: {command: [sh, -c, "getent hosts web printer >/notes/started"]}}
                        preStop: {exec: {command: [sh, -c, "echo bye >/notes/ended"]}}
                """
            try await withCluster(1) { cluster in
                let notes = cluster.directory + "/notes"
                try FileManager.default.createDirectory(atPath: notes, withIntermediateDirectories: true)
                chmod(notes, 0o777)
                chmod(cluster.directory, 0o755)
                let text = manifest.replacingOccurrences(of: "NOTES", with: notes)
                try await cluster.ok(["apply", "-f", try cluster.file("shop.yaml", text), "--wait"])
                let curl = try #require(Programs.find("curl"))
                // The node's ambassador starts with its first Service, which can take longer than the pod.
                let answer = try await cluster.run(
                    program: curl,
                    ["-sS", "-m", "15", "--retry", "4", "--retry-connrefused", "http://127.0.0.1:\(port)/"])
                #expect(answer.stdout == "web.shop", "\(answer)")
                let hosts = try String(contentsOfFile: notes + "/started", encoding: .utf8)
                #expect(hosts.contains("127.64.0.1") && hosts.contains("10.1.2.3"), "\(hosts)")
                try await cluster.ok(["delete", "pod", "web.shop"])
                try await eventually("the pod has said good-bye") {
                    FileManager.default.fileExists(atPath: notes + "/ended")
                }
            }
        }

        @Test func aHeadlessServiceListsItsPodsAndGivesEachAName() async throws {
            // A pod reaches itself at its own address, without the proxy.
            let server = Self.server.replacingOccurrences(of: "127.0.0.1", with: "0.0.0.0")
            let manifest = """
                {apiVersion: v1, kind: Service, metadata: {name: peers}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 8080}]}}
                ---
                apiVersion: apps/v1
                kind: StatefulSet
                metadata: {name: db}
                spec:
                  replicas: 2
                  serviceName: peers
                  selector: {matchLabels: {app: db}}
                  template:
                    metadata: {labels: {app: db}}
                    spec:
                      terminationGracePeriodSeconds: 1
                      containers:
                        - name: server
                          image: localhost/host
                          command: [/usr/bin/python3, -c, \(String(decoding: JSONValue.string(server).utf8, as: UTF8.self))]
                          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
                """
            try await withCluster(2) { cluster in
                try await cluster.ok(["apply", "-f", try cluster.file("db.yaml", manifest), "--wait"])
                func run(_ script: String) async throws -> String {
                    try await cluster.coterie(["exec", "db-0", "--", "sh", "-c", script]).stdout
                }
                let askAll =
                    "for a in $(getent ahostsv4 peers | cut -d' ' -f1 | uniq); do curl -s $a:8080; echo; done | sort"
                try await eventually("the name stands for both pods") { try await run(askAll) == "db-0\ndb-1\n" }
                #expect(
                    try await run("curl -s db-1.peers:8080 db-0.peers.default.svc.cluster.local:8080") == "db-1db-0")
                #expect(try await run("hostname --fqdn") == "db-0.peers.default.svc.cluster.local\n")
                // The server listens on port 80 too, but no manifest names that port.
                #expect(try await run("curl -s db-1.peers:80 || echo closed") == "closed\n")
                try await cluster.ok(["scale", "statefulset/db", "--replicas", "1"])
                try await eventually("the name stands for one pod") { try await run(askAll) == "db-0\n" }
            }
        }

        /// The program is busy for 4 s, which is longer than the second that connections with an answer get.
        @Test func aBusyPodAnswersTheConnectionsThatWaitForItBeforeItEnds() async throws {
            let port = try PortHolder.freePort()
            let program = """
                import select, socket, time; own = socket.create_server(('', 80)); select.select([own], [], []); print('busy', flush=True); \
                time.sleep(4); own.accept()[0].send(b'served'); time.sleep(1000)
                """
            let manifest = """
                {apiVersion: v1, kind: Service, metadata: {name: busy}, spec: {type: NodePort, selector: {app: busy}, ports: [{port: 80, nodePort: \(port)}]}}
                ---
                apiVersion: v1
                kind: Pod
                metadata: {name: busy, labels: {app: busy}}
                spec: {containers: [{name: app, image: localhost/host, command: [/usr/bin/python3, -c, "\(program)"]}]}
                """
            try await withCluster(1) { cluster in
                try await cluster.ok(["apply", "-f", "-", "--wait"], input: manifest)
                let client = try cluster.start(
                    program: "/bin/bash",
                    ["-c", "until exec 3</dev/tcp/127.0.0.1/\(port); do sleep 0.05; done; cat <&3"])
                try await eventually("the connection waits in the pod") {
                    try await cluster.ok(["logs", "busy"]).stdout == "busy\n"
                }
                try await cluster.ok(["delete", "pod", "busy"])
                #expect(try await cluster.finish(client).stdout == "served")
            }
        }

        @Test func aNodeWithoutItsAgentLeadsNobodyToAPodThatIsEnding() async throws {
            // This server goes on answering after its SIGTERM, so that every connection that still reaches it is seen.
            let server =
                "import signal; signal.signal(signal.SIGTERM, lambda *_: print('ending', flush=True))\n" + Self.server
            func pod(_ name: String, on node: String, _ app: String, _ program: String) -> String {
                """
                ---
                apiVersion: v1
                kind: Pod
                metadata: {name: \(name), labels: {app: \(app)}}
                spec:
                  nodeName: \(node)
                  containers: [{name: app, image: localhost/host, command: [/usr/bin/python3, -c, \(String(decoding: JSONValue.string(program).utf8, as: UTF8.self))]}]

                """
            }
            let manifest =
                "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}\n"
                + pod("ends", on: "n0", "web", server) + pod("stays", on: "n0", "web", Self.server)
                + pod("client", on: "n1", "client", Self.client)
            try await withCluster(2, extra: ["--pods-on-exit", "keep"]) { cluster in
                try await cluster.ok(["apply", "-f", "-", "--wait"], input: manifest)
                let pods = cluster.nodes[1].data + "/pods/"
                let client = try #require(
                    try FileManager.default.contentsOfDirectory(atPath: pods).first { $0.hasPrefix("client") })
                func answers() throws -> [Substring] {
                    try String(contentsOfFile: pods + client + "/run/logs/app.log", encoding: .utf8).split(
                        separator: "\n"
                    )
                    .compactMap { $0.split(separator: " ").last }
                }
                try await eventually("both pods answer") { try Set(answers()).isSuperset(of: ["ends", "stays"]) }
                try await cluster.kill9(cluster.nodes[1])
                try await cluster.ok(["delete", "pod", "ends"])
                try await eventually("the pod has its SIGTERM") {
                    try await cluster.ok(["logs", "ends"]).stdout == "ending\n"
                }
                // The client may not have printed its last answer yet.
                let before = try answers().count + 1
                try await eventually("more answers come") { try answers().count > before + 30 }
                #expect(try Set(answers()[before..<before + 30]) == ["stays"])
                _ = try await cluster.coterie(["exec", "ends", "--", "pkill", "-9", "python3"])
                try await cluster.restart(cluster.nodes[1])
            }
        }

        /// Repeats each line that it gets.
        private static let echo = """
            import socketserver
            class Echo(socketserver.StreamRequestHandler):
                def handle(self):
                    for line in self.rfile: self.wfile.write(line)
            socketserver.ThreadingTCPServer(("127.0.0.1", 7000), Echo).serve_forever()
            """

        /// Keeps eight connections open, and opens a new one each time.
        private static let talker = """
            import socket, time
            def connect(): return socket.create_connection(("echo", 7000), timeout=10)
            def ask(connection, text):
                connection.sendall(text)
                return connection.recv(100) == text
            old = [connect() for _ in range(8)]
            number = 0
            while True:
                number += 1
                text = b"%d\\n" % number
                try:
                    for connection in old: assert ask(connection, text), "an old connection ended"
                    with connect() as new: assert ask(new, text), "a new connection ended"
                    print(number, flush=True)
                except Exception as error: print("failed:", repr(error), flush=True)
                time.sleep(0.02)
            """

        @Test func connectionsToAServiceOutliveTheAgentsAndNewOnesNeedNone() async throws {
            func pod(_ program: String) -> String {
                """
                        terminationGracePeriodSeconds: 1
                        containers:
                          - name: main
                            image: localhost/host
                            command: [/usr/bin/python3, /programs/\(program)]
                            volumeMounts: [{name: programs, mountPath: /programs}]
                        volumes: [{name: programs, configMap: {name: programs}}]
                """
            }
            func deployment(_ name: String, _ count: Int) -> String {
                """
                apiVersion: apps/v1
                kind: Deployment
                metadata: {name: \(name)}
                spec:
                  replicas: \(count)
                  selector: {matchLabels: {app: \(name)}}
                  template:
                    metadata: {labels: {app: \(name)}}
                    spec:
                \(pod(name + ".py"))
                ---

                """
            }
            let manifest =
                deployment("echo", 3) + deployment("talker", 3) + """
                    apiVersion: v1
                    kind: ConfigMap
                    metadata: {name: programs}
                    data:
                      echo.py: |
                    \(Self.indented(Self.echo))
                      talker.py: |
                    \(Self.indented(Self.talker))
                    ---
                    apiVersion: v1
                    kind: Service
                    metadata: {name: echo}
                    spec: {selector: {app: echo}, ports: [{port: 7000}]}
                    """
            var ambassadors = ""
            try await withCluster(3, extra: ["--pods-on-exit", "keep"]) { cluster in
                ambassadors = "ambassador services --address unix:\(cluster.directory)"
                try await cluster.ok(["apply", "-f", try cluster.file("echo.yaml", manifest), "--wait"])
                func lines(_ pod: String) async throws -> [String] {
                    try await cluster.ok(["logs", pod]).lines
                }
                func untilAllTalk() async throws {
                    for pod in ["talker-0", "talker-1", "talker-2"] {
                        let before = try await lines(pod).count
                        try await eventually("\(pod) gets more answers", within: 20) {
                            try await lines(pod).count > before + 10
                        }
                    }
                }
                try await untilAllTalk()
                for node in cluster.nodes {
                    if node.index == 1 { try await cluster.kill9(node) } else { _ = try await cluster.terminate(node) }
                    try await cluster.restart(node)
                    try await cluster.untilAgreed()
                    try await untilAllTalk()
                }
                for pod in ["talker-0", "talker-1", "talker-2"] {
                    let failures = try await lines(pod).filter { $0.hasPrefix("failed") }
                    #expect(failures == [])
                }
                #expect(ProcessTable.processes(running: ambassadors).count == 3)
            }
            try await eventually("the ambassadors end with their pods", within: 40) {
                ProcessTable.processes(running: ambassadors).isEmpty
            }
        }
    }
}
