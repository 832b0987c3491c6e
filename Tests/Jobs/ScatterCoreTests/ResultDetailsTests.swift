import Model
import Testing
import Wire

@testable import ScatterCore

@Suite struct ResultDetailsTests {
    @Test(arguments: [nil, 0, 1_234] as [Int?]) func detailsSurviveStoringAndSelecting(cpu: Int?) throws {
        var writer = ByteWriter()
        writer.raw(ResultBlob.prefix(epoch: 1, serial: 1))
        let heads = (0..<3).map { shard in
            var head = ShardResult(
                shard: shard, state: .done, node: "n", attempts: 1, label: "x", facts: AttemptFacts(output: 1))
            if shard > 0 { head.facts.timing = AttemptTiming(startedAt: 1_800_000_000_000, cpuMilliseconds: cpu) }
            if shard > 1 { head.source = ResultSource(job: "earlier", shard: 9) }
            return head
        }
        for head in heads {
            head.encode(into: &writer)
            writer.u8(UInt8(head.shard))
        }
        let index = try ResultBlob.index(writer.bytes)
        #expect((0..<3).map { index[$0]?.result } == heads && index.count == 3)
        #expect(index.allSatisfy { writer.bytes[ResultBlob.prefixBytes + $0.value.offset] == $0.key })
        #expect(try ResultBlob.index(ResultBlob.select(2..<3, from: writer.bytes)).values.map(\.result) == [heads[2]])
    }
}
