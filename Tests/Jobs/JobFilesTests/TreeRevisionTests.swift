// A tree that is revised must equal one that is unpacked into an empty directory.
import JobFiles
import Model
import Testing
import Wire

@Suite final class TreeRevisionTests {
    private static let listing =
        "{ find . -mindepth 1 -printf '%P %y %m %n %l\\n'; find . -type f -exec grep -H '' {} +; } | sort"
    private let box: Sandbox
    private var numbers: [[UInt8]: Int] = [:]

    init() throws { box = try Sandbox("mkdir tree") }

    private func entry(_ path: String, _ kind: TarEntry.Kind, mode: UInt32 = 0o755, at seconds: Int64 = 1) -> [UInt8] {
        TarEntry(path: path, kind: kind, mode: mode, modified: seconds * 1_000_000_000).header
    }

    private func file(_ path: String, _ text: String = "x", at seconds: Int64 = 1) -> [UInt8] {
        entry(path, .file(bytes: UInt64(text.utf8.count)), mode: 0o640, at: seconds) + text.utf8
            + repeatElement(0, count: TarEntry.padding(after: UInt64(text.utf8.count)))
    }

    @discardableResult
    private func unpack(_ parts: [[UInt8]], into name: String = "tree", over earlier: TreeListing? = nil) throws -> (
        listing: TreeListing?, read: [Int]
    ) {
        let blobs: [[UInt8]] = parts + [TarEntry.end]
        for blob in blobs where numbers[blob] == nil { numbers[blob] = numbers.count }
        let digests = blobs.compactMap {
            ContentDigest(digits: String(repeating: "\(1_000 + numbers[$0, default: 0])", count: 16))
        }
        let revision = try TreeRevision(of: box.path + "/" + name, to: digests, from: earlier)
        for number in revision.wanted { try revision.take(blobs[number]) }
        return (try revision.finish().listing.map { try TreeListing(encoded: $0.encoded) }, revision.wanted)
    }

    @Test func randomEditsGiveTheTreeOfAFreshUnpacking() throws {
        var generator = SeededGenerator(seed: 1)
        func variant(_ name: String) -> [UInt8] {
            let time = Int64.random(in: 1...9, using: &generator)
            return switch generator.next() % 5 {
            case 0: []
            case 1: file(name, "text \(time)", at: time)
            case 2: entry(name, .link(to: "target\(time)"), at: time)
            case 3: entry(name, .directory, mode: 0o750, at: time)
            default: entry(name, .directory, at: time) + file(name + "/inner\(time)", at: time)
            }
        }
        var parts: [[UInt8]] = [entry("d", .directory)] + (1..<6).map { file("d/\($0)") }
        var listing: TreeListing? = try unpack(parts).listing
        for step in 0..<25 {
            let edited = Int.random(in: parts.indices, using: &generator)
            parts[edited] =
                edited == 0
                ? entry("d", .directory, mode: step % 2 == 0 ? 0o700 : 0o711, at: Int64(step + 2))
                : file("d/\(edited)", "step \(step)") + variant("d/v\(edited)")
            let result = try unpack(parts, over: listing)
            #expect(result.read == [edited])
            listing = result.listing
            try box.sh("rm -rf fresh; mkdir fresh")
            try unpack(parts, into: "fresh")
            let describe: String = Self.listing.replacing("%l", with: "%l %T@")
            #expect(try box.sh("diff <(cd tree; \(describe)) <(cd fresh; \(describe)) || true") == "", "step \(step)")
        }
    }

    @Test func anEntryOfSeveralBlobsIsKeptOrWrittenAsAWhole() throws {
        func parts(_ first: String, _ second: String) -> [[UInt8]] {
            let large: [UInt8] = file("large", second)
            return [file("small", first), Array(large.dropLast(512)), Array(large.suffix(512))]
        }
        let kept = try unpack(parts("b", "1"), over: try unpack(parts("a", "1")).listing)
        #expect(try kept.read == [0] && unpack(parts("b", "2"), over: kept.listing).read == [1, 2])
        #expect(try box.sh("cat tree/small tree/large") == "b2")
    }

    @Test func timesFromTheFutureAreMovedAsInAFreshTree() throws {
        let future: Int64 = ArrivalTimes.fileClock / 1_000_000_000 + 1_000
        var listing: TreeListing? = try unpack([file("a", at: future), file("b", at: future + 5)]).listing
        for (time, order) in [(future - 5, "a\nb\n"), (future + 1, "b\na\n"), (1, "a\nb\n")] {
            listing = try unpack([file("a", at: future), file("b", at: time)], over: listing).listing
            #expect(try box.sh("touch now; find tree -newer now; ls -t tree") == order)
        }
    }

    @Test func entriesThatDependOnOthersAreRefused() throws {
        let first: [[UInt8]] = [entry("d", .directory), file("d/a")]
        for edited in [
            first + [file("d/a", "again")], first + [entry("h", .hardLink(to: "d/a"))], [first[1]], first.reversed(),
            [first[0], entry("e", .file(bytes: 1_024)), first[1]],
        ] {
            try box.sh("rm -rf tree; mkdir tree")
            let listing: TreeListing = try #require(try unpack(first).listing)
            #expect(throws: CoterieError.self) { try self.unpack(edited, over: listing) }
        }
        try box.sh("mkdir linked")
        #expect(try unpack(first + [entry("h", .hardLink(to: "d/a"))], into: "linked").listing == nil)
    }
}
