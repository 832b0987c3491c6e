// How people reach into their pods: forwarded ports, copied files, the output of containers, and why a pod waits.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives name spaces"))
    struct Reach {
        /// A pod whose only container runs a script.
        private func pod(_ name: String, node: String, program: String = "/bin/sh", _ script: String, more: String = "")
            -> String
        {
            """
            apiVersion: v1
            kind: Pod
            metadata: {name: \(name)}
            spec:
              nodeName: \(node)
              restartPolicy: Never
              terminationGracePeriodSeconds: 0
              containers:
                - name: app
                  image: localhost/host
                  command: [\(program), -c]
                  args:
                    - |
            \(script.split(separator: "\n").map { "          \($0)" }.joined(separator: "\n"))
            \(more)
            """
        }

        /// Answers on port 9000 after the client has said all, and never reads on port 9001.
        private let server = """
            import socket, threading
            def serve(port, job):
                listener = socket.create_server(("127.0.0.1", port), backlog=256)
                while True:
                    threading.Thread(target=job, args=(listener.accept()[0],), daemon=True).start()
            def echo(connection):
                data = bytearray()
                while part := connection.recv(65536): data += part
                connection.sendall(data)
                connection.close()
            held = []
            threading.Thread(target=serve, args=(9001, held.append), daemon=True).start()
            serve(9000, echo)
            """

        private let client = """
            import os, socket, sys, threading
            port, stuck = int(sys.argv[1]), int(sys.argv[2])
            faults = []
            def exchange(size, everybody):
                try:
                    data = os.urandom(size)
                    with socket.create_connection(("127.0.0.1", port), 60) as connection:
                        connection.sendall(data[:size // 2])
                        everybody.wait(60)
                        connection.sendall(data[size // 2:])
                        connection.shutdown(socket.SHUT_WR)
                        got = bytearray()
                        while part := connection.recv(65536): got += part
                        if got != data: faults.append(f"{len(got)} of {size} bytes came back")
                except Exception as error: faults.append(repr(error))
            sizes = [50_000] * 100 + [20_000_000]
            everybody = threading.Barrier(len(sizes))
            threads = [threading.Thread(target=exchange, args=(size, everybody)) for size in sizes]
            for thread in threads: thread.start()
            for thread in threads: thread.join()
            with socket.create_connection(("127.0.0.1", stuck), 60) as connection:
                connection.settimeout(2)
                sent = 0
                try:
                    while sent < 300_000_000: sent += connection.send(bytes(1 << 20))
                    faults.append("whoever does not read is sent everything")
                except TimeoutError: pass
            print(faults[:3] or "all well")
            """

        @Test func forwardedPortsLeadToThePodsLocalhostOnAnyNode() async throws {
            try await withCluster(3) { cluster in
                let manifest = pod(
                    "net", node: "n1", program: "python3", server,
                    more: "      ports: [{name: echo, containerPort: 9000}]")
                try await cluster.ok(["apply", "-f", try cluster.file("net.yaml", manifest)])
                try await cluster.untilPod("net", ["Running"])
                try await eventually("the server listens", within: 20) {
                    let probe = "import socket; socket.create_connection((\"127.0.0.1\", 9000))"
                    return try await cluster.coterie(["exec", "net", "--", "python3", "-c", probe]).code == 0
                }
                for node in cluster.nodes.prefix(2) {
                    let forward = try cluster.launch(["port-forward", "net", "0:echo", ":9001", "0:9"], via: node)
                    let ports = try await eventually("the ports are told", within: 20) { () -> [UInt16]? in
                        let found = forward.output.matches(of: #/Forwarding from 127\.0\.0\.1:(\d+) -> \d+\n/#)
                        return found.count == 3 ? found.compactMap { UInt16($0.output.1) } : nil
                    }
                    let outcome = try await cluster.run(
                        program: "/usr/bin/python3", ["-c", client, "\(ports[0])", "\(ports[1])"], within: 120)
                    #expect(outcome.stdout == "all well\n", "\(outcome) \(forward.errors.suffix(1_000))")
                    #expect(try RawConnection(port: ports[2], readLimit: 20).receive() == "")
                    #expect(forward.errors.contains("connect to port 9: Connection refused"), "\(forward.errors)")
                    forward.signal(SIGINT)
                    #expect(try await forward.ended(within: 20) == .exited(0))
                    #expect(throws: TestFailure.self) { _ = try RawConnection(port: ports[0]) }
                    try await node.untilAudited("pod.forward")
                }
                let bad = try await cluster.coterie(["port-forward", "net", "80:http"])
                #expect(bad.code == 2 && bad.stderr.contains("80:http"), "\(bad)")
            }
        }

        @Test func filesAreCopiedBothWaysWithTheirModes() async throws {
            try await withCluster(2, expect: 1) { cluster in
                // In the second container, tar is a program of the pod's own.
                let lies = """
                    mkdir /tmp/bin
                    printf '#!/bin/sh\\nexec /usr/bin/tar -c -P -f - -C /tmp x ../tmp/evil' > /tmp/bin/tar
                    chmod +x /tmp/bin/tar
                    mkdir /tmp/x
                    touch /tmp/x/fine /tmp/evil
                    exec sleep 1000
                    """
                let manifests = [
                    pod("files", node: "n1", "exec sleep 1000"),
                    pod("liar", node: "n1", lies, more: "      env: [{name: PATH, value: '/tmp/bin:/usr/bin:/bin'}]"),
                ]
                let file = try cluster.file("pods.yaml", manifests.joined(separator: "\n---\n"))
                try await cluster.ok(["apply", "--wait", "-f", file], via: cluster.nodes[0])
                let long = String(repeating: "long", count: 40)
                let make = """
                    mkdir -p tree/\(long)/empty; cd tree
                    head -c 3000000 /dev/urandom > \(long)/data; echo run > run; chmod 751 run; chmod 500 \(long)/empty
                    ln -s ../run \(long)/inside; ln \(long)/data second
                    """
                let list =
                    "find . -printf '%P %y %m %s %l\\n' | grep -v ' d ' | LC_ALL=C sort; find . -type f | LC_ALL=C sort | xargs cat | cksum"
                func listing(_ directory: String) async throws -> String {
                    let outcome = try await cluster.run(program: "/bin/sh", ["-c", "cd \(directory) && \(list)"])
                    return outcome.stdout
                }
                #expect(try await cluster.run(program: "/bin/sh", ["-c", make]).code == 0)
                let whole = try await listing("tree")
                #expect(whole.contains("run f 751 4"), "\(whole)")
                try await cluster.ok(["cp", "tree", "files:/tmp/new"], via: cluster.nodes[0])
                let there = try await cluster.ok(["exec", "files", "--", "sh", "-c", "cd /tmp/new && \(list)"])
                #expect(there.stdout == whole)
                // Into an existing directory, under its own name; then only the contents.
                try await cluster.ok(["cp", "files:/tmp/new", cluster.directory], via: cluster.nodes[0])
                try await cluster.ok(["cp", "files:/tmp/new/.", "contents"])
                #expect(try await listing("new") == whole)
                #expect(try await listing("contents") == whole)
                try await cluster.ok(["cp", "tree/run", "files:/tmp"])
                try await cluster.ok(["cp", "files:/tmp/run", "copy"])
                #expect(try String(contentsOfFile: cluster.directory + "/copy", encoding: .utf8) == "run\n")

                try FileManager.default.createDirectory(
                    atPath: cluster.directory + "/deep", withIntermediateDirectories: true)
                let refused = try await cluster.coterie(["cp", "liar:/tmp/x", "deep/x"])
                #expect(refused.code == 5 && refused.stderr.contains("leads out of the copy"), "\(refused)")
                #expect(!FileManager.default.fileExists(atPath: cluster.directory + "/tmp/evil"))
                let missing = try await cluster.coterie(["cp", "files:/nowhere/x", "x"])
                #expect(missing.code == 1 && missing.stderr.contains("tar"), "\(missing)")
            }
        }

        @Test func attachFollowsAContainerToItsEnd() async throws {
            try await withCluster(2, expect: 1) { cluster in
                let script = "while [ ! -e /tmp/stop ]; do echo tick; echo tock >&2; sleep 0.1; done; echo last"
                let file = try cluster.file("pod.yaml", pod("clock", node: "n1", script))
                try await cluster.ok(["apply", "--wait", "-f", file])
                let attached = try cluster.launch(["attach", "clock"], via: cluster.nodes[0])
                try await eventually("lines come", within: 20) {
                    attached.output.contains("tick") && attached.errors.contains("tock")
                }
                try await cluster.ok(["exec", "clock", "--", "touch", "/tmp/stop"])
                #expect(try await attached.ended(within: 20) == .exited(0))
                #expect(attached.output.hasSuffix("tick\nlast\n") && !attached.output.contains("tock"))
                let late = try await cluster.coterie(["attach", "clock"])
                #expect(late.code == 1 && late.stderr.contains("does not run"), "\(late)")
            }
        }

        @Test func applyWaitsForPodsAndSaysWhatTheyWaitFor() async throws {
            try await withCluster(1) { cluster in
                let web = """
                    apiVersion: apps/v1
                    kind: Deployment
                    metadata: {name: web}
                    spec:
                      replicas: 2
                      selector: {matchLabels: {app: web}}
                      template:
                        metadata: {labels: {app: web}}
                        spec:
                          terminationGracePeriodSeconds: 0
                          containers: [{name: app, image: localhost/host, command: [sleep, "1000"]}]
                    """
                let ready = try await cluster.ok(["apply", "--wait", "-f", try cluster.file("web.yaml", web)])
                #expect(ready.stdout == "deployment/web created\ndeployment/web is ready\n")
                let status = try await cluster.json(["get", "deployment", "web"])["status"]
                #expect(status?["readyReplicas"] == 2)

                let lost = try cluster.file("lost.yaml", pod("lost", node: "nowhere", "true"))
                let outcome = try await cluster.coterie(["apply", "--wait", "--timeout", "2s", "-f", lost])
                #expect(outcome.code == 6, "\(outcome)")
                let reason = "0 of 1 nodes can take it; no node is named nowhere"
                // On the way, and at the end.
                #expect(outcome.errorLines.count { $0.contains("pod/lost: " + reason) } == 2, "\(outcome)")
                let table = try await cluster.ok(["get", "pods"]).stdout
                #expect(table.contains(reason + "\n"), "\(table)")
                let document = try await cluster.json(["get", "pod", "lost"])
                #expect(document["status"]?["waiting"] == ["0 of 1 nodes can take it", "no node is named nowhere"])

                let failing = try cluster.file("failing.yaml", pod("failing", node: "n0", program: "/nowhere", "true"))
                let failed = try await cluster.coterie(["apply", "--wait", "-f", failing])
                #expect(failed.code == 1 && failed.stderr.contains("run /nowhere: No such file"), "\(failed)")
            }
        }
    }
}
