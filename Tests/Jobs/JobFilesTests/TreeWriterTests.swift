// What a hostile pod can put into an archive, and what becomes of it on the machine of `coterie cp`.
import Foundation
import JobFiles
import Model
import Testing
import Wire

@Suite struct TreeWriterTests {
    /// Copies entries into the directory `here/copy`, and returns what was left out, or the error.
    private func copy(_ entries: [TarEntry], in here: String) throws -> Int {
        let place = open(here, O_RDONLY | O_DIRECTORY)
        let writer = TreeWriter(into: place, names: (old: "x", new: "copy")) { _, _ in }
        for entry in entries {
            try writer.take(entry.header)
            guard case .file(let bytes) = entry.kind else { continue }
            try writer.take([UInt8](repeating: 65, count: Int(bytes) + TarEntry.padding(after: bytes)))
        }
        try writer.take(TarEntry.end)
        try writer.finish()
        return writer.leftOut
    }

    private func withDirectory(_ body: (String) throws -> Void) throws {
        let path = NSTemporaryDirectory() + "/coterie-tree-" + UUID().uuidString
        try FileManager.default.createDirectory(atPath: path + "/here", withIntermediateDirectories: true)
        try "secret".write(toFile: path + "/secret", atomically: false, encoding: .utf8)
        defer { try? FileManager.default.removeItem(atPath: path) }
        try body(path + "/here")
        #expect(try String(contentsOfFile: path + "/secret", encoding: .utf8) == "secret")
        #expect(try FileManager.default.contentsOfDirectory(atPath: path).sorted() == ["here", "secret"])
    }

    private static let top = TarEntry(path: "./x", kind: .directory, mode: 0o755)
    private static func file(_ path: String) -> TarEntry { TarEntry(path: path, kind: .file(bytes: 5), mode: 0o4640) }
    private static func link(_ path: String, _ target: String) -> TarEntry {
        TarEntry(path: path, kind: .link(to: target), mode: 0o777)
    }

    @Test func filesKeepTheirModesButGiveNobodyElsesRights() throws {
        try withDirectory { (here) throws in
            let closed = TarEntry(path: "x/closed", kind: .directory, mode: 0o500)
            let entries = [
                TreeWriterTests.top, closed, TreeWriterTests.file("x/closed/a"),
                TreeWriterTests.link("x/closed/up", "../b"), TreeWriterTests.file("x/b"),
                TarEntry(path: "x/again", kind: .hardLink(to: "x/b"), mode: 0o640),
            ]
            // The second copy replaces the first. Root writes into closed directories.
            for _ in 0..<(geteuid() == 0 ? 2 : 1) {
                let leftOut = try copy(entries, in: here)
                #expect(leftOut == 0)
            }
            var info = stat()
            #expect(stat(here + "/copy/closed/a", &info) == 0 && info.st_mode & 0o7777 == 0o640)
            #expect(stat(here + "/copy/closed", &info) == 0 && info.st_mode & 0o7777 == 0o500)
            let text = try String(contentsOfFile: here + "/copy/closed/up", encoding: .utf8)
            #expect(text == "AAAAA")
            #expect(stat(here + "/copy/again", &info) == 0 && info.st_nlink == 2)
            chmod(here + "/copy/closed", 0o700)
        }
    }

    /// A slash after U+0600, or before an accent, is no "/" for Swift's String, but it is one for the kernel.
    @Test func aSlashThatIsPartOfACharacterIsASlash() throws {
        try withDirectory { (here) throws in
            let (after, before) = ("x/a\u{600}", "/\u{301}b")
            #expect(throws: CoterieError.self) {
                try copy(
                    [
                        TreeWriterTests.top, TreeWriterTests.link(after, "."),
                        TreeWriterTests.file(after + "/../../secret"),
                    ], in: here)
            }
            #expect(throws: CoterieError.self) {
                try copy([TreeWriterTests.top, TreeWriterTests.file("x/.." + before)], in: here)
            }
            let links = ["." + "\u{600}/../../secret", before].map { TreeWriterTests.link("x/l", $0) }
            let leftOut = try copy([TreeWriterTests.top] + links, in: here)
            #expect(leftOut == 2)
        }
    }

    @Test(arguments: ["x/../../secret", "../secret", "/tmp/secret", "y", "x/a/../../../secret"])
    func aPathThatLeavesTheCopyEndsIt(path: String) throws {
        try withDirectory { (here) throws in
            #expect(throws: CoterieError.self) {
                try copy([TreeWriterTests.top, TreeWriterTests.file(path)], in: here)
            }
        }
    }

    @Test(arguments: ["/etc", "..", "../secret", "../../secret", "a/../../..", "./../secret"])
    func aLinkThatLeadsOutIsLeftOutAndNothingIsWrittenThroughIt(target: String) throws {
        try withDirectory { (here) throws in
            #expect(try copy([TreeWriterTests.top, TreeWriterTests.link("x/l", target)], in: here) == 1)
            #expect(throws: CoterieError.self) {
                try copy(
                    [
                        TreeWriterTests.top, TreeWriterTests.link("x/l", target), TreeWriterTests.file("x/l/secret"),
                    ], in: here)
            }
        }
    }

    @Test func linksInsideAreNoWaysForFiles() throws {
        try withDirectory { (here) throws in
            let entries = [
                TreeWriterTests.top, TreeWriterTests.link("x/here", "."), TreeWriterTests.file("x/here/a"),
            ]
            #expect(throws: CoterieError.self) { try copy(entries, in: here) }
            // A link of the user's own, which leads out, stays as it is.
            try FileManager.default.createSymbolicLink(
                atPath: here + "/copy/own", withDestinationPath: here + "/../secret")
            #expect(throws: CoterieError.self) { try copy([TreeWriterTests.file("x/own")], in: here) }
        }
    }

    @Test func theCopyItselfIsNoLinkAndLinksGetNoSecondNames() throws {
        try withDirectory { (here) throws in
            #expect(try copy([TreeWriterTests.link("x", "secret")], in: here) == 1)
            let deep = TarEntry(path: "x/a", kind: .directory, mode: 0o755)
            let entries = [
                TreeWriterTests.top, deep, TreeWriterTests.link("x/a/l", "../b"),
                TarEntry(path: "x/l", kind: .hardLink(to: "x/a/l"), mode: 0o777),
            ]
            #expect(try copy(entries, in: here) == 1)
        }
    }
}
