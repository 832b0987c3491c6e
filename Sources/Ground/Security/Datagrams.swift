// Encrypted datagrams, which carry the gossip. Integers are little-endian.
//
//     version u8 = 2 | kind u8 | sender u64 | run u64 | counter u64 | cipher text | tag, 16 bytes
//     └──────────────────── authenticated, 26 bytes ───────────────┘
//
// A *run* is one process of a node, identified by a random number. Each run of a sender has its own key, derived with
// HKDF-SHA256 from the cluster key, the sender's id and that number (the info is `coterie datagram v2`, sender, run).
// The nonce is the datagram's counter, which begins at 0. So no nonce repeats under one key, not even when a data
// directory is restored from a backup, or when a copy of it runs elsewhere. Encryption adds 42 bytes.
//
// `DatagramChannel` says how a receiver recognises datagrams that were recorded before it started.
import COpenSSL
import Model
import Wire

/// The purpose of a datagram.
enum DatagramKind: UInt8, Sendable {
    case gossip = 0
    /// Asks a sender to prove that it is running now, and is not a recording. The body is a ``FreshnessToken``.
    case challenge = 1
    /// Answers a challenge by repeating its token. A second token may follow, which challenges the other side in turn.
    case proof = 2
}

struct DatagramHeader {
    static let version: UInt8 = 2
    static let byteCount = 26

    var kind: DatagramKind
    var origin: DatagramOrigin
    var counter: UInt64

    init(kind: DatagramKind, origin: DatagramOrigin, counter: UInt64) {
        self.kind = kind
        self.origin = origin
        self.counter = counter
    }

    init(_ sealed: ArraySlice<UInt8>) throws(SecurityError) {
        do {
            var reader = ByteReader(sealed)
            guard try reader.u8() == DatagramHeader.version, let kind = DatagramKind(rawValue: try reader.u8()) else {
                throw WireError.invalid(at: 0, what: "version or kind")
            }
            self.kind = kind
            origin = DatagramOrigin(sender: try reader.u64(), run: RunID(rawValue: try reader.u64()))
            counter = try reader.u64()
        } catch { throw .malformedDatagram }
    }

    func encode(into writer: inout ByteWriter) {
        writer.u8(DatagramHeader.version)
        writer.u8(kind.rawValue)
        writer.u64(origin.sender)
        writer.u64(origin.run.rawValue)
        writer.u64(counter)
    }

    var nonce: [UInt8] {
        var nonce = ByteWriter(capacity: AESGCM.nonceBytes)
        nonce.u32(0)
        nonce.u64(counter)
        return nonce.bytes
    }
}

/// One process of one node, as the header of a datagram names it.
struct DatagramOrigin: Hashable, Sendable {
    /// The first 64 bits of the node's id.
    var sender: UInt64
    var run: RunID

    func key(_ secret: [UInt8]) throws(SecurityError) -> [UInt8] {
        var info = ByteWriter(capacity: 40)
        info.raw("coterie datagram v2".utf8)
        info.u64(sender)
        info.u64(run.rawValue)
        return try KeyDerivation.expand(secret, info: info.bytes, count: AESGCM.keyBytes)
    }
}

/// Encrypts the datagrams that a node sends. Each process of a node has exactly one sealer, which cannot be copied: two
/// copies with the same counter would use a nonce twice, which breaks AES-GCM.
struct DatagramSealer: ~Copyable {
    private let aes: AESGCM
    private let key: [UInt8]
    private let origin: DatagramOrigin
    private var counter: UInt64 = 0

    init(key: ClusterKey, origin: DatagramOrigin) throws(SecurityError) {
        // Swift requires a noncopyable value to be initialised as a whole, after everything that may throw.
        let derived = try origin.key(key.datagramSecret)
        let aes = try AESGCM()
        self.aes = aes
        self.key = derived
        self.origin = origin
    }

