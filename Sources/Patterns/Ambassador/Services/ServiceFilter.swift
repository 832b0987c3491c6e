// Tells the kernel which Service ports one pod can connect to, so that the TCP handshake is refused for all other
// ports. Accepting and then closing would not do, because a client whose handshake succeeds believes that its bytes are
// delivered. The allowed ports are in the nftables set `open`. Refusals begin once the set `refused` has an element.
// The rules that use these sets are in `coterie-init/service_network.c`.
import EventLoop
import Glibc
import Model

final class ServiceFilter {
    private static let setupTimeout = TimeSpan.seconds(30)
    private static let retryDelay = TimeSpan.seconds(5)

    private let loop: EventLoop
    private let initPath: String
    private let listener: Int32
    private let address: CIDR?
    private var network: CIDR?
    private let onFailure: (String) -> Void
    private let timer: LoopTimer
    private var socket: Int32?
    private var setup: ChildProcess?
    private var answer: DescriptorSocket?
    private var lastFailure: String?
    /// The addresses that were last written to the kernel. Nil while both nftables sets are empty.
    private var applied: Set<SocketAddress>?

    /// The addresses that have a pod behind them. Until they are known, the pod's handshakes get no answer and are retransmitted.
    var open: Set<SocketAddress>? { didSet { apply() } }

    /// Takes ownership of `socket`, a netfilter socket in the pod's network namespace, which has just been configured.
    /// If `socket` is nil, another release may have started the pod, so the namespace is configured again. `listener`
    /// is any socket in that namespace. It identifies the namespace, and must stay open until ``close()``.
    init(
        loop: EventLoop, initPath: String, listener: Int32, socket: Int32?, address: CIDR?,
        onFailure: @escaping (String) -> Void
    ) {
        self.loop = loop
        self.initPath = initPath
        self.listener = listener
        self.socket = socket
        self.address = address
        network = address?.range
        self.onFailure = onFailure
        timer = LoopTimer(loop: loop)
        if socket == nil { configure() }
    }

    /// Reconfigures the pod's routes if the cluster's pod network was set or changed after the pod started.
    func follow(_ podNetwork: CIDR?) {
        guard let podNetwork, podNetwork != network else { return }
        network = podNetwork
        reset()
        configure()
    }

    private func configure() {
        do throws(UVError) {
            let (ours, theirs) = try DescriptorSocket.pair(loop: loop)
            defer { Glibc.close(theirs) }
            answer = ours
            ours.onMessage = { [weak self] in self?.configured($0, $1) }
            ours.onClose = { [weak self, initPath] _ in self?.fail("\(initPath) ended without an answer") }
            let numbers = network.map { ["\(address?.address ?? 0)", "\($0.address)", "\($0.prefix)"] } ?? []
            var options = ChildProcess.Options(program: initPath, arguments: ["service-network"] + numbers)
            options.extraDescriptors = [theirs, listener]
            options.newProcessGroup = true
            setup = try ChildProcess(loop: loop, options: options) { _ in }
            timer.start(after: Self.setupTimeout) { [weak self, initPath] in self?.fail("\(initPath) timed out") }
        } catch {
            fail("cannot run \(initPath): \(error)")
        }
    }

    private func configured(_ text: [UInt8], _ descriptors: [Int32]) {
        guard let first = descriptors.first else {
            return fail(String(decoding: text.prefix { $0 != 0 }, as: UTF8.self))
        }
        reset()
        socket = first
        apply()
    }

    private func apply() {
        guard let socket, let open, open != applied else { return }
        let before = applied ?? []
        do throws(UVError) {
            let set = NftablesSet(socket: socket, name: "open")
            try set.apply(.add, open.subtracting(before).compactMap(Self.key))
            try set.apply(.delete, before.subtracting(open).compactMap(Self.key))
            if applied == nil { try NftablesSet(socket: socket, name: "refused").apply(.add, [[UInt8(IPPROTO_TCP)]]) }
            applied = open
            lastFailure = nil
        } catch {
            fail("cannot update its nftables sets: \(error)")
        }
    }

    private static func key(_ address: SocketAddress) -> [UInt8]? {
        guard case .v4(let host) = address.host else { return nil }
        let key = UInt64(host) << 32 | UInt64(address.port) << 16
        return withUnsafeBytes(of: key.bigEndian) { Array($0) }
    }

    private func fail(_ reason: String) {
        reset()
        if reason != lastFailure { onFailure(reason) }
        lastFailure = reason
        timer.start(after: Self.retryDelay) { [weak self] in self?.configure() }
    }

    private func reset() {
        timer.stop()
        answer.take()?.close()
        setup.take()?.kill(signal: SIGKILL, group: true)
        if let socket { Glibc.close(socket) }
        socket = nil
        applied = nil
    }

    func close() {
        reset()
        timer.close()
    }
}
