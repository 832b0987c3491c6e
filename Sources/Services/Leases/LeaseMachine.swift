// Leases with fencing tokens, as a deterministic state machine (Gray and Cheriton, "Leases", 1989; the token is
// Chubby's sequencer, Burrows 2006). A lease is a key that at most one holder has, until a deadline that
// renewals postpone:
//
//            acquire: token = log index of the grant        renew, or acquire by the holder
//     free ───────────────────────────────────────▶ held ──┐
//      ▲                                             │  ▲──┘
//      └─────────── release, or deadline over ───────┘
//
// A revoked lease accepts no renewal, but stays taken until it is released or its deadline passes: its holder may still
// be working.
//
// For example, with two candidates for one lock:
//
//     log entry   log time   command                      result
//     7           0 s        acquire "lock" for a, 5 s    granted, token 7
//     8           1 s        acquire "lock" for b, 5 s    held by a
//     9           5 s        acquire "lock" for b, 5 s    granted, token 9; token 7 is lost
//
// At most one token of a key is valid at a time, and a later grant has a higher token. So a resource is safe from a
// holder that was suspended, if it refuses tokens lower than the highest it has seen. The machine does not guarantee
// that the former holder has stopped. For that, the holder watches its own deadline in `ElectionView`: the time at
// which it sent its last successful request, plus 7/8 of the TTL.
import Model
import Wire

/// All leases of a cluster. Times are log time in milliseconds, which passes only while there is a leader. So no lease
/// ends while its holder is unable to renew it.
public struct LeaseMachine: Sendable {
    public static let version: UInt8 = 1
    /// Adds a flag to each held lease. Written only while a lease is revoked, which needs feature level 2.
    private static let versionWithRevocations: UInt8 = 2
    /// The prefix of keys that stand for elections: `election/NAME`.
    public static let electionPrefix = "election/"

    struct Entry: Sendable {
        /// The current holder. Nil while the lease is free; the entry then only remembers the last token.
        var holder: LeaseHolder?
        var token: UInt64
        var ttl: UInt64
        /// Log time at which the lease ends, if it is held.
        var deadline: UInt64
        var isRevoked = false

        func accepts(_ token: UInt64) -> Bool { holder != nil && !isRevoked && self.token == token }
    }

    private struct Deadline: Sendable, Comparable {
        var time: UInt64
        var key: String
        var token: UInt64

        /// Equal times are ordered by token, so that the order never depends on hashing.
        static func < (a: Self, b: Self) -> Bool { (a.time, a.token) < (b.time, b.token) }
    }

    var entries: [String: Entry] = [:]
    public var count: Int { entries.count }
    public private(set) var heldCount = 0
    private(set) var lastToken: UInt64 = 0
    /// A heap with the deadlines of all held leases. Items may be outdated, but the first one never is: see
    /// ``settle()``.
    private var deadlines = MinimumHeap<Deadline>()
    private var freed: Set<String> = []
    private var passed: Set<String> = []

    public init() {}

    // MARK: - Commands

    /// Executes one command. `index` is its position in the log, and `now` is the log time. Neither may ever decrease.
    public mutating func apply(_ command: LeaseCommand, index: UInt64, now: UInt64) -> LeaseResult {
        expire(now: now)
        defer { settle() }
        switch command {
        case .acquire(let key, let holder, let info, let ttl):
            return acquire(key, LeaseHolder(id: holder, info: info), ttl, index: index, now: now)
        case .renew(let key, let token):
            guard var entry = entries[key], entry.accepts(token) else { return lost(key) }
            entry.deadline = max(entry.deadline, now.saturatingAdd(entry.ttl))
            entries[key] = entry
            return .renewed(expiresInMilliseconds: entry.deadline - now)
        case .release(let key, let token):
            guard let entry = entries[key], entry.holder != nil, entry.token == token else { return lost(key) }
            free(key)
            return .released
        case .check(let key, let token):
            guard let entry = entries[key], entry.accepts(token) else { return lost(key) }
            return .valid(expiresInMilliseconds: entry.deadline - now)
        case .revoke(let key, let token):
            guard var entry = entries[key], entry.holder != nil, entry.token == token else { return lost(key) }
            entry.isRevoked = true
            entries[key] = entry
            return .held(view(key, entry, now))
        }
    }

