// Seals (encrypts and authenticates) and opens the datagrams of one process, and protects it against replayed
// datagrams.
//
// Each datagram has a counter, by which a receiver detects a replay. But a receiver that has just started remembers no
// counters, and would accept an old recording. So it trusts a sender only after the sender has echoed a fresh token
// (the *proof*). A *run* is one process of a node:
//
//     A                                                    B, which does not know this run of A
//     gossip ─────────────────────────────────────────────▶ is dropped
//            ◀──────────────────────────── challenge(token b)
//     proof(token b, token a), the same gossip again ──────▶ A runs now: its gossip is accepted from here on
//            ◀──────────────────────────────── proof(token a)
//     B runs now, too
//
// This costs one round trip when two processes first meet. A datagram from before the proof may be a recorded one, so it is
// never accepted. The sender keeps its last datagrams, and sends them once more after a proof.
import Model
import Wire

/// A nonce for a challenge: the run id of the challenging process, and how many challenges it has made before.
struct FreshnessToken: Hashable, Sendable {
    static let byteCount = 16

    var run: RunID
    var number: UInt64

    func encode(into writer: inout ByteWriter) {
        writer.u64(run.rawValue)
        writer.u64(number)
    }

    init(run: RunID, number: UInt64) {
        self.run = run
        self.number = number
    }

    init(_ reader: inout ByteReader) throws(SecurityError) {
        do {
            run = RunID(rawValue: try reader.u64())
            number = try reader.u64()
        } catch { throw .malformedDatagram }
    }
}

/// Seals and opens the datagrams of one process. Each process of a node has exactly one channel, which cannot be copied.
public struct DatagramChannel: ~Copyable {
    /// Number of bytes that encryption adds.
    public static let overhead = DatagramHeader.byteCount + AESGCM.tagBytes
    /// Maximum size of the plain text in a datagram.
    public static let maximumPlain = Limits.datagramBytes - overhead
    /// Number of sent datagrams that are kept, so that they can be sent again to a receiver that dropped them and
    /// answered with a challenge.
    static let keptDatagrams = 16
    /// Maximum number of unanswered challenges. A further challenge replaces the oldest.
    static let challengeLimit = 256

    /// The outcome of an arrived datagram.
    public struct Arrival {
        /// The message, if it is gossip and its sender has proven that it runs.
        public var gossip: [UInt8]?
        /// Sealed datagrams to send back to the address from which this one came, in order.
        public var answers: [[UInt8]] = []
    }

    private struct Sent {
        var plain: [UInt8]
        var address: SocketAddress
    }

    private let run: RunID
    private var sealer: DatagramSealer
    private var opener: DatagramOpener
    /// A ring buffer of the last datagrams that were sent. The next one goes to the index `sentCount % keptDatagrams`.
    private var sent: [Sent?] = []
    private var sentCount = 0
    /// The tokens that other processes have yet to repeat. `asked` lists these processes, oldest first.
    private var challenges: [DatagramOrigin: FreshnessToken] = [:]
    private var asked: [DatagramOrigin] = []
    private var challengeCount: UInt64 = 0

    /// `run` must be random, and new in each process.
    public init(key: ClusterKey, sender: NodeID, run: RunID) throws(SecurityError) {
        let sealer = try DatagramSealer(key: key, origin: DatagramOrigin(sender: sender.short, run: run))
        let opener = try DatagramOpener(key: key)
        self.run = run
        self.sealer = sealer
        self.opener = opener
    }

    public mutating func seal(_ plain: [UInt8], to address: SocketAddress) throws(SecurityError) -> [UInt8] {
        let sealed = try sealer.seal(.gossip, plain[...])
        let place = sentCount % DatagramChannel.keptDatagrams
        if place < sent.count {
            sent[place] = Sent(plain: plain, address: address)
        } else {
            sent.append(Sent(plain: plain, address: address))
        }
        sentCount += 1
        return sealed
    }

    /// Decrypts a datagram. Throws if it is not authentic, or was seen before.
    public mutating func open(_ sealed: ArraySlice<UInt8>, from address: SocketAddress) throws(SecurityError) -> Arrival
    {
        let opened = try opener.open(sealed)
        let origin = opened.header.origin
        var arrival = Arrival()
        var body = ByteReader(opened.plain)
        switch opened.header.kind {
        case .gossip:
            if opened.isFresh {
                arrival.gossip = opened.plain
            } else {
                arrival.answers = [try sealer.seal(.challenge, encoded([challenge(to: origin)]))]
            }
        case .challenge:
            var tokens = [try FreshnessToken(&body)]
            if !opened.isFresh { tokens.append(challenge(to: origin)) }
            arrival.answers = [try sealer.seal(.proof, encoded(tokens))]
            for plain in takeSent(to: address) { arrival.answers.append(try sealer.seal(.gossip, plain[...])) }
        case .proof:
            let token = try FreshnessToken(&body)
            if !opened.isFresh, challenges[origin] == token {
                challenges[origin] = nil
                asked.removeAll { $0 == origin }
                try opener.trust(opened.header)
            }
            if !body.isAtEnd { arrival.answers = [try sealer.seal(.proof, encoded([try FreshnessToken(&body)]))] }
        }
        return arrival
    }

    /// The token that the process `origin` must repeat to prove that it is running.
    private mutating func challenge(to origin: DatagramOrigin) -> FreshnessToken {
        if let token = challenges[origin] { return token }
        if asked.count == DatagramChannel.challengeLimit { challenges[asked.removeFirst()] = nil }
        let token = FreshnessToken(run: run, number: challengeCount)
        challengeCount += 1
        challenges[origin] = token
        asked.append(origin)
        return token
    }

    private func encoded(_ tokens: [FreshnessToken]) -> ArraySlice<UInt8> {
        var writer = ByteWriter(capacity: tokens.count * FreshnessToken.byteCount)
        for token in tokens { token.encode(into: &writer) }
        return writer.bytes[...]
    }

    /// The kept datagrams to this address, oldest first. Each is returned once only, so that repeated challenges cause no
    /// flood.
    private mutating func takeSent(to address: SocketAddress) -> [[UInt8]] {
        var taken: [[UInt8]] = []
        for step in 0..<sent.count {
            let place = (sentCount + step) % sent.count
            guard let datagram = sent[place], datagram.address == address else { continue }
            taken.append(datagram.plain)
            sent[place] = nil
        }
        return taken
    }
}
