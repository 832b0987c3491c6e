import JobFiles
import Model
import Testing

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

    @Test func mistakesAreErrors() throws {
        let box = try photos()
        try box.sh("touch q/$'\\xff'.png")
        #expect(try FileGlob.expand([box.path + "/q/**/*.jpg"]).count == 1)
        for (pattern, message) in [
            ("p/*.gif", "no file matches"), ("none/*", "no file matches"), ("q/*.png", "is not UTF-8"),
            ("p/*", "more than 5 files"), (String(repeating: "{a,b}", count: 40), "too many patterns"),
        ] {
            let error = #expect(throws: CoterieError.self) { try FileGlob.expand([box.path + "/" + pattern], limit: 5) }
            #expect(error?.message.contains(message) == true, "\(pattern)")
        }
    }
}
