import NodeCore
import Testing
import Transport

@testable import NodeFiles

@Suite struct FenceFileTests {
    @Test func aFenceIsReadAsWrittenAndHoldsWhenItIsDamaged() throws {
        let scratch = Scratch()
        #expect(FenceFile.read(scratch.path) == nil)
        let fence = HistoryFence(entry: 1 << 40, leader: "n\"1")
        try writeFileDurably(FenceFile.path(in: scratch.path), FenceFile.encode(fence), mode: 0o600)
        #expect(FenceFile.read(scratch.path) == fence)
        try writeFileDurably(FenceFile.path(in: scratch.path), [0], mode: 0o600)
        #expect(FenceFile.read(scratch.path) != nil)
    }

    @Test func aNewHistoryEndsTheFence() throws {
        let scratch = Scratch()
        let directory = try RefoundingTests.used(scratch.path)
        let fence = HistoryFence(entry: 1, leader: "n1")
        try writeFileDurably(FenceFile.path(in: scratch.path), FenceFile.encode(fence), mode: 0o600)
        #expect(try RefoundingTests.recovery(directory).fence == fence)
        _ = try Refounding.begin(RefoundingTests.contents(), in: directory)
        #expect(try RefoundingTests.recovery(directory).fence == nil)
    }
}
