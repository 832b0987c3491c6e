// The root's connections to clients. One client feeds the job and takes its result. Others only fetch the result.
import EventLoop
import Model
import ScatterCore

extension GatherRoot {
    /// What the root expects of the client that feeds the job and takes its result.
    enum Attendance {
        /// Nothing more than the input: there is no such client, or the client of a detached job leaves after it.
        case needless
        /// The client is connected or will connect.
        case awaited
        /// The client has most likely left, because an earlier root had the whole input of this detached job.
        case doubtful
        /// The client was gone for too long.
        case givenUp
    }

    func clientConnected(_ stream: any GatherStream) { clients.append(GatherClientLink(self, stream)) }

    /// Called when a client has identified itself as the one that feeds the job.
    func feederArrived(_ link: GatherClientLink, detaches: Bool) {
        // The client has lost its connection and opened a new one. The root may not have noticed the loss yet.
        if let feeder, feeder !== link { feeder.close() }
        feeder = link
        if options.attached { attendance = detaches ? .needless : .awaited }
        patience.stop()
        if !filesComplete { files = [] }
    }

    func feederSentAllFiles() {
        guard !filesComplete else { return }
        filesArrived()
        beginInput()
        carryOut()
    }

    func keepFile(_ path: String, executable: Bool, _ bytes: [UInt8]) {
        guard !filesComplete else { return }
        do throws(CoterieError) {
            if files.last?.path != path {
                guard files.count < GatherLimits.fileCount else {
                    throw CoterieError(.tooLarge, "more than \(GatherLimits.fileCount) files")
                }
                files.append(try GatherShippedFile(path: path, executable: executable, scratch: options.scratch))
            }
            try files.last?.content.append(bytes)
        } catch {
            fail(error.message)
        }
    }

    func waitForClient() {
        let span: TimeSpan
        switch attendance {
        case .needless, .givenUp: return
        // Also applies at the start of the job: the client that created the job connects at once or never.
        case .awaited: span = options.clientPatience
        case .doubtful: span = min(options.clientPatience, GatherRootOptions.orphanPatience)
        }
        if isOver { return }
        patience.start(after: span) { [weak self] in
            guard let self, feeder == nil else { return }
            report("root: the client is gone")
            if phase == .running, attendance == .doubtful {
                fail("the node of the job's root was lost, and its input and files with it: run the scatter again")
            } else if phase == .running {
                cancelReason = "the job's client was gone for \(span)"
                machine.cancel()
                carryOut()
            }
            attendance = .givenUp
            deliverOrEnd()
        }
    }

    /// Checks whether this root replaces an earlier one whose client has left. A detached client leaves when the root
    /// has all input, so a new root would wait for that input in vain.
    func askForEarlierRoot() {
        transport.gather(options.gather) { [weak self] result in
            guard let self, feeder == nil, !isStopping, case .success(let document) = result else { return }
            // Only a root sets the job's `milliseconds`, so a value above zero proves that an earlier root has run.
            guard document["options"]?["detach"] == "true", document["milliseconds"]?.intValue ?? 0 > 0 else { return }
            attendance = .doubtful
            waitForClient()
        }
    }

    func clientGone(_ link: GatherClientLink) {
        clients.removeAll { $0 === link }
        if feeder === link {
            feeder = nil
            waitForClient()
        }
        deliverOrEnd()
        exitIfServed()
    }
}

final class GatherClientLink {
    private unowned let root: GatherRoot
    private(set) var channel: GatherChannel?
    private var isKnown = false
    private var fetches = false
    private(set) var detaches = false
    private var sent: UInt64 = 0
    /// The number of result bytes that the client has passed on.
    private(set) var consumed: UInt64 = 0
    private var saidTaken = false
    private var saidResultEnd = false
    private var saidFinal = false

    init(_ root: GatherRoot, _ stream: any GatherStream) {
        self.root = root
        let channel = GatherChannel(
            stream, loop: root.loop, onMessage: { [weak self] message in self?.received(message) },
            onClosed: { [weak self] _ in self?.gone() })
        channel.onDrain = { [weak self] in self?.pump() }
        self.channel = channel
    }

    /// True if the client takes the result and has received all of it.
    func hasAll(_ total: UInt64) -> Bool { isKnown && !detaches && saidResultEnd && consumed >= total }

    private func received(_ message: GatherMessage) {
        guard isKnown else {
            guard case .clientHello(let fetches, let detaches, let offset) = message else {
                channel?.fail("it did not say who it is")
                return
            }
            isKnown = true
            self.fetches = fetches
            self.detaches = detaches
            (sent, consumed) = (offset, offset)
            if !fetches { root.feederArrived(self, detaches: detaches) }
            channel?.send(
                .clientWelcome(
                    instance: root.instance, inputTaken: root.spool?.count ?? 0, filesTaken: root.filesComplete,
                    inputEnded: root.machine.inputEnded))
            pump()
            return
        }
        switch message {
        case .file(let path, let executable, let bytes, _) where !fetches && isShippable(path):
            root.keepFile(path, executable: executable, bytes)
        case .filesEnd where !fetches: root.feederSentAllFiles()
        case .input(let bytes) where !fetches: root.takeInput(bytes)
        case .inputEnd where !fetches:
            root.endInput()
            pump()
        case .consumed(let count):
            consumed = max(consumed, min(count, sent))
            if !fetches && !detaches { root.results?.forget(before: consumed) }
            root.considerHolding()
            root.deliverOrEnd()
            pump()
        case .done:
            close()
            gone()
        case .alive: break
        case .file, .filesEnd, .input, .inputEnd, .clientHello, .clientWelcome, .inputTaken, .result, .resultEnd,
            .progress, .nodes, .final,
            .leafHello, .ask, .output, .ended, .leafWelcome, .shard, .shardInput, .shardInputEnd, .cancel, .stop,
            .employ:
            channel?.fail("it said what only others say")
        }
    }

    /// Sends as much as the connection takes: the result, its end, and the end of the job.
    func pump() {
        guard isKnown, channel != nil else { return }
        if !saidTaken && root.machine.inputEnded && !fetches {
            saidTaken = true
            channel?.send(.inputTaken)
        }
        if !detaches {
            while let channel, let results = root.results, !channel.isCongested, sent < results.available {
                do throws(CoterieError) {
                    let bytes = try results.read(at: sent, limit: GatherLimits.chunkBytes)
                    guard !bytes.isEmpty else { break }
                    sent += UInt64(bytes.count)
                    channel.send(.result(bytes))
                } catch {
                    return root.fail(error.message)
                }
            }
            if let end = root.end, sent >= end.resultBytes, !saidResultEnd {
                saidResultEnd = true
                channel?.send(.resultEnd(end.resultBytes))
                root.deliverOrEnd()
            }
        }
        if let end = root.finalEnd, !saidFinal, detaches || hasAll(end.resultBytes) {
            saidFinal = true
            channel?.send(.final(end))
        }
    }

    func beat(_ progress: GatherProgress) {
        guard isKnown, !saidFinal else { return }
        channel?.send(.progress(progress))
        if root.options.tellsNodes, !fetches, !detaches { channel?.send(.nodes(root.machine.nodeShares)) }
        pump()
    }

    private func gone() {
        channel = nil
        root.clientGone(self)
    }

    func close() {
        channel?.close()
        channel = nil
    }
}
