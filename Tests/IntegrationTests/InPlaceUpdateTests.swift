// A main container that is updated in place leaves as it would with its whole pod.
import Glibc
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
    struct InPlaceUpdates {
        private func template(_ program: String, version: Int) -> String {
            """
              template:
                metadata: {labels: {app: web}}
                spec:
                  initContainers:
                    - {name: logs, image: localhost/host, restartPolicy: Always, command: [coterie, sidecar, logs, --to, "coterie:"]}
                  containers:
                    - name: app
                      image: localhost/host
                      command: [/usr/bin/python3, -u, -c, \(JSONValue.string(program).text()), "\(version)"]
                      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
            """
        }

        private func endpoints(_ cluster: TestCluster) async throws -> [String] {
            let service = try await cluster.json(["get", "service", "web"])
            return try #require(service["status"]?["endpoints"]?.arrayValue).compactMap { $0["pod"]?.stringValue }
        }

        private func log(_ cluster: TestCluster, _ pod: String) async throws -> [String] {
            try await cluster.coterie(["logs", "--stored", pod, "-c", "app"]).lines
        }

        /// The server does not handle SIGTERM. A slow request goes on working after its pod has left the Service.
        @Test func aRequestIsAnsweredBeforeItsContainerStops() async throws {
            let server = """
                import socket, sys, threading, time
                def serve(c):
                    if c.recv(9) == b'slow':
                        print('asked')
                        # Polls until the pod has left its Service, and then stays busy, so that an early stop shows.
                        try:
                            while True: socket.create_connection(('web', 80)).close(); time.sleep(0.05)
                        except OSError: time.sleep(0.5)
                    c.sendall(sys.argv[1].encode()); c.close()
                listener = socket.create_server(('', 8080))
                while True: threading.Thread(target=serve, args=[listener.accept()[0]]).start()
                """
            func manifest(_ version: Int) -> String {
                """
                apiVersion: v1
                kind: Service
                metadata: {name: web}
                spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
                ---
                apiVersion: apps/v1
                kind: Deployment
                metadata: {name: web}
                spec:
                  selector: {matchLabels: {app: web}}
                  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
                \(template(server, version: version))
                """
            }
            func ask(_ request: String) -> [String] {
                let client =
                    "import socket; c = socket.create_connection(('web', 80)); c.send(b'\(request)'); print(c.recv(9))"
                return ["exec", "web-0", "-c", "logs", "--", "/usr/bin/python3", "-c", client]
            }
            try await withCluster(1) { cluster in
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest(1), within: 120)
                try await eventually("the Service works", within: 60) {
                    try await cluster.coterie(ask("quick")).lines == ["b'1'"]
                }
                let slow = try cluster.launch(ask("slow"))
                try await eventually("the request has arrived", within: 60) {
                    try await cluster.ok(["logs", "web-0", "-c", "app"]).lines.contains("asked")
                }
                try await cluster.ok(["apply", "-f", "-"], input: manifest(2))
                let answer = try await cluster.finish(slow)
                #expect(answer.lines == ["b'1'"], "\(answer)")
                try await eventually("the new container is behind the Service", within: 60) {
                    try await cluster.coterie(ask("quick")).lines == ["b'2'"]
                }
            }
        }

        /// The lease lasts longer than the test, so it passes on only if it is released.
        @Test func theLeaderHandsOverWhenItHasStoppedAndLeavesItsServiceWhenItResigns() async throws {
            let application = """
                import http.client, json, signal, socket, sys
                def tell(when):
                    elector = http.client.HTTPConnection('127.0.0.1', 4040); elector.request('GET', '/v1')
                    print(when, sys.argv[1], json.load(elector.getresponse())['leader'])
                signal.signal(signal.SIGTERM, lambda *_: (tell('stop'), sys.exit()))
                tell('start')
                listener = socket.create_server(('', 8080))
                while True: listener.accept()[0].close()
                """
            func manifest(_ version: Int) -> String {
                """
                apiVersion: v1
                kind: Service
                metadata: {name: web}
                spec: {selector: {app: web, coterie.internal/leader: "true"}, ports: [{port: 80, targetPort: 8080}]}
                ---
                apiVersion: coterie.internal/v1alpha1
                kind: LeaderElection
                metadata: {name: web}
                spec:
                  replicas: 2
                  ttl: 10m
                \(template(application, version: version))
                """
            }
            try await withCluster(1) { cluster in
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest(1), within: 120)
                let old = try await eventually("a pod leads", within: 60) { try await endpoints(cluster).first }
                let uid = try await cluster.json(["get", "pod", old])["metadata"]?["uid"]
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest(2), within: 120)
                let lines = try await eventually("the new container has asked", within: 60) { () -> [String]? in
                    let lines = try await log(cluster, old)
                    return lines.contains { $0.contains("start 2") } ? lines : nil
                }
                #expect(lines.contains { $0.hasSuffix("stop 1 True") }, "it leads until it has stopped: \(lines)")
                #expect(lines.contains { $0.hasSuffix("start 2 False") }, "\(lines)")
                let updated = try await cluster.json(["get", "pod", old])
                #expect(uid != nil && updated["metadata"]?["uid"] == uid)

                try await eventually("the surge pod is gone, and a pod leads", within: 60) {
                    try await cluster.coterie(["get", "pod", "web-2"]).code != 0 ? endpoints(cluster).count == 1 : false
                }
                let resigning = try cluster.launch(["election", "resign", "web"])
                defer { resigning.signal(SIGKILL) }
                try await eventually("the Service leads nowhere", within: 30) { try await endpoints(cluster) == [] }
            }
        }
    }
}
