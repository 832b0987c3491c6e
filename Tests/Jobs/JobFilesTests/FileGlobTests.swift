import JobFiles
import Model
import ScatterCore
import Testing

extension FileGlob {
    fileprivate static func expand(_ patterns: [String], limit: Int = 1_000) throws -> [String] {
        try expand(patterns, limit: limit, warn: { _ in }).map(\.path)
    }
}

@Suite struct FileGlobTests {
    private func photos() throws -> Sandbox {
        try Sandbox(
            """
            mkdir -p p/sub/deep p/.hidden p/dir.jpg q
            touch p/{b,a,B,10,9,'with space',é,.dot,'[1]'}.jpg p/c.png p/sub/{d.jpg,deep/e.jpg} p/.hidden/f.jpg q/a.jpg
            ln -s a.jpg p/link.jpg; ln -s nothing p/dangling.jpg
            """)
    }

    @Test(arguments: [
        "p/*.jpg", "*/a.jpg", "**/*.jpg", "p/**", "p/**/**/e.jpg", "p/?.*", "p/[!a-b]*", "p/*.{jpg,png}", "p/.*.jpg",
        "{q,p/{sub,.hidden}}/*", "p/\\[*", "p/sub/../*.png",
    ])
    func matchesWhatBashMatches(pattern: String) throws {
        let box = try photos()
        let expected: String = try box.sh(
            "shopt -s globstar; for f in \"$PWD\"/\(pattern); do if [ -f \"$f\" ]; then echo \"$f\"; fi; done | sort -u"
        )
        #expect(try FileGlob.expand([box.path + "/" + pattern]).map { $0 + "\n" }.joined() == expected)
    }

    @Test func namesFoldersAndSeveralPatterns() throws {
        let box = try photos()
        try box.sh("ln -s .. p/sub/loop")
        let paths: [String] = try FileGlob.expand(["p/[1].jpg", "p/sub", "p/**/d.jpg"].map { box.path + "/" + $0 })
        #expect(paths == ["p/[1].jpg", "p/sub/d.jpg", "p/sub/deep/e.jpg"].map { box.path + "/" + $0 })
    }

    @Test(arguments: [(["in"], 1), (["in/**/x"], 1), (["in", "in/b"], 0), (["in/*/x"], 0)])
    func aLinkedFolderIsTakenOrNamed(patterns: [String], skipped: Int) throws {
        let box = try Sandbox("mkdir -p in/a store; touch in/a/x store/x; ln -s ../store in/b")
        var warnings: [String] = []
        let files = try FileGlob.expand(patterns.map { box.path + "/" + $0 }) { warnings.append($0) }
        #expect(files.count == 2 - skipped && warnings.count == skipped)
        #expect(warnings.allSatisfy { $0.hasPrefix("left out the linked folder \"\(box.path)/in/b\"") })
    }

    @Test func aDanglingLinkIsNamed() throws {
        let box = try photos()
        var warnings: [String] = []
        _ = try FileGlob.expand([box.path + "/p/*.jpg", box.path + "/p/[cd]*"]) { warnings.append($0) }
        #expect(warnings == ["left out \"\(box.path)/p/dangling.jpg\": the link leads to no file"])
    }

    @Test(arguments: [
        ("*/a.jpg", ["p/a.jpg", "q/a.jpg"]), ("{p,q}/a.jpg", ["p/a.jpg", "q/a.jpg"]), ("q/*", ["a.jpg"]),
        ("q/a.jpg", ["a.jpg"]), ("p/sub", ["d.jpg", "deep/e.jpg"]), ("q/../p/**/e.jpg", ["sub/deep/e.jpg"]),
        ("p/s*/../*.png", ["c.png"]),
    ])
    func aFileKeepsItsPathBelowTheFixedPart(pattern: String, places: [String]) throws {
        let box = try photos()
        #expect(try FileGlob.expand([box.path + "/" + pattern], warn: { _ in }).map(\.head.path) == places)
    }

    @Test func anInputFileReplacesNoShippedFile() throws {
        let box = try Sandbox("mkdir -p a/d b/g; echo a | tee a/f a/same a/g >b/same; echo b | tee b/f b/d >b/g/x")
        let shipped: [TreeFile] = try ProjectTree(workdir: box.path + "/a").files
        func prepare(_ pattern: String) throws -> [ShardFile] {
            let files = try FileGlob.expand([box.path + "/" + pattern], warn: { _ in })
            return try LocalShard.prepare(files.map(LocalShard.file), beside: shipped).compactMap {
                if case .file(let file) = $0 { file } else { nil }
            }
        }
        for pattern in ["b/f", "b/d", "b/*/x"] {
            let error = #expect(throws: CoterieError.self) { try prepare(pattern) }
            #expect(error?.message.contains("would replace the shipped") == true, "\(pattern)")
        }
        for file in try prepare("a/*") + prepare("b/same") {
            #expect(
                file.head.mode == 0o644 && FileShardHead(decoding: (file.head.encoded + [47, 47])[...]) == file.head)
        }
        #expect(FileShardHead(path: "a/b").encoded == Array("a/b\0".utf8))
    }

    @Test func mistakesAreErrors() throws {
        let box = try photos()
        try box.sh("touch q/$'\\xff'.png")
        #expect(try FileGlob.expand([box.path + "/q/**/*.jpg"]).count == 1)
        for (pattern, message) in [
            ("p/*.gif", "no file matches"), ("none/*", "no file matches"), ("q/*.png", "is not UTF-8"),
            ("p/*", "more than 5 files"), (String(repeating: "{a,b}", count: 40), "limit of 1,024"),
        ] {
            let error = #expect(throws: CoterieError.self) { try FileGlob.expand([box.path + "/" + pattern], limit: 5) }
            #expect(error?.message.contains(message) == true, "\(pattern)")
        }
    }
}
