// The root's connections: greetings, the messages of leaves, heartbeats, and leaves that are lost or give up.
import Model
import ScatterJobs

extension RootMachine {
    /// The most attempts in one `release` message.
    private static let releaseLimit: Int = 10_000

    func position(of leaf: LeafID) -> Int? {
        let at: Int = links.partitioningIndex { $0.id >= leaf }
        return at < links.count && links[at].id == leaf ? at : nil
    }

    mutating func send(_ message: GatherMessage, to leaf: LeafID) { effects.append(.send(message, to: leaf)) }

    /// Registers a new connection of a leaf or a client, and returns its id.
    public mutating func connected() -> LeafID {
        lastLink += 1
        links.append(RootLink(id: LeafID(lastLink)))
        return LeafID(lastLink)
    }

    public mutating func received(_ message: GatherMessage, from leaf: LeafID, now: MonotonicTime) {
        guard let at = position(of: leaf) else { return }
        switch message {
        case .leafHello(let pod, let node) where unsteady.refuses(pod, on: node): disconnected(leaf, now: now)
        case .leafHello(let pod, let node): greeted(at, pod: pod, node: node, now: now)
        case .onNode(let node): links[at].store = node
        case .ask: ask(at, now: now)
        case .started(let attempt):
            links[at].isBlocked = false
            started(attempt, at: at, now: now)
            recordStart(of: attempt, at: leaf, now: now)
        case .returned(let attempts):
            links[at].withheldAsks = 0
            links[at].unsent.subtract(attempts)
            links[at].announced.subtract(attempts)
            stopAwaiting(pod: links[at].pod, now: now)
            plan.returned(attempts, by: leaf, now: now)
        case .checkpointStored(let id, let isProgress): checkpointStored(by: id, isProgress: isProgress, at: leaf)
        case .redialling: lose(leaf, isSilent: true, now: now)
        case .leaving:
            if links[at].readyAt == nil { starts?.leaves.leaving(links[at]) }
            links[at].withheldAsks = 0
            for attempt in plan.attempts where attempt.leaf == leaf { attempts[attempt.id]?.isStopped = true }
            review(now: now)
            plan.leaving(leaf, now: now)
        case .offer(let attempt, let shard, let number):
            offered(attempt, shard: shard, number: number, at: at, now: now)
        case .output(let attempt, let bytes):
            if attempt == .setup {
                links[at].setupOutput = String(ending: bytes, limit: GatherFailure.standardErrorBytes)
            }
            output(bytes, of: attempt, from: leaf)
        case .storedOutput(let attempt, let blobs): stored(blobs, of: attempt, from: leaf)
        case .inputWanted(let attempt, let shard):
            links[at].announced.insert(attempt)
            enqueue(.input(attempt, shard: shard), at: at)
        case .inspection(let inspection): inspect(inspection, at: at, now: now)
        case .direct(let message): effects.append(.direct(message, from: leaf))
        case .finished(let attempt, let outcome, let facts):
            endOutage(at: at, now: now)
            ended(attempt, outcome, facts, at: at, now: now)
        case .giveUp(let why, let standardError): gaveUp(at, why, standardError: standardError, now: now)
        case .alive:
            links[at].isBlocked = false
            heardHeartbeat(at: at, now: now)
        case .queued:
            links[at].isBlocked = true
            review(now: now)
            plan.blocked(leaf)
            heardHeartbeat(at: at, now: now)
        default: disconnected(leaf, now: now)
        }
    }

    private mutating func greeted(_ at: Int, pod: String, node: String, now: MonotonicTime) {
        if links[at].phase == .connected { links[at].phase = .greeted }
        links[at].pod = pod
        // A leaf without a node name counts as a node of its own, named after its pod.
        links[at].node = node.isEmpty ? pod : node
        if links[at].isDismissed { send(.stop, to: links[at].id) } else { welcome(at, now: now) }
    }

    /// Welcomes the leaf once the job's files are stored.
    mutating func welcome(_ at: Int, now: MonotonicTime) {
        guard links[at].phase == .greeted, !links[at].isDismissed, hasFiles else { return }
        let leaf: LeafID = links[at].id
        links[at].phase = .welcomed
        plan.connected(leaf, node: links[at].node)
        if ScatterPods.isLeaf(links[at].pod, of: jobID) { starts?.leaves.connected(links[at], now: now) }
        send(.durable(epoch: epoch), to: leaf)
        beginNextTransfer(at)
    }