    private func lost(_ key: String) -> LeaseResult { .lost(newest: entries[key]?.token ?? 0) }

    private mutating func acquire(_ key: String, _ holder: LeaseHolder, _ ttl: UInt64, index: UInt64, now: UInt64)
        -> LeaseResult
    {
        if let why = LeaseMachine.violation(key, holder, ttl) { return .refused(.badInput, why) }
        if var entry = entries[key], let present = entry.holder {
            if entry.isRevoked { return .held(view(key, entry, now)) }
            guard present.id == holder.id else { return .held(view(key, entry, now)) }
            // A renewal never shortens the lease, because the holder may already rely on the later deadline.
            entry.holder = holder
            entry.ttl = ttl
            entry.deadline = max(entry.deadline, now.saturatingAdd(ttl))
            entries[key] = entry
            return .granted(token: entry.token, expiresInMilliseconds: entry.deadline - now)
        }
        if entries[key] == nil, entries.count >= LeaseLimits.keys {
            forgetFree()
            guard entries.count < LeaseLimits.keys else {
                return .refused(.busy, "\(LeaseLimits.keys) leases are held, which is the most there may be")
            }
        }
        // The token is the log index. If one log entry contains several grants, the later ones get higher numbers.
        lastToken = max(index, lastToken.saturatingAdd(1))
        let entry = Entry(holder: holder, token: lastToken, ttl: ttl, deadline: now.saturatingAdd(ttl))
        entries[key] = entry
        heldCount += 1
        deadlines.insert(Deadline(time: entry.deadline, key: key, token: entry.token))
        freed.remove(key)
        passed.insert(key)
        return .granted(token: entry.token, expiresInMilliseconds: ttl)
    }

    private static func violation(_ key: String, _ holder: LeaseHolder, _ ttl: UInt64) -> String? {
        if key.isEmpty || key.utf8.count > LeaseLimits.keyBytes {
            return "a key has 1 to \(LeaseLimits.keyBytes) bytes"
        }
        if holder.id.isEmpty || holder.id.utf8.count > LeaseLimits.holderBytes {
            return "a holder's id has 1 to \(LeaseLimits.holderBytes) bytes"
        }
        if holder.info.count > LeaseLimits.infoPairs
            || holder.info.contains(where: { max($0.key.utf8.count, $0.value.utf8.count) > LeaseLimits.infoBytes })
        {
            return
                "a holder has at most \(LeaseLimits.infoPairs) pairs of information of \(LeaseLimits.infoBytes) bytes"
        }
        if ttl < LeaseLimits.minimumTTLMilliseconds || ttl > LeaseLimits.maximumTTLMilliseconds {
            return "the time to live is from 100ms to 1h"
        }
        return nil
    }

    /// Makes room by forgetting the oldest quarter of the free keys, with their last tokens. Future tokens of these
    /// keys are still higher, because tokens increase across all keys.
    private mutating func forgetFree() {
        let free = entries.filter { $0.value.holder == nil }.sorted { $0.value.token < $1.value.token }
        for (key, _) in free.prefix(free.count / 4 + 1) { entries[key] = nil }
    }

    private mutating func free(_ key: String) {
        entries[key]?.holder = nil
        entries[key]?.deadline = 0
        entries[key]?.isRevoked = false
        heldCount -= 1
        freed.insert(key)
        passed.insert(key)
    }

    /// Ends all leases, as if each holder had released its lease.
    public mutating func releaseAll() {
        for key in entries.keys.sorted() where entries[key]?.holder != nil { free(key) }
        settle()
    }

    /// Ends the leases whose deadline is at or before `now`.
    public mutating func expire(now: UInt64) {
        settle()
        while let first = deadlines.first, first.time <= now {
            free(first.key)
            settle()
        }
    }

