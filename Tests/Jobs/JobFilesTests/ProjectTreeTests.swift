import JobFiles
import Model
import Testing
import Wire

extension ProjectTree {
    /// Without directories.
    fileprivate var paths: [String] { files.filter { $0.entry.kind != .directory }.map(\.entry.path) }
}

@Suite struct ProjectTreeTests {
    private func expectSameAsGit(_ box: Sandbox, in folder: String = ".", _ comment: Comment? = nil) throws {
        let listed: String = try box.sh("cd \(folder); git ls-files -zco --exclude-standard | sort -z")
        let paths: [String] = try ProjectTree(workdir: box.path + "/" + folder).paths
        #expect(paths == listed.split(separator: "\0").map(String.init), comment)
    }

    @Test func ignoresWhatGitIgnores() throws {
        let box = try Sandbox(
            ##"""
            git init -q; mkdir -p src/{build,gen/keep,doc} build doc/{a/b,c} logs venv
            touch {.,src,src/gen,src/gen/keep,doc/a/b,logs,build,src/build,venv}/{a.py,a.pyc,x.log,keep.log,top,local}
            touch '#hash' '!bang' 'space ' space 'br[a]' src/doc/n.pdf doc/{n,a/b/n}.pdf doc/build é.txt
            printf '%s\n' '# comment' '*.py[cod]' '*.log' '!keep.log' /top build/ '!build/a.py' 'doc/**/*.pdf' \
                'logs/**' '!logs/top' '\#hash' '\!bang' 'space\ ' 'br\[a]  ' '' / '!' >.gitignore
            printf '\xef\xbb\xbfgen/*\r\n!gen/keep\r\n!x.log' >src/.gitignore
            echo '*' >venv/.gitignore; echo local >>.git/info/exclude; ln -s src doc/c/build
            """##)
        try expectSameAsGit(box)
        try expectSameAsGit(box, in: "src")
        try expectSameAsGit(box, in: "doc")
        let listed: [String] = try ProjectTree(workdir: box.path).paths
        try box.sh("mv .git/HEAD .git/away")
        #expect(try ProjectTree(workdir: box.path).paths == listed)
        try box.sh("mv .git/away .git/HEAD")
        // A folder that is named counts, although its repository ignores it.
        #expect(try ProjectTree(workdir: box.path + "/build").paths.count == 6)
    }

    @Test func randomRulesAgreeWithGit() throws {
        let box = try Sandbox("git init -q; mkdir -p {a,b}/{a,b}/{a,b}")
        try box.sh("for d in . ? ?/? ?/?/?; do touch $d/{ab,c,.c}; done")
        let parts: [String] = ["a", "b", "c", "*", "**", "**", "?", "a*", "[!a]", "*c", "***", "[[:alpha:]]b"]
        var generator = SeededGenerator(seed: 3)
        for _ in 0..<40 {
            var all: [String] = []
            for file in [".gitignore", "a/.gitignore", "a/b/.gitignore"] {
                var text = ""
                for _ in 0..<Int.random(in: 0...3, using: &generator) {
                    let names: [String] = (0...Int.random(in: 0...2, using: &generator)).compactMap { _ in
                        parts.randomElement(using: &generator)
                    }
                    text += (generator.chance(0.3) ? "!" : "") + (generator.chance(0.3) ? "/" : "")
                    text += names.joined(separator: "/") + (generator.chance(0.3) ? "/\n" : "\n")
                }
                try box.write(file, text.utf8)
                all.append(text)
            }
            try expectSameAsGit(box, "\(all)")
            // Without a repository, the rules are applied without git.
            let listed: [String] = try ProjectTree(workdir: box.path).paths
            try box.sh("mv .git/HEAD .git/away")
            #expect(try ProjectTree(workdir: box.path).paths == listed, "\(all)")
            try box.sh("mv .git/away .git/HEAD")
        }
    }

    @Test func gitDecidesInARepository() throws {
        let box = try Sandbox(
            #"""
            git config --global user.name t; git config --global user.email t@example.com
            git init -q library; (cd library; touch table.dat; git add .; git commit -qm a)
            git init -q p; cd p; mkdir -p conf lib/deep empty logs skipped build
            touch conf/base.json lib/deep/util.py deleted build/.keep; echo x >cluster.key; git add .; git commit -qm a
            git -c protocol.file.allow=always submodule -q add ../library vendor
            printf '%s\n' '*.json' lib/ '*.dat' '*.log' build >.gitignore
            printf '%s\n' .env skipped >../ignore; git config core.excludesFile "$HOME/ignore"
            echo secret >>.git/info/exclude; git worktree add -q ../tree
            git init -q nested; echo own >nested/.gitignore
            rm deleted; touch conf/new.json lib/new.py .env secret ../tree/secret logs/a.log nested/{a.dat,own} build/made
            printf '#!/bin/sh\ntouch "%s/ran"\n' "$HOME" >../monitor; chmod +x ../monitor
            git config core.fsmonitor "$HOME/monitor"
            """#)
        let tree = try ProjectTree(workdir: ".", files: [".env"], base: box.path + "/p")
        #expect(
            tree.files.map(\.entry.path) == [
                ".env", ".gitignore", ".gitmodules", "build", "build/.keep", "conf", "conf/base.json", "empty", "lib",
                "lib/deep", "lib/deep/util.py", "logs", "nested", "nested/.gitignore", "nested/a.dat", "vendor",
                "vendor/table.dat",
            ])
        #expect(tree.warnings.count == 1 && tree.warnings[0].contains("cluster.key"))
        #expect(try ProjectTree(workdir: box.path + "/p/conf").paths == ["base.json"])
        #expect(try ProjectTree(workdir: box.path + "/p/build").paths == [".keep", "made"])
        #expect(
            try ProjectTree(workdir: box.path + "/tree").paths == [
                "build/.keep", "conf/base.json", "deleted", "lib/deep/util.py",
            ])
        try box.sh("test ! -e ran")
    }

    @Test func aRepositoryThatGitRefusesFollowsItsIgnoreFilesWithAWarning() throws {
        let box = try Sandbox("git init -q; touch a b; git add .; echo b >.gitignore; echo damaged >.git/index")
        let tree = try ProjectTree(workdir: box.path)
        #expect(tree.paths == [".gitignore", "a"])
        #expect(
            tree.warnings.count == 1 && tree.warnings[0].contains("git cannot list")
                && tree.warnings[0].contains("index"))
    }

    @Test func aLinkInTheOutputGivesItsContentOrAnError() throws {
        let box = try Sandbox(
            "mkdir -p out work/d to; echo 1 >work/r; echo 2 >work/d/s; cd out; ln -s ../work/r ~/work/d .; ln -s r again"
        )
        let writer = try TreeWriter(into: box.path + "/to")
        try writer.take(archive(ProjectTree(output: box.path + "/out").files))
        try writer.finish()
        #expect(try box.sh("mv work gone; cd to; cat r d/s again; mv ../gone ../work") == "1\n2\n1\n")
        for (target, reason) in [("none", "cannot be read"), ("..", "contains the link"), ("/dev/null", "a device")] {
            try box.sh("ln -sfn \(target) out/bad")
            let error = #expect(throws: CoterieError.self) { try ProjectTree(output: box.path + "/out") }
            #expect(error?.message.contains("$COTERIE_OUT/bad") == true && error?.message.contains(reason) == true)
        }
    }

    @Test(arguments: ["posix", "gnu"]) func sparseEntriesAreRefused(format: String) throws {
        let box = try Sandbox("mkdir to; truncate -s 1M f; echo x >>f; tar -S --format=\(format) -cf a.tar f")
        let error = #expect(throws: CoterieError.self) {
            try TreeWriter(into: box.path + "/to").take(box.bytes("a.tar"))
        }
        #expect(error?.message.contains("sparse") == true)
    }

    @Test func timesFromTheFutureMoveBackInOrder() {
        let (second, now): (Int64, Int64) = (1_000_000_000, 1_800_000_000_000_000_000)
        let past: [Int64] = [-5, 0, now - 60 * second, now - 60 * second + 1]
        let sent: [Int64] = past + [now - second, now + 1, now + 2, now + 3_600 * second, 4 * now]
        let times = ArrivalTimes(sent, now: now)
        #expect(past.map(times.local) == past)
        // The files of --files are not in the archive.
        let local: [Int64] = (sent + [now + 60 * second, 5 * now]).sorted().map(times.local)
        #expect(zip(local, local.dropFirst() + [now]).allSatisfy { $0 < $1 })
    }

    @Test func keysStayAtHome() throws {
        let box = try Sandbox(
            #"""
            mkdir -p node/keys sub/.git; touch node/keys/{keyring,cluster.key} node/journal sub/.git/config main.py
            printf '%064d\n' 7 | tee notes.txt >model.sha256; printf '%065d\n' 7 >number
            echo coterie-credential-v1:damaged >sub/ci; printf 'CTKR\1abc' >ring; echo talk >slides.key
            echo coterie-join-v1.AQ >token; echo coterie-login-v1.AQ >welcome
            """#)
        for tree in [try ProjectTree(workdir: box.path), try ProjectTree(files: ["."], base: box.path)] {
            #expect(tree.paths == ["main.py", "model.sha256", "number", "slides.key"])
            #expect(tree.warnings.count == 6)
            for (warning, name) in zip(tree.warnings, ["node", "notes.txt", "ring", "sub/ci", "token", "welcome"]) {
                #expect(warning.contains("/\(name)\""))
            }
        }
        #expect(try ProjectTree(files: [box.path + "/notes.txt"]).paths == ["notes.txt"])
    }

    @Test func linksNeverLeadOut() throws {
        let box = try Sandbox(
            """
            mkdir -p p/d p2; touch p/f p2/secret; cd p; mkfifo pipe
            ln -s ../f d/in; ln -s "$PWD/f" d/absolute; ln -s ../p/d around; ln -s later dangling; ln -s loop loop
            ln -s ../p2 out; ln -s out/secret through; ln -s /no/such gone
            """)
        let tree = try ProjectTree(workdir: box.path + "/p")
        let links: [String] = tree.files.compactMap {
            if case .link(let target) = $0.entry.kind { "\($0.entry.path) \(target)" } else { nil }
        }
        #expect(links == ["around d", "d/absolute ../f", "d/in ../f", "dangling later", "loop loop"])
        #expect(tree.warnings.count == 4)
        for (warning, name) in zip(tree.warnings.sorted(), ["gone", "out", "pipe", "through"]) {
            #expect(warning.contains("/p/\(name)\""))
        }
        let named = try ProjectTree(workdir: ".", files: ["out", "d/in"], base: box.path + "/p")
        #expect(named.paths.contains("out/secret"))
        #expect(named.files.first { $0.entry.path == "d/in" }?.entry.kind == .file(bytes: 0))
    }

    @Test func namedFilesKeepTheirPathsAndBaseNames() throws {
        let box = try Sandbox(
            "mkdir -p p/{bin,data/sub,a,b} to; cd p; echo run >bin/step; echo '*' >data/.gitignore; touch data/sub/x {a,b}/conf ../up"
        )
        func tree(_ files: String...) throws -> ProjectTree { try ProjectTree(files: files, base: box.path + "/p") }
        let shipped: ProjectTree = try tree("./bin//step", "bin/step", "data/", "../up", "/proc/sys/kernel/ostype")
        #expect(shipped.paths == ["bin/step", "data/.gitignore", "data/sub/x", "ostype", "up", "step"])
        let writer = try TreeWriter(into: box.path + "/to")
        try writer.take(archive(shipped.files))
        try writer.finish()
        #expect(try box.sh("cd to; cat step bin/step ostype") == "run\nrun\nLinux\n")
        #expect(try tree(box.path + "/p/data/sub").paths == ["sub/x"])
        let ambiguous: ProjectTree = try tree("a/conf", "b/conf")
        #expect(ambiguous.paths == ["a/conf", "b/conf"] && ambiguous.warnings.count == 1)
        let twice = #expect(throws: CoterieError.self) { try tree("../p/a/conf", "../p/b/conf") }
        #expect(twice?.message == "two files of the name conf")
        let missing = #expect(throws: CoterieError.self) { try tree("/no/such") }
        #expect(missing?.message == "cannot read the file /no/such: No such file or directory")
    }

    @Test func aNameThatIsNotUTF8IsAnErrorUnlessIgnored() throws {
        let box = try Sandbox("touch $'\\xff'.tmp")
        defer { _ = try? box.sh("rm *.tmp") }
        #expect(throws: CoterieError.self) { try ProjectTree(workdir: box.path) }
        try box.sh("echo '*.tmp' >.gitignore")
        #expect(try ProjectTree(workdir: box.path).paths == [".gitignore"])
    }

    @Test func anArchiveIsReproducibleAndTarReadsIt() throws {
        let box = try Sandbox(
            #"""
            long=$(printf 'd%.0s' {1..120}); mkdir -p p/{empty,$long} ours theirs; cd p
            head -c 300001 /dev/urandom >$long/$long; echo 1 >$'e\xcc\x81'; echo 2 >é; : >$'new\nline'
            echo run >run; chmod 750 run; ln -s $long/$long link
            touch -d '2001-01-01 00:00:00.5' run; touch -d @0 é; touch -d @-1.25 empty; touch -h -d @1000 link
            """#)
        let bytes: [UInt8] = try archive(ProjectTree(workdir: box.path + "/p").files)
        try box.sh("cp -a p copy")
        let isSame: Bool = try archive(ProjectTree(workdir: box.path + "/copy").files) == bytes
        #expect(isSame)
        let writer = try TreeWriter(into: box.path + "/ours")
        for at in stride(from: 0, to: bytes.count, by: 999) { try writer.take(Array(bytes[at...].prefix(999))) }
        try writer.finish()
        try box.write("p.tar", bytes)
        try box.sh(
            """
            tar -xpf p.tar -C theirs 2>/dev/null
            list() { find $1 -mindepth 1 -printf '%P %y %m %T@ %l\\n' | sort; }
            for d in ours theirs; do diff -r p $d >&2; diff <(list p) <(list $d) >&2; done
            """)
    }

    @Test func aFileThatChangesIsNeverShippedInPart() throws {
        let box = try Sandbox("echo a >grows; head -c 200000 /dev/zero >shrinks")
        let files: [TreeFile] = try ProjectTree(workdir: box.path).files
        try box.sh("touch -r grows was; echo b >>grows; touch -r was grows")
        let reader = TreeReader(files)
        let start: Int = files[0].entry.header.count
        #expect(try reader.next()[start..<start + 5] == [97, 10, 98, 10, 0])
        try box.sh(": >shrinks; rm grows")
        let error = #expect(throws: CoterieError.self) { try reader.next() }
        #expect(error?.message.hasSuffix("shrinks: it shrank while it was read") == true)
        #expect(throws: CoterieError.self) { try archive(files) }
    }
}
