// The connection of one client to one Redis server. Clients do not share connections. So the state of a connection
// (database, user, transaction, a blocking command) belongs to one client, and replies come in the order of its
// requests.
import PatternKit
import EventLoop
import Model
import Transport

/// What a connection reports to its client's session. All calls are made on the event loop, none after
/// ``RedisUpstream/close()``.
protocol RedisUpstreamOwner: AnyObject {
    /// A part of the reply to the client's request number `slot` has arrived.
    func reply(to slot: UInt64, from upstream: RedisUpstream, bytes: UnsafeRawBufferPointer, isLast: Bool)
    /// All replies from one read of the socket have been reported.
    func repliesEnded(from upstream: RedisUpstream)
    func upstreamConnected(_ upstream: RedisUpstream)
    /// The requests in `slots` got no complete reply. If `wasConnected` is false, none of them has reached the server.
    func upstreamFailed(_ upstream: RedisUpstream, slots: [UInt64], wasConnected: Bool, why: CoterieError)
    /// A check of the replica's replication position has failed: the replica is behind the position that a read needs,
    /// or it has answered with `error`.
    func checkFailed(on upstream: RedisUpstream, error: String?)
    /// The server has answered ``RedisUpstream/askAboutReplication()``; nil if it refused.
    func upstream(_ upstream: RedisUpstream, told info: RedisReplicationInfo?)
    /// The connection takes more bytes again.
    func upstreamDrained(_ upstream: RedisUpstream)
}

final class RedisUpstream {
    private enum Expected {
        case slot(UInt64)
        /// The reply to a command that restores the client's state. The client does not get it.
        case hidden
        /// The reply to an abandoned read or to READONLY, which is dropped. If READONLY fails, the following reads fail
        /// too and are resent to the master.
        case ignored
        case check(ReplicationPosition)
        case replication
    }

    let server: RedisServer
    private let loop: EventLoop
    private weak var owner: (any RedisUpstreamOwner)?
    private var attempt: SecureConnectAttempt?
    private(set) var stream: SecureStream?
    private var scanner = RESPReplyScanner()
    private var expected = FIFO<Expected>()
    /// Bytes that are sent at the end of this turn of the event loop, or when the connection is open.
    private var outgoing: [UInt8] = []
    private(set) var closed = false
    /// The connection was reset or timed out, and not closed in an orderly way.
    private(set) var wasReset: Bool = false
    private let isEncrypted: Bool
    private var hiddenReply: [UInt8] = []
    private var wantsReading = true
    /// The version of the client's ``RedisConnectionState`` that this connection has.
    var stateVersion = 0
    private(set) var check = ReplicaCheck()
    /// `openRequests` counts the client's requests that have no complete reply yet. `openOwnRequests` counts the same
    /// for ``askAboutReplication()``.
    private(set) var openRequests: Int = 0
    private(set) var openOwnRequests: Int = 0

    /// The size limit of a reply to the ambassador's own commands. The reply to `INFO replication` lists the server's
    /// replicas, with about 80 bytes each.
    private static let hiddenLimit: Int = 65_536
    private static let checkCommand: [UInt8] = RESP.command(RedisReplicationInfo.request.map { Array($0.utf8) })

    init(loop: EventLoop, server: RedisServer, tls: ClientTLS?, timeout: TimeSpan, owner: any RedisUpstreamOwner) {
        self.loop = loop
        self.server = server
        self.owner = owner
        isEncrypted = tls != nil
        attempt = SecureConnectAttempt(loop: loop, to: server.endpoint, tls: tls, timeout: timeout) {
            [weak self] result in
            guard let self else { return }
            attempt = nil
            switch result {
            case .success(let stream): connected(stream)
            case .failure(let error): fail(error)
            }
        }
    }

    var isConnected: Bool { stream != nil }
    /// True if no reply is awaited and nothing waits to be sent.
    var isIdle: Bool { expected.isEmpty && outgoing.isEmpty }
    /// The oldest request that has no complete reply.
    var oldestSlot: UInt64? {
        for index in 0..<expected.count { if case .slot(let slot) = expected[index] { return slot } }
        return nil
    }
    /// True while no more should be sent.
    var isCongested: Bool { stream.map(\.isCongested) ?? (outgoing.count > 1 << 20) }

    /// Queues the bytes of a command whose reply belongs to `slot`.
    func send(_ bytes: some Collection<UInt8>, slot: UInt64) {
        outgoing.append(contentsOf: bytes)
        expected.append(.slot(slot))
        openRequests += 1
    }

    /// Returns the open requests, whose replies will be dropped. Call this only between two replies.
    func abandonRequests() -> [UInt64] {
        var slots: [UInt64] = []
        for index in 0..<expected.count {
            guard case .slot(let slot) = expected[index] else { continue }
            slots.append(slot)
            expected[index] = .ignored
        }
        openRequests = 0
        return slots
    }

    /// Queues a query for the server's role and position. Call this only between two commands, outside a transaction.
    func askAboutReplication() {
        outgoing.append(contentsOf: RedisUpstream.checkCommand)
        expected.append(.replication)
        openOwnRequests += 1
    }

    /// Queues more bytes of the command queued last.
    func sendBody(_ bytes: ArraySlice<UInt8>) {
        guard let stream, bytes.count >= 16_384 else {
            outgoing.append(contentsOf: bytes)
            return
        }
        flush()
        write(Array(bytes), to: stream)
    }

    /// Sends at once, and without a copy if nothing is encrypted.
    private func write(_ bytes: [UInt8], to stream: SecureStream) {
        guard isEncrypted else { return stream.stream.write(bytes) }
        stream.write(bytes)
        stream.flush()
    }

