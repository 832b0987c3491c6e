// How uploads are cut into pieces, and put together from them.
import Model
import Protocol
import ScatterCore
import Testing
import Wire

@testable import ScatterClient

@Suite struct PieceTests {
    private let mebibyte = 1 << 20

    private func pieces(of bytes: [UInt8], as format: PieceCutter.Format, arrivingBy step: Int) -> [Range<Int>] {
        var cutter = PieceCutter(format)
        while cutter.position < bytes.count { _ = cutter.take(bytes[cutter.position...].prefix(step)) }
        cutter.begin(.plain)
        return cutter.takePieces(in: 0..<bytes.count, at: 0)
    }

    @Test func aFileThatGrowsChangesOnlyItsOwnBlob() {
        func blobs(_ sizes: [Int], arrivingBy step: Int) -> [[UInt8]] {
            var archive: [UInt8] = []
            for (number, size) in sizes.enumerated() {
                archive += TarEntry(path: "f\(number)", kind: .file(bytes: UInt64(size)), mode: 0o644).header
                archive += [UInt8](repeating: 7, count: size + TarEntry.padding(after: UInt64(size)))
            }
            var (cutter, blobs): (ArchiveCutter, [OutgoingBlob]) = (ArchiveCutter(), [])
            for start in stride(from: 0, to: archive.count, by: step) {
                var rest: ArraySlice<UInt8> = archive[start...].prefix(step)
                while !rest.isEmpty { blobs += cutter.take(&rest) }
            }
            let all: [[UInt8]] = (blobs + cutter.finish()).map(\.bytes)
            #expect(all.reduce([], +) == archive)
            return all
        }
        var sizes: [Int] = Array(repeating: 40_000, count: 200)
        sizes[120] = 5 * mebibyte
        let before: [[UInt8]] = blobs(sizes, arrivingBy: 70_001)
        for edited in [3, 119, 121] {
            var grown: [Int] = sizes
            grown[edited] += 5_000
            let changed: [[UInt8]] = blobs(grown, arrivingBy: mebibyte).filter { !before.contains($0) }
            #expect(changed.count == 1 && !changed[0].suffix(1_024).contains(UInt8(ascii: "f")), "\(edited)")
        }
    }

    @Test(arguments: [511, 70_001, .max])
    func onlyTheContentOfFilesMakesPieces(step: Int) {
        var (archive, expected): ([UInt8], [Range<Int>]) = (
            TarEntry(path: "d", kind: .directory, mode: 0o755).header, []
        )
        for size in [0, 255, 256, 512, mebibyte + 300, mebibyte] {
            let name = "d/" + String(repeating: "n", count: size % 400) + "x"
            archive +=
                TarEntry(path: name, kind: .file(bytes: UInt64(size)), mode: 0o644, modified: 1_234_567_891).header
            for start in stride(from: archive.count, to: archive.count + size, by: mebibyte) where size >= 256 {
                expected.append(start..<min(start + mebibyte, archive.count + size))
            }
            archive += [UInt8](repeating: 1, count: size + TarEntry.padding(after: UInt64(size)))
        }
        let found = pieces(of: archive + TarEntry.end, as: .archive, arrivingBy: step)
        #expect(found.filter { $0.lowerBound < archive.count } == expected)
    }

    @Test(arguments: [3, .max])
    func theHeadOfAFileShardDoesNotMoveItsPieces(step: Int) {
        let head = FileShardHead(path: "some/file").encoded
        let found = pieces(of: head + [UInt8](repeating: 0, count: 1_000), as: .fileShard, arrivingBy: step)
        #expect(found == [head.count..<head.count + 1_000])
    }

    @Test func whatIsNoArchiveIsStillTaken() {
        #expect(pieces(of: [UInt8](repeating: 7, count: 2_000), as: .archive, arrivingBy: 100) == [512..<2_000])
    }

    @Test(arguments: 0..<8)
    func aBlobIsItsRemainderAndTheOmittedPieces(choice: Int) throws {
        let blob = (0..<2_000).map { UInt8($0 % 251) }
        let list = [0..<300, 300..<600, 1_000..<1_900].enumerated().map { number, range in
            ContentPiece(.absent, offset: range.lowerBound, count: range.count, isOmitted: choice >> number & 1 == 1)
        }
        let omitted = list.filter(\.isOmitted).flatMap { blob[$0.range] }
        #expect(try [ContentPiece](encoded: list.encoded) == list)
        #expect(list.blob(remainder: list.remainder(of: blob), omitted: omitted) == blob)
        #expect(list.blob(remainder: [], omitted: omitted) == nil)
        #expect(list.reversed().blob(remainder: list.remainder(of: blob), omitted: omitted) == nil)
    }
}
