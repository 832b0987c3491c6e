// What programs in images expect of their container.
import Foundation
import TestSupport
import Testing
import Wire

private let scripts = URL(fileURLWithPath: #filePath + "/../../../scripts/lib").standardized.path

extension Integration {
    @Suite(
        .enabled(
            if: Programs.canRunPods && Programs.find("busybox") != nil
                && Programs.python(with: "grpc") == "/usr/bin/python3",
            "needs root, namespaces, busybox-static and python3-grpcio"))
    struct ContainerContract {
        private func pod(_ name: String, _ script: String, _ volumes: [String: String] = [:]) -> String {
            let sorted = volumes.sorted { $0.key < $1.key }
            return """
                {apiVersion: v1, kind: Pod, metadata: {name: \(name)}, spec: {restartPolicy: Never, terminationGracePeriodSeconds: 600,
                 volumes: [\(sorted.map { "{name: \($0), \($1)}" }.joined(separator: ", "))],
                 containers: [{name: app, image: "localhost/small/plain:1", command: [sh, -c, "exec 2>&1; \(script)"],
                  volumeMounts: [\(sorted.map { "{name: \($0.key), mountPath: /\($0.key)}" }.joined(separator: ", "))]}]}}
                """
        }

        @Test func smallPodsPrintWhatIsExpected() async throws {
            try await withCluster(1) { cluster in
                let outcome = try await cluster.run(
                    program: "/usr/bin/python3", ["-B", scripts + "/small_pods.py"],
                    extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket], within: 240)
                #expect(outcome.code == 0, "\(outcome)")

                func output(_ name: String, _ script: String, _ volumes: [String: String]) async throws -> [String] {
                    try await cluster.ok(["apply", "-f", "-"], input: pod(name, script + "; echo end", volumes))
                    return try await eventually("\(name) has run", within: 60) {
                        let lines = try await cluster.coterie(["logs", name]).lines
                        return lines.last == "end" ? Array(lines.dropLast()) : nil
                    }
                }
                func claim(_ name: String) -> String { "persistentVolumeClaim: {claimName: \(name)}" }
                let claims = ["one", "two", "new"].map {
                    "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: \($0)}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}"
                }
                try await cluster.ok(["apply", "-f", "-"], input: claims.joined(separator: "\n---\n"))
                for name in ["one", "two"] {
                    let script = "umask 077; echo \(name) >/a/f; chown -R 999 /a; chmod 700 /a"
                    #expect(try await output(name, script, ["a": claim(name)]) == [])
                }
                let all = ["a": claim("new"), "b": claim("one"), "c": claim("two")]
                #expect(
                    try await output("all", "cat /b/f /c/f; stat -c %u /b/f /c/f; touch /a/g /c/g", all) == [
                        "one", "two", "999", "999",
                    ])
                #expect(try await output("again", "stat -c %u /a/f /a/g", ["a": claim("two")]) == ["999", "0"])
                let hostPath = "hostPath: {path: \(cluster.directory)/made/with/parents, type: DirectoryOrCreate}"
                #expect(try await output("host", "touch /a/f", ["a": hostPath]) == [])

                // As PID 1, a program without a handler would sit out its grace period.
                let scripts = [
                    "plain": "echo up; exec busybox sleep 999",
                    "handler": "trap 'echo bye >/a/bye; exit' TERM; echo up; busybox sleep 999 & wait",
                ]
                for (name, script) in scripts {
                    try await cluster.ok(["apply", "-f", "-"], input: pod(name, script, ["a": claim("new")]))
                    try await eventually("\(name) runs", within: 60) {
                        try await cluster.coterie(["logs", name]).lines == ["up"]
                    }
                    try await cluster.ok(["delete", "pod", name])
                    try await eventually("\(name) is gone", within: 60) {
                        try await cluster.coterie(["get", "pod", name]).code == 4
                    }
                }
                #expect(try await output("last", "cat /a/bye", ["a": claim("new")]) == ["bye"])
            }
        }

        @Test func probesSpeakGRPCAndSendHeadersToThePodsAddress() async throws {
            // Each server prints the requests that it turns down.
            let server = #"""
                import concurrent.futures, grpc, http.server, os
                def check(request, context):
                    name = request.lstrip(b"\n")[-4:].decode()
                    if name not in ("", "good"): print(name, flush=True)
                    if name == "gone": context.abort(grpc.StatusCode.NOT_FOUND, "unknown")
                    return b"\x08\x02" if name == "sick" else b"\x08\x01"
                health = grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": grpc.unary_unary_rpc_method_handler(check)})
                server = grpc.server(concurrent.futures.ThreadPoolExecutor(), [health])
                server.add_insecure_port(os.environ["IP"] + ":9000")
                server.start()
                class Web(http.server.BaseHTTPRequestHandler):
                    def do_GET(self):
                        is_right = self.headers.get_all("Host") == ["shop"] and self.headers["X-Key"] == "a b"
                        if not is_right: print("bare", flush=True)
                        self.send_response(200 if is_right else 403)
                        self.end_headers()
                    def log_message(self, *_): pass
                http.server.HTTPServer((os.environ["IP"], 80), Web).serve_forever()
                """#
            let probes = [
                ("whole", "grpc: {port: 9000}", true),
                ("long", "grpc: {port: 9000, service: \(String(repeating: "x", count: 300))good}", true),
                ("sick", "grpc: {port: 9000, service: sick}", false),
                ("gone", "grpc: {port: 9000, service: gone}", false),
                (
                    "headers",
                    "httpGet: {port: 80, httpHeaders: [{name: host, value: shop}, {name: X-Key, value: a b}]}", true
                ),
                ("bare", "httpGet: {port: 80}", false),
            ]
            let program = String(decoding: try JSONEncoder().encode(["/usr/bin/python3", "-c", server]), as: UTF8.self)
            let containers =
                [
                    "{name: server, image: localhost/host, command: \(program), env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]}"
                ]
                + probes.map {
                    "{name: \($0.0), image: localhost/host, command: [sleep, '999'], readinessProbe: {\($0.1), periodSeconds: 1, timeoutSeconds: 9}}"
                }
            try await withCluster(1) { cluster in
                try await cluster.ok(
                    ["apply", "-f", "-"],
                    input:
                        "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [\(containers.joined(separator: ", "))]}}"
                )
                try await eventually("the failing probes were repeated", within: 60) {
                    let lines = try await cluster.coterie(["logs", "p", "-c", "server"]).lines
                    return probes.allSatisfy { probe in probe.2 || lines.count { $0 == probe.0 } > 1 }
                }
                try await eventually("only the others are ready", within: 60) {
                    let states =
                        try await cluster.json(["get", "pod", "p"])["status"]?["containerStatuses"]?.arrayValue ?? []
                    return states.dropFirst().map { $0["ready"] == true } == probes.map(\.2)
                }
            }
        }
    }
}