    mutating func ask(_ at: Int, now: MonotonicTime) {
        if silent.needsPlacement { stopAwaiting(pod: links[at].pod, now: now) } else { review(now: now) }
        links[at].readyAt = links[at].readyAt ?? now
        guard !unsteady.avoids(links[at].node) else { return links[at].withheldAsks += 1 }
        plan.ask(links[at].id, node: links[at].node, store: links[at].store, now: now)
    }

    /// The pod has reported every attempt that it has from earlier connections. That may allow the root to dispatch.
    mutating func stopAwaiting(pod: String, now: MonotonicTime) {
        review(now: now)
        silent.returned(pod: pod, machine: &plan, now: now)
        review(now: now)
    }

    /// Lets a leaf drop results that are committed, or were sent to the client of a direct shard.
    public mutating func release(_ attempts: [AttemptID], at leaf: LeafID) {
        guard position(of: leaf) != nil else { return }
        for start in stride(from: 0, to: attempts.count, by: RootMachine.releaseLimit) {
            send(.release(Array(attempts[start...].prefix(RootMachine.releaseLimit))), to: leaf)
        }
    }

    /// Tells the leaves to stop, because every outcome is committed.
    public mutating func dismissLeaves() {
        for at in links.indices {
            links[at].isDismissed = true
            if links[at].phase != .connected { send(.stop, to: links[at].id) }
        }
    }

    // MARK: - Lost leaves

    /// Sends heartbeats, and closes the connections that have been silent for too long.
    /// - Parameter silence: returns the time since the last bytes arrived on a connection.
    public mutating func beat(silence: (LeafID) -> TimeSpan, now: MonotonicTime) {
        for leaf in links.map(\.id) {
            if silence(leaf) > settings.leafSilence {
                lose(leaf, isSilent: true, now: now)
            } else {
                send(.alive, to: leaf)
            }
        }
        reviewSlowAttempts(now: now)
        reviewStarts(now: now)
        sendNotes()
        if phase != .dispatching || plan.options.cap != nil { review(now: now) }
        plan.recallBeyondCap()
    }

    /// The connection has ended, or the driver wants it closed.
    public mutating func disconnected(_ leaf: LeafID, now: MonotonicTime) { lose(leaf, isSilent: false, now: now) }

    private mutating func lose(_ leaf: LeafID, isSilent: Bool, now: MonotonicTime) {
        guard let at = position(of: leaf) else { return }
        // The leaf may have started its next shard, and its `started` message may have been lost.
        if let next = plan.nextQueued(at: leaf), links[at].mayRun(next), attempts[next]?.isWatched != true {
            started(next, at: at, now: now)
        }
        let link: RootLink = links.remove(at: at)
        effects.append(.close(leaf))
        startEnded(with: link, now: now)
        review(now: now)
        silent.disconnected(
            leaf, pod: link.pod, node: link.node, isSilent: isSilent,
            isOverdue: outages.isOverdue(link.pod), mayRun: link.mayRun,
            machine: &plan, now: now)
        beginOutage(of: link, isSilent: isSilent, now: now)
    }

    // MARK: - Leaves that cannot run the job

    private mutating func gaveUp(_ at: Int, _ why: String, standardError: String, now: MonotonicTime) {
        let report = LeafFailure(
            leaf: links[at].id, pod: links[at].pod, node: links[at].node, why: why, standardError: standardError,
            output: links[at].setupOutput)
        starts?.leaves.forget(report.pod)
        if settings.isPlacedByLeader, plan.isPreparing(report.leaf), ScatterPods.isLeaf(report.pod, of: jobID) {
            effects.append(.checkPod(report))
        } else {
            blame(report, now: now)
        }
    }

    /// A leaf's failure is ignored if the cluster has meanwhile removed its pod, because it then says nothing about the
    /// job.
    /// - Parameter placement: nil if it could not be read.
    public mutating func podChecked(for report: LeafFailure, in placement: PodPlacement?, now: MonotonicTime) {
        if let wanted = placement?.wantedPods, wanted[report.pod] != report.node { return }
        blame(report, now: now)
    }

    private mutating func blame(_ report: LeafFailure, now: MonotonicTime) {
        let lastLine: Substring? = report.standardError.split(separator: "\n").last
        review(now: now)
        let wasPreparing: Bool = plan.isPreparing(report.leaf)
        if plan.failedToPrepare(report.leaf, why: report.why + (lastLine.map { ": \($0)" } ?? ""), now: now) {
            failedSetup = failedSetup ?? report
        } else {
            fail(by: report, sparesRunning: wasPreparing, now: now)
        }
    }
}
