// What a node's file cache evicts, and when a job's files fit.
import Model
import ScatterJobs
import Testing

@testable import JobStores

@Suite struct FileCachePlanTests {
    private let mebibyte = 1 << 20

    /// Sizes are in MiB. Entries whose names are capitals are in use.
    private func plan(_ entries: KeyValuePairs<String, Int>, stored: Int = 0, room: Int = 10_000) -> FileCachePlan {
        FileCachePlan(
            entries: entries.map {
                .init(name: $0, bytes: $1 * mebibyte, owner: "ann", isInUse: $0 == $0.uppercased())
            },
            budget: 100 * mebibyte, stored: stored * mebibyte, room: room * mebibyte)
    }

    @Test func unusedEntriesYieldOldestFirstToStoredDataAndToTheDisk() {
        #expect(plan(["A": 20, "b": 10, "c": 10]).evictions().isEmpty)
        #expect(plan(["A": 20, "b": 10, "c": 10]).evictions(for: 25 * mebibyte) == ["b"])
        #expect(plan(["A": 20, "b": 10, "c": 10], stored: 80).evictions() == ["b", "c"])
        #expect(plan(["b": 5, "c": 8], stored: 80).evictions() == ["b"])
        #expect(plan(["A": 20, "b": 10, "c": 10], room: 250).evictions() == ["b"])
    }

    @Test func onlyAnUnusedAndSimilarEntryOfTheSameOwnerIsRevised() {
        func blobs(_ names: String) -> [Blob] {
            names.map { Blob(digest: ContentDigest(digits: String(repeating: $0, count: 64))!, size: 1, holders: []) }
        }
        var cache: FileCachePlan = plan(["A": 1, "b": 1, "c": 1])
        for (index, names) in ["1234", "1256", "1237"].enumerated() { cache.entries[index].blobs = blobs(names) }
        #expect(cache.predecessor(of: blobs("1234f"), owner: "ann") == "c")
        #expect(cache.predecessor(of: blobs("1234f"), owner: "bob") == nil)
        #expect(cache.predecessor(of: blobs("1f"), owner: "ann") == nil)
    }

    @Test func aJobWaitsOnlyForRoomThatOtherJobsWillFree() {
        func verdict(_ plan: FileCachePlan, _ size: Int, own: Set<String> = [], owner: String = "bob") -> String {
            String("\(plan.verdict(on: size * mebibyte, own: own, owner: owner))".prefix { $0 != "(" })
        }
        #expect(verdict(plan(["a": 50], stored: 100, room: 10), 55) == "fits")
        #expect(verdict(plan(["A": 50]), 55) == "mustWait")
        #expect(verdict(plan(["A": 20], room: 10), 25) == "mustWait")
        #expect(verdict(plan(["A": 20], room: 10), 35) == "doesNotFit")
        #expect(verdict(plan(["A": 50]), 55, own: ["A"]) == "doesNotFit")
        #expect(verdict(plan(["A": 50]), 40) == "fits")
        #expect(verdict(plan(["A": 50]), 40, owner: "ann") == "mustWait")
    }
}
