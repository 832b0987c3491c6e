// Agents for the tests of Services, each in its own network namespace (h1 is 10.20.0.11, h2 is 10.20.0.12), with or without root.
import Foundation
import TestSupport
import Wire

struct ServiceHosts {
    static let areAvailable =
        Programs.canRunPods && NamespaceHosts.blocker == nil && Programs.python() == "/usr/bin/python3"
        && access("/usr/sbin/nft", X_OK) == 0

    /// Prints what each HOST:PORT sends, or the name of the error.
    static let client = """
        import socket, sys
        for target in sys.argv[1:]:
            try: print(socket.create_connection(target.rsplit(":", 1), 30).recv(99).decode() or "empty")
            except OSError as error: print(type(error).__name__)
        """
    static let refused = "ConnectionRefusedError"

    /// Sends each client the peer's address and its own. Each port is bound to another address.
    static let server = """
        import select, socket
        binds = {81: "127.0.0.1", 82: "::", 83: "::", 84: "::1", 80: "0.0.0.0"}
        listeners = [socket.create_server((host, 8000 + n), family=socket.AF_INET6 if ":" in host else socket.AF_INET, dualstack_ipv6=n == 82)
                     for n, host in binds.items()]
        while True:
            connection, peer = select.select(listeners, [], [])[0][0].accept()
            try: connection.send(f"{peer[0]} > {connection.getsockname()[0]}".encode())
            except OSError: pass
            connection.close()
        """
    /// The source address of clients that are not pods.
    static let outsider = "192.0.0.8"

    /// The client's address in the answer of a server that was reached at a pod address. Any other answer stays as it is.
    static func client(in answer: some StringProtocol) -> String {
        let parts = answer.components(separatedBy: " > 10.87.")
        return parts.count == 2 ? parts[0] : String(answer)
    }

    let hosts: NamespaceHosts
    let user: Int

    static func with(user: Int = 0, _ body: (ServiceHosts) async throws -> Void) async throws {
        try await withHosts(2, flags: ["--no-agents"]) { hosts in
            let script =
                "mkdir bin && echo nameserver 127.0.0.53 >resolv.conf && coterie keygen key && chmod 755 . && chown -R \(user) ."
            let outcome = try await hosts.run(program: "/bin/sh", ["-c", script])
            guard outcome.code == 0 else { throw TestFailure("\(outcome)") }
            do {
                try await body(ServiceHosts(hosts: hosts, user: user))
            } catch {
                print(try await hosts.run(program: "/bin/sh", ["-c", "tail -n 20 h?.log"]).stdout)
                throw error
            }
        }
    }

    /// h1 is the only voter, and h2 joins it. The host's name server is 127.0.0.53.
    @discardableResult
    func startAgent(_ number: Int, bind: String? = nil, flags: String = "") async throws -> ChildProgram {
        let (name, directory) = ("h\(number)", hosts.directory)
        // The user may have no access to the build directory.
        let script = """
            cd \(directory) && mount --bind \(Programs.directory) bin && mount --bind resolv.conf /etc/resolv.conf &&
            exec setpriv --reuid \(user) --regid \(user) --clear-groups bin/coterie agent --name \(name) --data \(directory)/hosts/\(name)/data \
            --key key --http off --pods-on-exit keep \(flags) --bind '\(bind ?? "10.20.0.1\(number):7630")' \
            \(number == 1 ? "--expect 1" : "--join 10.20.0.11:7630") 2>>\(name).log
            """
        let agent = try hosts.launch(on: name, ["unshare", "--mount", "sh", "-c", script])
        try await eventually("\(name) is ready", within: 60) { agent.output.contains("\"ready\"") }
        return agent
    }

    @discardableResult
    func coterie(_ arguments: [String], input: String? = nil) async throws -> [String] {
        let outcome = try await hosts.run(
            arguments, input: input, extra: ["COTERIE_ADDRESS": hosts.socket("h1")], within: 180)
        guard outcome.code == 0 else { throw TestFailure("\(outcome)") }
        return outcome.lines
    }

    func apply(_ documents: String...) async throws {
        try await coterie(["apply", "-f", "-", "--wait"], input: documents.joined(separator: "\n---\n"))
    }

    @discardableResult
    func run(on host: String, _ command: [String]) async throws -> Outcome {
        try await hosts.finish(hosts.launch(on: host, command))
    }

    func address(of pod: String) async throws -> String {
        let document = try JSONValue(parsing: try await coterie(["get", "pod", pod, "-o", "json"]).joined())
        guard let address = document["status"]?["podIP"]?.stringValue else {
            throw TestFailure("\(pod) has no address")
        }
        return address
    }

    func answers(inPod pod: String, _ targets: [String]) async throws -> [String] {
        try await coterie(["exec", pod, "--", "/usr/bin/python3", "-c", Self.client] + targets)
    }

    func answers(onHost host: String, _ targets: [String]) async throws -> [String] {
        try await run(on: host, ["/usr/bin/python3", "-c", Self.client] + targets).lines
    }

    /// Waits until the addresses accept connections from h2.
    func untilOpen(_ targets: String...) async throws {
        let script =
            "import socket, sys\nfor target in sys.argv[1:]: socket.create_connection(target.rsplit(':', 1), 30)"
        try await eventually("\(targets) are open", within: 60) {
            try await run(on: "h2", ["/usr/bin/python3", "-c", script] + targets).code == 0
        }
    }

    // MARK: - Manifests

    func container(_ command: [String], readyOn port: Int? = nil, _ fields: String = "") -> String {
        let words = String(decoding: JSONValue.array(command.map { .string($0) }).utf8, as: UTF8.self)
        let probe = port.map { "readinessProbe: {tcpSocket: {port: \($0)}, periodSeconds: 1}," } ?? ""
        return "{name: app, image: localhost/host, command: \(words), \(probe) \(fields)}"
    }

    func server(_ fields: String = "") -> String {
        container(["/usr/bin/python3", "-c", Self.server], readyOn: 8080, fields)
    }

    func pod(_ name: String, on node: String = "h1", _ container: String, metadata: String = "", spec: String = "")
        -> String
    {
        """
        {apiVersion: v1, kind: Pod, metadata: {name: \(name), labels: {app: \(name)}, \(metadata)},
         spec: {nodeName: \(node), terminationGracePeriodSeconds: 1, containers: [\(container)], \(spec)}}
        """
    }

    func deployment(_ name: String, replicas: Int, _ container: String) -> String {
        """
        {apiVersion: apps/v1, kind: Deployment, metadata: {name: \(name)}, spec: {replicas: \(replicas), selector: {matchLabels: {app: \(name)}},
         template: {metadata: {labels: {app: \(name)}}, spec: {terminationGracePeriodSeconds: 1, containers: [\(container)]}}}}
        """
    }

    func service(_ name: String, of app: String? = nil, ports: [Int] = [8080], nodePort: Int? = nil, spec: String = "")
        -> String
    {
        let list = ports.enumerated().map { index, port in
            "{name: p\(port), port: \(port), \(nodePort.map { "nodePort: \($0 + index)" } ?? "")}"
        }
        return """
            {apiVersion: v1, kind: Service, metadata: {name: \(name)}, spec: {type: \(nodePort == nil ? "ClusterIP" : "NodePort"),
             selector: {app: \(app ?? name)}, ports: [\(list.joined(separator: ", "))], \(spec)}}
            """
    }
}