    mutating func seal(_ kind: DatagramKind, _ plain: ArraySlice<UInt8>) throws(SecurityError) -> [UInt8] {
        guard plain.count <= DatagramChannel.maximumPlain else {
            throw .limit("a datagram holds \(DatagramChannel.maximumPlain) bytes, not \(plain.count)")
        }
        guard counter < .max else { throw .limit("no counters are left") }
        let header = DatagramHeader(kind: kind, origin: origin, counter: counter)
        var message = ByteWriter(capacity: plain.count + DatagramChannel.overhead)
        header.encode(into: &message)
        var sealed = message.bytes
        // Increase the counter even after a failure, so that no nonce is ever used twice.
        defer { counter += 1 }
        try aes.seal(plain, onto: &sealed, key: key, nonce: header.nonce)
        return sealed
    }
}

/// Decrypts datagrams from other nodes. Every node with the cluster's key could claim any sender id, so the id is only
/// as trustworthy as the members of the cluster.
///
/// The opener remembers at most ``senderLimit`` proven processes, and forgets the one that has been silent longest. A
/// forgotten process must prove again that it runs.
struct DatagramOpener: ~Copyable {
    static let senderLimit = 4_096

    private struct Sender {
        var origin: DatagramOrigin
        var key: [UInt8]
        /// The counter of the datagram with which the sender answered the challenge. Datagrams with a lower counter may
        /// be recordings from before this process started.
        var proof: UInt64
        var window = ReplayWindow()
        // Neighbours in a linked list within the array, from the most recently heard sender to the least
        // recently heard.
        var newer = -1
        var older = -1
    }

    /// An authentic datagram.
    struct Opened {
        var header: DatagramHeader
        var plain: [UInt8]
        /// The sender has proven that it runs, and sent the datagram since then.
        var isFresh: Bool
    }

    private let aes: AESGCM
    private let secret: [UInt8]
    private let limit: Int
    private var senders: [Sender] = []
    /// Where each remembered sender is in `senders`.
    private(set) var places: [DatagramOrigin: Int] = [:]
    private var newest = -1
    private var oldest = -1

    init(key: ClusterKey, senderLimit: Int = DatagramOpener.senderLimit) throws(SecurityError) {
        let aes = try AESGCM()
        self.aes = aes
        secret = key.datagramSecret
        limit = senderLimit
    }

    /// Decrypts a datagram, if it is authentic and was not seen before. A refused datagram changes no state, and uses no
    /// memory except for its own plain text.
    mutating func open(_ sealed: ArraySlice<UInt8>) throws(SecurityError) -> Opened {
        guard sealed.count >= DatagramChannel.overhead, sealed.count <= Limits.datagramBytes else {
            throw .malformedDatagram
        }
        let header = try DatagramHeader(sealed)
        let place = places[header.origin]
        let key: [UInt8]
        if let place {
            // Refuse a repeated datagram before doing any cryptography.
            guard header.counter > senders[place].proof, senders[place].window.admits(header.counter) else {
                throw .replayedDatagram
            }
            key = senders[place].key
        } else {
            key = try header.origin.key(secret)
        }
        guard let plain = aes.open(sealed, header: DatagramHeader.byteCount, key: key, nonce: header.nonce) else {
            throw .forgedDatagram
        }
        // The datagram is authentic. Change state only from here on.
        if let place {
            senders[place].window.remember(header.counter)
            if place != newest {
                unlink(place)
                linkAsNewest(place)
            }
        }
        return Opened(header: header, plain: plain, isFresh: place != nil)
    }

    /// Marks the sender of this proof as running, so that its later datagrams are accepted.
    mutating func trust(_ proof: DatagramHeader) throws(SecurityError) {
        let sender = Sender(origin: proof.origin, key: try proof.origin.key(secret), proof: proof.counter)
        let place: Int
        if senders.count < limit {
            place = senders.count
            senders.append(sender)
        } else {
            place = oldest
            unlink(place)
            places[senders[place].origin] = nil
            senders[place] = sender
        }
        places[sender.origin] = place
        linkAsNewest(place)
    }

    private mutating func unlink(_ place: Int) {
        let newer = senders[place].newer
        let older = senders[place].older
        if newer >= 0 { senders[newer].older = older } else { newest = older }
        if older >= 0 { senders[older].newer = newer } else { oldest = newer }
    }

    private mutating func linkAsNewest(_ place: Int) {
        senders[place].newer = -1
        senders[place].older = newest
        if newest >= 0 { senders[newest].newer = place } else { oldest = place }
        newest = place
    }
}