    /// Queues the commands that bring this connection to the client's state.
    func replay(_ state: RedisConnectionState) {
        for command in state.replay {
            outgoing.append(contentsOf: command)
            expected.append(.hidden)
        }
        stateVersion = state.version
    }

    /// Queues READONLY, without which a replica in cluster mode redirects every read to its master.
    func allowClusterReads() {
        outgoing.append(contentsOf: RESP.command([Array("READONLY".utf8)]))
        expected.append(.ignored)
    }

    /// Queues a check of the replica's position, unless it is known to include `required`.
    func verify(_ required: ReplicationPosition) {
        guard check.begin(for: required, now: loop.now) else { return }
        outgoing.append(contentsOf: RedisUpstream.checkCommand)
        expected.append(.check(required))
    }

    private func checked(_ required: ReplicationPosition) {
        // Parse the raw reply line by line without decoding it. That works for both its forms: a bulk string in RESP2,
        // and a verbatim string in RESP3.
        let text = String(decoding: hiddenReply, as: UTF8.self)
        let error = hiddenReply.first == 0x2D ? String(text.dropFirst().prefix { !$0.isNewline }) : nil
        hiddenReply = []
        check.end(for: required, RedisReplicationInfo(text), now: loop.now)
        if !check.confirms(required) { owner?.checkFailed(on: self, error: error) }
    }

    func flush() {
        guard let stream, !outgoing.isEmpty else { return }
        let bytes = outgoing
        outgoing = []
        write(bytes, to: stream)
    }

    /// Starts or stops reading replies.
    func setReading(_ wanted: Bool) {
        guard wanted != wantsReading else { return }
        wantsReading = wanted
        if wanted { stream?.resumeReading() } else { stream?.pauseReading() }
    }

    /// Gives the connection away as a raw stream. Call this only if it is idle and connected.
    func detach() -> SecureStream? {
        let stream = self.stream
        self.stream = nil
        closed = true
        owner = nil
        stream?.onBytes = nil
        stream?.onPlainBytes = nil
        stream?.onEnd = nil
        stream?.onClose = nil
        stream?.onDrain = nil
        stream?.pauseReading()
        return stream
    }

    func close() {
        guard !closed else { return }
        closed = true
        owner = nil
        attempt?.cancel()
        attempt = nil
        stream?.close()
        stream = nil
    }

    /// Ends the connection as if it had failed.
    func fail(_ why: CoterieError) {
        guard !closed else { return }
        let wasConnected = stream != nil
        let owner = self.owner
        var slots: [UInt64] = []
        for item in expected.takeAll() { if case .slot(let slot) = item { slots.append(slot) } }
        close()
        owner?.upstreamFailed(self, slots: slots, wasConnected: wasConnected, why: why)
    }

    private func connected(_ stream: SecureStream) {
        self.stream = stream
        stream.watchPeer()
        stream.receive { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in
            guard let self else { return }
            wasReset = self.stream?.wasReset ?? false
            fail(CoterieError(.unavailable, "\(server.endpoint) closed the connection"))
        }
        stream.onClose = { [weak self] error in
            guard let self else { return }
            wasReset = error != nil
            fail(
                CoterieError(
                    .unavailable, "connection to \(server.endpoint) lost: \(error?.message ?? "closed")"))
        }
        stream.onDrain = { [weak self] in
            guard let self else { return }
            owner?.upstreamDrained(self)
        }
        if !wantsReading { stream.pauseReading() }
        flush()
        owner?.upstreamConnected(self)
    }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        var at = 0
        do throws(RESPError) {
            while at < bytes.count && !closed {
                let progress = try scanner.scan(bytes, from: at)
                let end = if case .complete(let end) = progress { end } else { bytes.count }
                let piece = UnsafeRawBufferPointer(rebasing: bytes[at..<end])
                at = end
                guard let next = expected.first else {
                    // The server spoke before any request. It refuses the connection ("max number of clients reached"),
                    // and will close it.
                    throw RESPError(
                        message:
                            "\(server.endpoint) said without being asked: \(String(decoding: piece.prefix(100), as: UTF8.self))"
                    )
                }
                let isLast = progress != .more
                if isLast { expected.popFirst() }
                switch next {
                case .slot(let slot):
                    if isLast { openRequests -= 1 }
                    owner?.reply(to: slot, from: self, bytes: piece, isLast: isLast)
                case .replication:
                    hiddenReply.append(contentsOf: piece.prefix(RedisUpstream.hiddenLimit - hiddenReply.count))
                    guard isLast else { break }
                    let info = RedisReplicationInfo(String(decoding: hiddenReply, as: UTF8.self))
                    hiddenReply = []
                    openOwnRequests -= 1
                    owner?.upstream(self, told: info)
                case .ignored: break
                case .check(let required):
                    hiddenReply.append(contentsOf: piece.prefix(RedisUpstream.hiddenLimit - hiddenReply.count))
                    if isLast { checked(required) }
                case .hidden:
                    if hiddenReply.count < 256 { hiddenReply.append(contentsOf: piece.prefix(256)) }
                    guard isLast else { break }
                    if hiddenReply.first == 0x2D {
                        throw RESPError(
                            message:
                                "\(server.endpoint) refuses the client's state: \(String(decoding: hiddenReply.dropFirst(), as: UTF8.self))"
                        )
                    }
                    hiddenReply = []
                }
            }
        } catch {
            fail(CoterieError(.failed, error.message))
            return
        }
        if !closed { owner?.repliesEnded(from: self) }
    }
}
