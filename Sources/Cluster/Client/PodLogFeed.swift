// Reads a container's log from any node, no faster than the caller takes it.
import EventLoop
import Model
import Protocol
import Wire

/// Use it only from tasks on the client's loop.
package final class PodLogFeed {
    package enum Part {
        case lines(LogLines)
        /// Says which lines are missing here.
        case missed(String)
    }

    private static let bufferBytes: Int = 1 << 20
    /// A watch shares its connection with other requests, so it cannot pause. It fails when this much is unread.
    private static let watchBytes: Int = 128 << 20
    private static let silentBeats: Int = 10

    private let client: ClusterClient
    private let query: PodLogQuery
    private let changed: LoopCondition = LoopCondition()
    private var stream: RawStream?
    private var watch: WatchHandle?
    private var decoder: FrameDecoder = FrameDecoder(limit: LogFrame.largestBytes)
    private var end: CoterieError?
    /// Counts waits instead of reading the clock, because the caller may block the loop for as long as it likes.
    private var silence: Int = 0

    package init(_ query: PodLogQuery, from client: ClusterClient) {
        self.client = client
        self.query = query
    }

    /// Passes the log to `take`, and returns at its end.
    package func read(_ take: (Part) async throws(CoterieError) -> Void)
        async throws(CoterieError)
    {
        defer {
            stream.take()?.close()
            watch.take()?.cancel()
        }
        if try await !openStream() { startWatch() }
        while true {
            let frame: Frame = try await nextFrame()
            switch LogFrame(rawValue: frame.kind) {
            case .lines where !frame.payload.isEmpty: try await take(.lines(LogLines(frame.payload)))
            case .packedLines:
                try await take(
                    .lines(LogLines(LinkCompression.decompress(frame.payload, limit: LogFrame.largestBytes))))
            case .missed: try await take(.missed(String(decoding: frame.payload, as: UTF8.self)))
            case .end where frame.payload.isEmpty: return
            case .end: throw refusal(frame.payload)
            default: break
            }
        }
    }

    /// Makes ``read(_:)`` throw once it has passed on what has arrived.
    package func fail(_ error: CoterieError) {
        end = end ?? error
        stream?.close()
        watch?.cancel()
        changed.signal()
    }

    /// Returns false if there is no stream, as at a node's limit of them. A watch then has the log, or the reason for its
    /// absence.
    private func openStream() async throws(CoterieError) -> Bool {
        // Reach the cluster first, because that may take longer than the dial's short timeout.
        _ = try await client.query(.version)
        let failure: CoterieError? = await waitFor { done in
            client.dial("\(query.pod)/\(PodService.log.name)", timeout: min(client.timeout, .seconds(5))) { [self] in
                do throws(CoterieError) { begin(try $0.get()) } catch { return done(error) }
                done(nil)
            }
        }
        if let failure, failure.code == .notAllowed { throw failure }
        return failure == nil
    }

    private func begin(_ stream: RawStream) {
        self.stream = stream
        let lost = CoterieError(.unavailable, "the connection to the node of \(query.pod) was lost")
        stream.start(
            onBytes: { [weak self] in self?.received($0) }, onEnd: { [weak self] in self?.fail(lost) },
            onClose: { [weak self] _ in self?.fail(lost) })
        let compresses: Bool = stream.mayLeaveMachine(isDirect: client.hasDirectRoutes)
        stream.write(LogFrame.start.encoded(Array(Query.podLog(query).path.utf8), channel: compresses ? 1 : 0))
    }

    private func startWatch() {
        watch = client.startWatch(
            .podLog(query),
            onItem: { [weak self] in self?.received(LogFrame.lines.encoded(LogLines(document: $0).bytes)[...]) },
            onEnd: { [weak self] error in
                if let error { self?.fail(error) } else { self?.received(LogFrame.end.encoded()[...]) }
            })
        watch?.onMissed { [weak self] in self?.received(LogFrame.missed.encoded(Array($0.utf8))[...]) }
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        silence = 0
        decoder.feed(bytes)
        if decoder.pendingBytes > PodLogFeed.bufferBytes { stream?.pauseReading() }
        if decoder.pendingBytes > PodLogFeed.watchBytes {
            fail(CoterieError(.tooLarge, "the log was not read in time", hint: "ask for fewer lines"))
        }
        changed.signal()
    }

    private func nextFrame() async throws(CoterieError) -> Frame {
        while true {
            do { if let frame = try decoder.next() { return frame } } catch {
                throw CoterieError(.failed, "the node of \(query.pod) sent a malformed log: \(error)")
            }
            if let end { throw end }
            silence += 1
            guard stream == nil || silence <= PodLogFeed.silentBeats else {
                throw CoterieError(.unavailable, "the node of \(query.pod) has stopped answering")
            }
            stream?.resumeReading()
            await changed.wait(atMost: LogFrame.heartbeat, on: client.loop)
        }
    }
}