    /// Corrects or removes outdated items at the top of `deadlines`, until the first item is the true deadline of a
    /// held lease. Items become outdated because renewals and releases do not update the heap.
    private mutating func settle() {
        while let first = deadlines.first {
            let entry = entries[first.key]
            let isHeld = entry?.token == first.token && entry?.holder != nil
            if isHeld, let entry {
                if entry.deadline == first.time { break }
                deadlines.replaceFirst(with: Deadline(time: entry.deadline, key: first.key, token: first.token))
            } else {
                deadlines.removeFirst()
            }
        }
        // Leases that were released early leave their items in the heap. Rebuild it when there are too many.
        if deadlines.count > 2 * heldCount + 64 { rebuildDeadlines() }
        precondition(deadlines.isEmpty == (heldCount == 0), "each held lease has a deadline")
    }

    /// Compares all parts of the state with each other, and stops the program if they disagree. Takes time in proportion
    /// to the number of leases, so only tests call it.
    package func checkInvariants() {
        let held = entries.filter { $0.value.holder != nil }
        precondition(heldCount == held.count)
        precondition(entries.values.allSatisfy { $0.holder != nil || !$0.isRevoked }, "only a held lease is revoked")
        precondition(entries.values.allSatisfy { $0.token <= lastToken })
        precondition(Set(entries.values.map(\.token)).count == entries.count, "a token is given once")
        precondition(deadlines.isConsistent(in: ()), "order of the deadlines")
        let times = Dictionary(uniqueKeysWithValues: deadlines.items.map { ($0.token, $0.time) })
        for (key, entry) in held {
            precondition((times[entry.token] ?? .max) <= entry.deadline, "the lease of \(key) ends in time")
        }
    }

    private mutating func rebuildDeadlines() {
        deadlines = MinimumHeap()
        for (key, entry) in entries.sorted(by: { $0.value.token < $1.value.token }) where entry.holder != nil {
            deadlines.insert(Deadline(time: entry.deadline, key: key, token: entry.token))
        }
    }

    // MARK: - Reading

    /// Log time at which the next lease ends, unless its holder renews it.
    public var nextDeadline: UInt64? { deadlines.first?.time }

    /// Keys that became free since the last call and are still free, sorted. Not part of the replicated state.
    public mutating func takeFreed() -> [String] {
        defer { freed = [] }
        return freed.sorted()
    }

    /// Keys whose lease began or ended since the last call, sorted. Not part of the replicated state.
    public mutating func takePassed() -> [String] {
        guard !passed.isEmpty else { return [] }
        defer { passed = [] }
        return passed.sorted()
    }

    /// The current state of a lease. Nil if the key was never leased, or its last lease is forgotten.
    public func lease(_ key: String, now: UInt64) -> LeaseView? { entries[key].map { view(key, $0, now) } }

    /// The name of the pod that holds the election. Nil if there is no holder, its lease is revoked, or it does not run
    /// in a pod.
    public func podThatHolds(_ election: String) -> String? {
        guard let entry = entries[LeaseMachine.electionPrefix + election], !entry.isRevoked else { return nil }
        return entry.holder?.info["pod"]
    }

    /// The command that makes the leader of an election resign; nil if it has none, or is resigning already.
    public func resignation(_ election: String) -> LeaseCommand? {
        let key: String = LeaseMachine.electionPrefix + election
        guard let entry = entries[key], entry.holder != nil, !entry.isRevoked else { return nil }
        return .revoke(key: key, token: entry.token)
    }

    public func isFree(_ key: String) -> Bool { entries[key]?.holder == nil }

    /// Whether an acquire by this holder would have to wait.
    public func isTaken(_ key: String, for holder: String) -> Bool {
        guard let entry = entries[key], let present = entry.holder else { return false }
        return entry.isRevoked || present.id != holder
    }

    /// The leases of this holder that have not ended, with their tokens.
    public func held(by holder: String) -> [(key: String, token: UInt64)] {
        entries.filter { $0.value.holder?.id == holder }.map { ($0.key, $0.value.token) }.sorted { $0.1 < $1.1 }
    }

    /// All known keys that begin with `prefix`, sorted. Includes free keys.
    public func keys(prefix: String) -> [String] { entries.keys.filter { $0.hasPrefix(prefix) }.sorted() }

    private func view(_ key: String, _ entry: Entry, _ now: UInt64) -> LeaseView {
        LeaseView(
            key: key, holder: entry.isRevoked ? nil : entry.holder, token: entry.token, ttlMilliseconds: entry.ttl,
            expiresInMilliseconds: entry.deadline > now ? entry.deadline - now : 0)
    }

