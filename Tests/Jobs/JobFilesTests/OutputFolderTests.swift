import JobFiles
import Model
import Testing
import Wire

private func file(_ path: String, _ text: String = "x") -> TreeFile {
    TreeFile(entry: TarEntry(path: path, kind: .file(bytes: 0), mode: 0o4644), source: .bytes(Array(text.utf8)))
}

private func entry(_ path: String, _ kind: TarEntry.Kind) -> TreeFile {
    TreeFile(entry: TarEntry(path: path, kind: kind, mode: 0o555), source: .bytes([]))
}

extension OutputFolder {
    fileprivate func install(_ shard: Int, _ files: [TreeFile]) throws {
        let installation: Installation = try begin(shard: shard)
        try installation.take(archive(files))
        try installation.finish()
    }
}

@Suite struct OutputFolderTests {
    private static let listing = "find . -mindepth 1 -printf '%P %y %s\\n' | sed 's/ d .*/ d/' | sort"

    @Test func shardsShareDirectoriesAndMayComeTwice() throws {
        let box = try Sandbox(
            "mkdir -p leaf/{d,.git} out; echo old >out/a; echo new >leaf/a; echo '*' >leaf/.gitignore")
        let folder = try OutputFolder(path: box.path + "/out")
        for _ in 0..<2 {
            try folder.install(0, ProjectTree(output: box.path + "/leaf").files)
            try folder.install(1, [entry("d", .directory), file("d/e/b", "bb"), entry("d/l", .link(to: "../a"))])
            try folder.install(2, [file("é"), entry("again", .hardLink(to: "é"))])
            try folder.install(3, [file("e\u{301}")])
            try folder.install(4, [])
        }
        #expect(
            try box.sh("cd out; cat d/l; stat -c %A d/e/b | cut -c1-4; ls -A | wc -l; find d | sort")
                == "new\n-rw-\n7\nd\nd/e\nd/e/b\nd/l\n")
    }

    @Test func aConflictNamesBothShardsAndLeavesOutOnlyThatName() throws {
        for (path, name) in [("d/same", "d/same"), ("./d//same", "d/same"), ("d/same/x", "d/same"), ("d", "d")] {
            let box = try Sandbox()
            let folder = try OutputFolder(path: box.path + "/new/out") { "shard \($0) (\($0).jpg)" }
            try folder.install(3, [file("d/same", "first")])
            try folder.install(7, [file(path), file("other")])
            #expect(try box.sh("cd new/out; ls -A . d; cat d/same") == ".:\nd\nother\n\nd:\nsame\nfirst")
            #expect(
                folder.clashes.error?.message
                    == "shard 3 (3.jpg) and shard 7 (7.jpg) both wrote \"\(box.path)/new/out/\(name)\"")
        }
    }

    /// A second link stands for the spelling under which a disk that ignores case finds the first file.
    @Test func namesThatTheDiskTakesForOneAreBothKept() throws {
        let box = try Sandbox()
        let folder = try OutputFolder(path: box.path)
        try folder.install(0, [file("d/Sox2", "mouse"), file("gene", "file")])
        try box.sh("ln d/Sox2 d/SOX2; ln gene GENE")
        for _ in 0..<2 { try folder.install(1, [file("d/SOX2", "human"), file("GENE/a", "below")]) }
        #expect(try box.sh("cat d/SOX2 d/SOX2.~shard-1~ GENE GENE.~shard-1~/a") == "mousehumanfilebelow")
        #expect(
            folder.clashes.error?.message
                == "this disk takes \"\(box.path)/d/SOX2\" of shard 1 for \"\(box.path)/d/Sox2\" of shard 0, "
                + "so it is saved as \"\(box.path)/d/SOX2.~shard-1~\", and 1 more file clashes")
        try box.sh("rm d/SOX2 GENE")
        #expect(folder.otherFilesWarning() == nil)
    }

    @Test func suchNamesOfOneShardAreBothKept() throws {
        let box = try Sandbox()
        let folder = try OutputFolder(path: box.path)
        let bytes: [UInt8] = try archive([file("Sox2", "mouse"), file("SOX2", "human")])
        let installation = try folder.begin(shard: 4)
        try installation.take(Array(bytes.prefix(1_024)))
        try box.sh("cd .coterie-*; ln Sox2 SOX2")
        try installation.take(Array(bytes.dropFirst(1_024)))
        try box.sh("rm .coterie-*/SOX2")
        try installation.finish()
        #expect(try box.sh("ls -A; cat *") == "SOX2.~shard-4-2~\nSox2\nhumanmouse")
        #expect(
            folder.clashes.error?.message.contains("/SOX2\" of shard 4 for \"\(box.path)/Sox2\" of shard 4") == true)
    }

    @Test func similarNamesAreNoClashOnADiskThatTellsThemApart() throws {
        let box = try Sandbox()
        for _ in 0..<2 {
            let folder = try OutputFolder(path: box.path)
            try folder.install(0, [file("Sox2"), file("é"), file("a."), entry("b", .hardLink(to: "Sox2"))])
            try folder.install(1, [file("SOX2"), file("sox2"), file("e\u{301}"), file("a"), file("c:\\NUL")])
            #expect(folder.clashes.error == nil)
        }
        #expect(try box.sh("ls -A | wc -l") == "9\n")
    }

    @Test func aBatchEndsAtItsFirstDamagedArchiveAndLeavesNothingHidden() throws {
        let box = try Sandbox()
        let folder = try OutputFolder(path: box.path)
        let archives: [[UInt8]] = try [
            archive([file("d/a", "first")]), archive([file("d/a", "second"), file("b")]), archive([file("d/c")]),
            Array(archive([file("whole"), file("half", "text")]).prefix(1_538)), archive([file("later")]),
        ]
        #expect(throws: CoterieError.self) { try folder.install(archives.enumerated().map { ($0, $1) }) }
        #expect(try box.sh(Self.listing) == "b f 1\nd d\nd/a f 5\nd/c f 1\n")
        #expect(folder.clashes.error != nil)
    }

    @Test func nothingAppearsBeforeTheArchiveIsWhole() throws {
        let box = try Sandbox("echo old >a")
        let folder = try OutputFolder(path: box.path)
        let bytes: [UInt8] = try archive([file("a", "new"), file("d/b")])
        for count in [0, 514, 1_024, 1_537, 2_048] {
            let installation = try folder.begin(shard: 0)
            try installation.take(Array(bytes.prefix(count)))
            #expect(try box.sh("ls; cat a") == "a\nold\n")
            if count != 1_537 { #expect(throws: CoterieError.self) { try installation.finish() } }
        }
        #expect(try box.sh("ls -A; cat a") == "a\nold\n")
    }

    @Test func nothingIsWrittenOutside() throws {
        let box = try Sandbox(
            "mkdir out beside; echo kept >beside/f; ln -s ../beside out/dir; ln -s ../beside/f out/file")
        let folder = try OutputFolder(path: box.path + "/out")
        let before: String = try box.sh(Self.listing)
        let archives: [[TreeFile]] = [
            [file("../f")], [file(box.path + "/beside/f")], [file("a/../../../f")], [file("dir/f")],
            [file("dir/new/f")],
            [entry("up", .link(to: "../beside"))], [entry("here", .link(to: ".")), file("here/f")],
            [entry("hard", .hardLink(to: "../../beside/f"))], [file(String(repeating: "a/", count: 1_000) + "f")],
        ]
        for (shard, files) in archives.enumerated() {
            #expect(throws: CoterieError.self, "\(shard)") { try folder.install(shard, files) }
        }
        for files in archives.prefix(6) {
            #expect(throws: CoterieError.self) { try TreeWriter(into: box.path + "/out").take(archive(files)) }
        }
        #expect(try box.sh(Self.listing) == before)
        // A link in the place of a file is replaced, not followed.
        try folder.install(0, [file("file", "new\n")])
        #expect(try box.sh("cat out/file beside/f") == "new\nkept\n")
    }
}
