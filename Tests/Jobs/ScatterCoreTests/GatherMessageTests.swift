import Model
import ScatterCore
import ScatterJobs
import Testing
import Wire

@Suite struct GatherMessageTests {
    private static let blob = Blob(digest: .absent, size: 70, holders: [NodeID(high: 1, low: 2)])

    static let messages: [GatherMessage] = [
        .leafHello(name: "pod", node: "n"), .ask,
        .output(AttemptID(3), [4]), .finished(AttemptID(4), .exited(3), AttemptFacts()),
        .finished(AttemptID(4), .signalled(9), AttemptFacts()),
        .finished(AttemptID(4), .timedOut, AttemptFacts()), .finished(AttemptID(4), .notStarted("x"), AttemptFacts()),
        .finished(AttemptID(4), .impossible("y"), AttemptFacts()),
        .finished(AttemptID(4), .cancelled, AttemptFacts()), .alive, .queued(AttemptID(4)),
        .shard(ShardOrder(attempt: AttemptID(1), shard: 2, total: nil, number: 3, time: .seconds(4), inputBytes: 5)),
        .shard(ShardOrder(attempt: AttemptID(1), shard: 2, total: 9, number: 3, time: nil, inputBytes: 5)),
        .shardInput(AttemptID(6), [7]), .shardInputEnd(AttemptID(8)), .cancel(AttemptID(9), grace: .milliseconds(40)),
        .started(AttemptID(2)), .recall, .returned([AttemptID(3), AttemptID(5)]), .leaving, .redialling,
        .watch(AttemptID(2), crowdLimit: nil), .watch(AttemptID(2), crowdLimit: 8), .proceed(AttemptID(2)),
        .jobUpdated, .checkpointStored(AttemptID(2)), .checkpointStored(AttemptID(2), isProgress: false),
        .finished(AttemptID(2), .crowdedOut(crowdLimit: 4), AttemptFacts()),
        .onNode(blob.holders[0]),
        .stop, .inputWanted(AttemptID(1), shard: 2), .storedOutput(AttemptID(3), [blob, blob]),
        .storedInput(AttemptID(4), [BlobPart(blob, offset: 5, count: 6)]),
    ]

    @Test(arguments: messages) func comesBackAsItWas(message: GatherMessage) throws {
        var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
        decoder.feed(message.encoded)
        let frame = try #require(try decoder.next())
        #expect(try GatherMessage(frame) == message)
        #expect(decoder.pendingBytes == 0)
    }

    @Test(arguments: messages) func aMessageCutShortIsRefused(message: GatherMessage) throws {
        var decoder = FrameDecoder()
        decoder.feed(message.encoded)
        var frame = try #require(try decoder.next())
        switch message {
        // What is left is a shorter piece of bytes.
        case .output, .shardInput: return
        default: break
        }
        guard frame.payload.popLast() != nil else { return }
        #expect(throws: WireError.self) { try GatherMessage(frame) }
    }

    @Test func unknownKindsAreRefused() {
        #expect(throws: WireError.self) { try GatherMessage(Frame(kind: 200, channel: 0, payload: [])) }
    }
}
