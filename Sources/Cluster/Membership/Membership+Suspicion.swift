// How a member is declared dead. Two kinds of evidence lead there:
//
// - *Silence* makes a member suspect. Unless it refutes before a timeout, it is dead. Each further accuser shortens the
//   timeout (Lifeguard).
// - *Proof* that the process has ended: refused datagrams, a refused stream, or another process at its address. The
//   proof is checked twice within `evidenceDelay` and then suffices without the long timeout.
//
// A frozen or unreachable member never refuses a datagram, so it always gets the full timeout.
//
// The first evidence starts the clock of a proof. Direct pings check it after a quarter of `evidenceDelay`, and again
// after a further third. The first check also goes through other members. Another process that answers at the member's
// address weighs as much as a refused datagram. A proof that does not suffice in the end is dropped, and normal probing
// continues.
import Model

/// The timer and the accusers of a suspect member.
struct Suspicion: Hashable, Sendable {
    var start: MonotonicTime
    var deadline: MonotonicTime
    /// Distinct accusers in order of arrival. The first one started the suspicion, the others confirm it.
    var accusers: [UInt64]
    var floor: TimeSpan
    var ceiling: TimeSpan
    /// Number of confirmations that shorten the timeout from its maximum, `ceiling`, to its minimum, `floor`. If the
    /// number is 0, the timeout is `floor` from the start.
    var needed: Int

    /// Whether the suspect has received its last ping before the deadline.
    var askedAgain = false
    /// How long before the deadline the suspect receives this last ping.
    var warning: TimeSpan

    var nextAction: MonotonicTime { askedAgain ? deadline : deadline - warning }

    /// Lifeguard's formula with c confirmations of k needed: max(floor, ceiling − (ceiling − floor)·ln(c+1)/ln(k+1)).
    /// The table holds the quotients of logarithms in thousandths.
    mutating func updateDeadline() {
        let shares: [[Int]] = [[1000], [0, 1000], [0, 631, 1000], [0, 500, 792, 1000]]
        let row = shares[min(max(0, needed), 3)]
        let share = row[min(accusers.count - 1, row.count - 1)]
        let range = max(0, ceiling.nanoseconds - floor.nanoseconds)
        deadline = start + TimeSpan(nanoseconds: ceiling.nanoseconds - range / 1000 * Int64(share))
        if share == 1000 { deadline = start + floor }
    }

    mutating func shift(by lag: TimeSpan) {
        start = start + lag
        deadline = deadline + lag
    }
}

/// Evidence that a member's process has ended. Checked until `deadline`, then it either suffices or is dropped.
struct Proof: Hashable, Sendable {
    /// The refusals that this node received itself, weighted as in `refusedByTarget`. Of refused datagrams, only the
    /// first counts, and then at most one for each check (a repeated ping).
    var refusals: Int
    /// Other members whose pings were refused too.
    var reporters: [UInt64] = []
    var checksDone = 0
    var nextCheck: MonotonicTime
    var deadline: MonotonicTime
    /// Whether a check is waiting for a refusal. Each check counts one refusal, even if several datagrams were refused.
    var awaitsRefusal = false

    var nextAction: MonotonicTime { min(nextCheck, deadline) }
    /// Whether the evidence is enough to declare the member dead: two refusals seen by this node, or three when those
    /// that other members report are included.
    var suffices: Bool { refusals >= 2 || refusals + reporters.count >= 3 }

    mutating func shift(by lag: TimeSpan) {
        if nextCheck != .distantFuture { nextCheck = nextCheck + lag }
        deadline = deadline + lag
    }
}

extension Membership {
    /// Updates `watched`, the list of peers with timers, for this peer.
    mutating func watch(_ short: UInt64) {
        let isWatched = peer(short).map { $0.suspicion != nil || $0.proof != nil } ?? false
        watched.setMember(short, isWatched)
    }

    /// Records that `accuser` got no answer from the member. The first accusation makes the member suspect. Accusations
    /// by further members shorten the timeout.
    mutating func suspect(_ short: UInt64, accuser: UInt64, evidence: Evidence, now: MonotonicTime) {
        guard let index = index(of: short), peers[index].member.state.isPresent else { return }
        let incarnation = peers[index].member.incarnation
        let record = Record.suspect(subject: short, incarnation: incarnation, accuser: accuser, evidence: evidence)
        if var suspicion = peers[index].suspicion {
            guard !suspicion.accusers.contains(accuser), suspicion.accusers.count <= suspicion.needed else { return }
            suspicion.accusers.append(accuser)
            suspicion.updateDeadline()
            peers[index].suspicion = suspicion
            broadcast(record, now: now)
            return
        }
        // In a cluster of two, no third member can confirm, so the timeout is the floor at once. A node in poor health
        // gives others more time, since the missing answers may be its own fault.
        let needed = max(0, min(options.suspicionConfirmations, presentCount - 2))
        let floor = min(options.suspicionFloor * healthMultiplier, options.suspicionCeiling)
        var suspicion = Suspicion(
            start: now, deadline: now, accusers: [accuser], floor: floor, ceiling: options.suspicionCeiling,
            needed: needed,
            warning: min(options.probeTimeout, floor / 2))
        suspicion.updateDeadline()
        var member = peers[index].member
        member.state = .suspect
        let proof = peers[index].proof
        replace(index, with: member, now: now)
        peers[index].suspicion = suspicion
        peers[index].proof = proof
        watch(short)
        emit(.suspect, member)
        broadcast(record, now: now)
    }

