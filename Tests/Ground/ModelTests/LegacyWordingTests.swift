// The sentences are copied from what releases up to 0.3.0 stored. They must never change.
import Model
import Testing

@Suite struct LegacyWordingTests {
    @Test(arguments: [
        ("exit code 1", Cause.exited(1)), ("exit code 127: the command was not found", .exited(127)),
        ("killed by signal 9", .signalled(9)), ("timed out", .timedOut), ("cancelled", .cancelled),
        ("out of memory: one of its processes was killed; raise --memory", .outOfMemory),
        ("the stream leaf wrote 2 lines; any earlier answers may belong to other shards", .misalignedAnswers),
        ("the job's client was gone for 1m before it had sent all input", .clientGone),
        ("the merge ended with exit code 1", .other),
    ])
    func aFailureHasTheCauseThatItRecordsOrElseThatOfItsText(text: String, cause: Cause) {
        let old = GatherFailure(shard: 0, node: "n", attempts: 1, error: text)
        #expect(old.cause == cause)
        #expect(old.caused(by: .signalled(2)).cause == .signalled(2))
    }

    @Test func waitsWithoutCausesAreReadFromTheirTexts() {
        let texts = [
            "0 of 3 nodes can take it", "node c is not alive", "2 nodes (a, b) are cordoned", "node a has no tag x=y",
            "the data of the PersistentVolumeClaim db are on node c, and the pod waits for it",
            "the data of the PersistentVolumeClaim db are on a node that has left the cluster",
            "there is no room for the job's data (n0: its disk is nearly full)",
        ]
        #expect(
            WaitReason.list(texts, causes: []).map(\.cause) == [
                .noNodeFits, .nodeDown, .nodeCordoned, .other, .tiedToNode, .claimLost, .noRoom,
            ])
        #expect(WaitReason.list([texts[0]], causes: [.other]).map(\.cause) == [.other])
    }

    @Test func aPodWithoutRecordedFindingsHasThoseOfItsMessage() {
        var status = PodStatus(
            message: "the image a may be outdated, because its registry could not be asked: timeout; "
                + "container app: keeps exiting: exit code 3 (since 1970-01-01T00:00:05Z)")
        let notice = ContainerNotice(container: "app", .crashLoop, "exit code 3", since: 5_000)
        #expect(status.findings == PodFindings(notices: [notice], hasOutdatedImage: true))
        status.recordedFindings.hasOutdatedImage = true
        #expect(status.findings.notices.isEmpty)
    }
}