    /// The JSON document of a lease:
    /// `{"name","holder":{"id","pod","node"}|null,"token","ttlMilliseconds","expiresInMilliseconds"}`. The name of an
    /// election is its key without the prefix. An unknown key has token 0. The holder of a revoked lease has
    /// `"revoked":true`.
    public func document(_ key: String, now: UInt64) -> JSONValue {
        let view =
            lease(key, now: now)
            ?? LeaseView(key: key, holder: nil, token: 0, ttlMilliseconds: 0, expiresInMilliseconds: 0)
        let isElection = key.hasPrefix(LeaseMachine.electionPrefix)
        var holder = JSONValue.null
        if let present = entries[key]?.holder {
            var members: JSONMembers = .pairs([
                "id": .string(present.id), "pod": JSONValue(present.info["pod"]),
                "node": JSONValue(present.info["node"]),
            ])
            for (name, value) in present.info.sorted(by: { $0.key < $1.key })
            where !["id", "pod", "node", "revoked", LeaseHolder.waitedKey].contains(name) {
                members.text(name, value)
            }
            members.flag("revoked", entries[key]?.isRevoked == true)
            holder = .object(members)
        }
        return [
            "name": .string(isElection ? String(key.dropFirst(LeaseMachine.electionPrefix.count)) : key),
            "holder": holder,
            "token": JSONValue(view.token),
            "ttlMilliseconds": JSONValue(view.ttlMilliseconds),
            "expiresInMilliseconds": JSONValue(view.expiresInMilliseconds),
        ]
    }

    /// The JSON document `{"elections":[…]}` with all elections, sorted by name.
    public func listDocument(now: UInt64) -> JSONValue {
        ["elections": .array(keys(prefix: LeaseMachine.electionPrefix).map { document($0, now: now) })]
    }

    // MARK: - Snapshot

    public func encode(into writer: inout ByteWriter) {
        let hasRevocations = entries.values.contains(where: \.isRevoked)
        writer.u8(hasRevocations ? LeaseMachine.versionWithRevocations : LeaseMachine.version)
        writer.varint(lastToken)
        writer.count(entries.count)
        for (key, entry) in entries.sorted(by: { $0.key < $1.key }) {
            writer.string(key)
            writer.varint(entry.token)
            writer.varint(entry.ttl)
            writer.optional(entry.holder) { $1.encode(into: &$0) }
            writer.varint(entry.deadline)
            if hasRevocations, entry.holder != nil { writer.bool(entry.isRevoked) }
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let start = reader.position
        let version = try reader.u8()
        let hasRevocations = version == LeaseMachine.versionWithRevocations
        guard version == LeaseMachine.version || hasRevocations else {
            throw .invalid(at: start, what: "version of the leases")
        }
        lastToken = try reader.varint()
        let count = try reader.count(max: LeaseLimits.keys, itemBytes: 5)
        entries.reserveCapacity(count)
        var last: String?
        var tokens: Set<UInt64> = []
        for _ in 0..<count {
            let at = reader.position
            let key = try reader.string(max: LeaseLimits.keyBytes)
            if let last, last >= key { throw .invalid(at: at, what: "order of leases") }
            last = key
            var entry = Entry(holder: nil, token: try reader.varint(), ttl: try reader.varint(), deadline: 0)
            entry.holder = try reader.optional { (r: inout ByteReader) throws(WireError) in
                try LeaseHolder(decoding: &r)
            }
            entry.deadline = try reader.varint()
            if hasRevocations, entry.holder != nil { entry.isRevoked = try reader.bool() }
            guard entry.token <= lastToken, tokens.insert(entry.token).inserted else {
                throw .invalid(at: at, what: "token")
            }
            if entry.holder != nil { heldCount += 1 }
            entries[key] = entry
        }
        rebuildDeadlines()
    }
}

extension UInt64 {
    /// Adds two numbers. An overflow gives the highest number, so that a deadline in the far future does not trap.
    func saturatingAdd(_ other: UInt64) -> UInt64 {
        let (sum, overflow) = addingReportingOverflow(other)
        return overflow ? .max : sum
    }
}