    /// Handles expired suspicions, and proofs that are due for a check or a decision.
    mutating func runWatched(now: MonotonicTime) {
        for short in watched {
            guard let index = index(of: short) else { continue }
            if var proof = peers[index].proof, proof.nextAction <= now {
                if proof.deadline <= now {
                    peers[index].proof = nil
                    watch(short)
                    if proof.suffices {
                        declareDead(short, evidence: .refused, now: now)
                        continue
                    }
                } else {
                    proof.checksDone += 1
                    proof.nextCheck = proof.checksDone < 2 ? now + options.evidenceDelay / 3 : .distantFuture
                    proof.awaitsRefusal = true
                    peers[index].proof = proof
                    check(peers[index], askOthers: proof.checksDone == 1, now: now)
                }
            }
            guard let suspicion = peers[index].suspicion, suspicion.nextAction <= now else { continue }
            if suspicion.deadline <= now {
                declareDead(short, evidence: .silence, now: now)
            } else {
                // The suspect may have refuted, and all copies of the refutation may have missed this node. Ping it
                // once more: the ping contains the accusation, so the suspect answers with its higher incarnation.
                peers[index].suspicion?.askedAgain = true
                ping(short, at: peers[index].member.address, purpose: .check, timeout: options.probeInterval, now: now)
                pingByStream(peers[index], sequence)
            }
        }
    }

    mutating func declareDead(_ short: UInt64, evidence: Evidence, now: MonotonicTime) {
        guard let peer = peer(short), peer.member.state.isPresent else { return }
        let member = peer.member
        counters.silences.add(now - peer.heard)
        applyDead(
            short, incarnation: member.incarnation, accuser: me.id.short, evidence: evidence, from: me.id.short,
            at: me.address, now: now)
    }

    // MARK: Evidence

    /// Counts refusals that this node received itself. A refused datagram has weight 1, a broken stream whose address
    /// refuses a new connection has weight 2.
    mutating func refusedByTarget(_ short: UInt64, weight: Int, now: MonotonicTime) {
        guard isActive, let index = index(of: short), peers[index].member.state.isPresent else { return }
        if var proof = peers[index].proof {
            guard proof.awaitsRefusal || weight > 1 || proof.refusals == 0 else { return }
            proof.awaitsRefusal = false
            proof.refusals += weight
            peers[index].proof = proof
            return
        }
        startProof(index, refusals: weight, reporter: nil, now: now)
    }

    private mutating func startProof(_ index: Int, refusals: Int, reporter: UInt64?, now: MonotonicTime) {
        peers[index].proof = Proof(
            refusals: refusals, reporters: reporter.map { [$0] } ?? [], nextCheck: now + options.evidenceDelay / 4,
            deadline: now + options.evidenceDelay)
        watch(peers[index].short)
    }

    mutating func processDied(_ short: UInt64, now: MonotonicTime) { refusedByTarget(short, weight: 2, now: now) }

    /// Drops the proof, because the member answered this node or another one: its process is alive.
    mutating func clearProof(_ short: UInt64) {
        guard let index = index(of: short), peers[index].proof != nil else { return }
        peers[index].proof = nil
        watch(short)
    }

    mutating func addressRefused(_ address: SocketAddress, now: MonotonicTime) {
        // If this node pinged the address on behalf of others, report the refusal to them, and do not count it as this
        // node's own evidence.
        var relayed = false
        var rest: [Outstanding] = []
        for item in outstanding {
            if case .relay(let requester, let requesterAddress, let theirs, _) = item.purpose, item.address == address {
                send(.refusal(sequence: theirs, target: item.target), to: requester, at: requesterAddress)
                relayed = true
            } else {
                rest.append(item)
            }
        }
        outstanding = rest
        if relayed { return }
        // Ignore refusals of the pings that check whether a dead member is back: such refusals are expected.
        let asked = outstanding.filter { $0.address == address }
        if !asked.isEmpty, asked.allSatisfy({ $0.purpose == .retryDead }) { return }
        let found = peers.filter { $0.member.address == address && $0.member.state.isPresent }.map(\.short)
        for short in found { refusedByTarget(short, weight: 1, now: now) }
    }

    mutating func refusalReported(_ sequence: UInt64, target: UInt64, by reporter: UInt64, now: MonotonicTime) {
        guard isActive, let position = outstanding.firstIndex(where: { $0.sequence == sequence }),
            outstanding[position].target == target, outstanding[position].asked.contains(reporter),
            let index = index(of: target), peers[index].member.state.isPresent
        else { return }
        if !outstanding[position].nacks.contains(reporter) { outstanding[position].nacks.append(reporter) }
        if peers[index].proof == nil {
            startProof(index, refusals: 0, reporter: reporter, now: now)
        } else if peers[index].proof?.reporters.contains(reporter) == false {
            peers[index].proof?.reporters.append(reporter)
        }
    }

    /// A ping for `asked` was answered by another process, so `asked` no longer runs at that address.
    mutating func otherProcessAnswered(_ sequence: UInt64, asked: UInt64, now: MonotonicTime) {
        guard let position = outstanding.firstIndex(where: { $0.sequence == sequence }),
            outstanding[position].target == asked
        else {
            return
        }
        let item = outstanding[position]
        if case .relay(let requester, let requesterAddress, let theirs, _) = item.purpose {
            outstanding.remove(at: position)
            send(.refusal(sequence: theirs, target: asked), to: requester, at: requesterAddress)
            return
        }
        if case .retryDead = item.purpose {
            outstanding.remove(at: position)
            return
        }
        // The member may have moved. Only its current address counts as evidence.
        guard peer(asked)?.member.address == item.address else { return }
        refusedByTarget(asked, weight: 1, now: now)
    }
}
