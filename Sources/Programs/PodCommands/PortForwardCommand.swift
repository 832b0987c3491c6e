// `coterie port-forward`: forwards connections from local ports into a pod, on whichever node the pod runs.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import Transport
import Wire

package struct PortForwardCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "port-forward", abstract: "Lead ports of this machine to ports of a pod or a Service.",
        discussion: """
            Listens on 127.0.0.1, until Ctrl-C. Each connection goes to the pod's own localhost, on whichever node the pod runs. \
            Without LOCAL it is the same port here, and with 0 a free one, which is printed. REMOTE may be the name of a port in the \
            pod's manifest. With service/NAME, REMOTE is a port of the Service, and one of its ready pods gets all connections.

            coterie port-forward shop 8080
            coterie port-forward shop 5000:80 0:metrics
            coterie port-forward service/web 8080:80
            """)
    @Argument(help: "The pod, or service/NAME.") var pod: String
    @Argument(help: ArgumentHelp("[LOCAL:]REMOTE, once or more.", valueName: "ports")) var ports: [String]
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let target = try KindName.object(
            pod.contains("/") ? [pod] : ["pod", pod], among: ["Pod", KindName.service], for: "port-forward")
        let given = ports
        try SuppliedRun.run(givesUpOnNobody: true) { client, loop in
            var (pod, ports) = (target.name, given)
            if target.kind == KindName.service {
                (pod, ports) = try PortForwardCommand.endpoint(
                    of: await client.query(.service(target.name)), given)
            }
            let document = try await client.query(.pod(pod))
            let row = PodRow(document: document)
            guard row.status["phase"] == "Running" else {
                throw CoterieError(
                    .failed, "the pod \(pod) does not run: \(row.state)", hint: "see: coterie describe pod \(pod)")
            }
            let forwards = try ports.map { text throws(CoterieError) in
                ForwardedPort(try PortPair(text, of: document), of: pod, client, loop)
            }
            return SuppliedRun(
                start: { for forward in forwards { try forward.start() } },
                stopNow: { for forward in forwards { forward.stop() } })
        }
    }

    /// Picks a ready pod of a Service. Returns its name, and the `[LOCAL:]REMOTE` arguments with each Service port
    /// replaced by the pod's matching port.
    private static func endpoint(of service: JSONValue, _ pairs: [String]) throws(CoterieError) -> (
        pod: String, ports: [String]
    ) {
        let name = service["metadata"]?.string("name") ?? ""
        let hint = "see: coterie describe service \(name)"
        guard let pod = service["status"]?.list("endpoints").first else {
            throw CoterieError(.failed, "the Service \(name) has no ready pod", hint: hint)
        }
        let ports = zip(service["spec"]?.list("ports") ?? [], pod.list("ports"))
        var translated: [String] = []
        for pair in pairs {
            let parts = pair.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
            guard
                let (port, target) = ports.first(where: {
                    [$0.0["name"]?.stringValue, $0.0.cell("port")].contains(parts.last)
                }),
                let remote = target.intValue
            else {
                throw CoterieError(
                    .badInput, "port-forward: the Service \(name) has no port \(parts.last ?? "")", hint: hint)
            }
            translated.append("\(parts.count == 2 ? parts[0] : port.cell("port")):\(remote)")
        }
        return (pod.string("pod"), translated)
    }
}

/// `[LOCAL:]REMOTE`.
struct PortPair: Hashable {
    /// The local port; 0 for any free port.
    var local: UInt16
    var remote: UInt16

    /// `pod` is the pod's document, in which ports may have names.
    init(_ text: String, of pod: JSONValue) throws(CoterieError) {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        let name = parts.last ?? ""
        let ports = (pod["spec"]?.list("containers") ?? []).flatMap { $0.list("ports") }
        let number = ports.first { $0["name"]?.stringValue == name }?["containerPort"]?.intValue
        guard parts.count <= 2, let remote = number.flatMap({ UInt16(exactly: $0) }) ?? UInt16(name), remote > 0,
            let local = parts.count == 1 ? remote : parts[0].isEmpty ? 0 : UInt16(parts[0])
        else {
            throw CoterieError(
                .badInput, "port-forward: \(text) is not of the form [LOCAL:]REMOTE, or the pod names no such port",
                hint: "such as 8080, 5000:80 or 0:80")
        }
        self.local = local
        self.remote = remote
    }
}

/// A local port that is forwarded into a pod. Confined to the event loop.
private final class ForwardedPort {
    /// The most connections to the pod that are being set up at a time, because each briefly needs a process in the
    /// pod. Further ones wait.
    private static let dialLimit = 64

    private let ports: PortPair
    private let pod: String
    private let client: ClusterClient
    private let loop: EventLoop
    private var listener: Listener?
    private var waiting: [ByteStream] = []
    private var dials = 0

    init(_ ports: PortPair, of pod: String, _ client: ClusterClient, _ loop: EventLoop) {
        self.ports = ports
        self.pod = pod
        self.client = client
        self.loop = loop
    }

    func start() throws(CoterieError) {
        let listener: Listener
        do throws(UVError) { listener = try Listener(loop: loop, bind: .loopback(port: ports.local)) } catch {
            throw CoterieError(
                .failed, "cannot listen on 127.0.0.1:\(ports.local): \(error)",
                hint: "0:\(ports.remote) takes a free port")
        }
        self.listener = listener
        listener.onConnection = { [weak self] app in
            self?.waiting.append(app)
            self?.dial()
        }
        let address = listener.localAddress?.description ?? ""
        Invocation.showItem(["pod": .string(pod), "address": .string(address), "port": JSONValue(ports.remote)]) { _ in
            "Forwarding from \(address) -> \(ports.remote)\n"
        }
    }

    func stop() {
        listener?.close()
        for app in waiting { app.close() }
        waiting = []
    }

    private func dial() {
        guard dials < ForwardedPort.dialLimit, !waiting.isEmpty else { return }
        let app = waiting.removeFirst()
        dials += 1
        let service = "\(pod)/\(PodService.port(ports.remote).name)"
        client.dial(service, timeout: Invocation.options.timeout) { [self] result in
            dials -= 1
            switch result {
            case .success(let stream):
                let (secure, pending) = stream.release()
                _ = Relay(.plain(app, loop: loop), secure, pendingB: pending)
            case .failure(let error):
                writeError("coterie: \(error)")
                app.close()
            }
            dial()
        }
    }
}
