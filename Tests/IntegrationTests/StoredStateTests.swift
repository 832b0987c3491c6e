// Data directories and snapshots that the programs of earlier releases wrote. scripts/lib/release_state.py says what they hold.
import Foundation
import Model
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root")) struct StoredState {
        /// The feature level of each release.
        private static let levels = [
            "3777284": 0, "cf94399": 1, "f179d1b": 2, "998d45ee": 3, "7b2c6727": 4, "ce0d12e9": 5, "7e7d89d6": 6,
            "02bfb184": 7,
        ]
        private static let releases = levels.keys.sorted()

        /// What `now` lacks of `recorded`. Objects may have gained members.
        private func differences(_ recorded: JSONValue, _ now: JSONValue?, at path: String) -> [String] {
            switch (recorded, now) {
            case (.object(let members), .object?):
                members.flatMap { differences($0.value, now?[$0.key], at: "\(path).\($0.key)") }
            case (.array(let old), .array(let new)?) where old.count == new.count:
                old.indices.flatMap { differences(old[$0], new[$0], at: "\(path)[\($0)]") }
            default: recorded == now ? [] : ["\(path) was \(recorded.text()), is \(now?.text() ?? "missing")"]
            }
        }

        private func expectRecordedAnswers(_ node: ReleaseFixture, of release: String, in file: String = "answers")
            async throws
        {
            let text = try String(contentsOfFile: "\(ReleaseFixture.releases)/\(release)/\(file).json", encoding: .utf8)
            for answer in try #require(try JSONValue(parsing: text).objectValue) {
                var found = differences(answer.value, try await node.json(answer.key), at: answer.key)
                // These may be secret, and are no longer printed. The containers show that they are kept.
                if release == "3777284" { found.removeAll { $0.contains(/\.env\[\d+\]\.value was/) } }
                #expect(found.isEmpty)
            }
        }

        @Test(arguments: releases, ["crashed", "restored", "saved.snap"])
        func everythingIsThere(release: String, source: String) async throws {
            try await ReleaseFixture.open(release, source) { node in
                try await expectRecordedAnswers(node, of: release)
                try await node.run("queue peek 1", code: 4)
                try await node.run("queue reserve paused", code: 4)
                #expect(try await node.run("queue put mail --key order-17", input: "grüße").lines == ["5"])
                try await node.run("queue put mail", input: String(repeating: "x", count: 101), code: 2)
                // A restore skips the ids that the lost history may have issued.
                let level = try #require(StoredState.levels[release])
                let skipsIDs = source == "saved.snap" || level >= 2 && source == "restored"
                let next = skipsIDs ? 8 + 1 << 32 : 8
                #expect(try await node.run("queue put mail", input: "new").lines == ["\(next)"])
                // A restore frees all leases, and makes a new node.
                let isSameNode = source == "crashed"
                #expect(try await node.json("election show billing")["holder"]?.isNull == !isSameNode)
                let status = try await node.json("status")
                if isSameNode { #expect(status["cordoned"] == ["n0"]) }
                #expect(status["learners"] == [])
                if level > 0 {
                    #expect(status["featureLevel"]?["cluster"] == JSONValue(max(level, FeatureLevel.oldest)))
                    #expect(status["featureLevel"]?["held"] == true)
                    try await node.run("--address \(node.address) --key shop.key queue peek mail")
                    try await node.run("--address \(node.address) --key shop.key get pods", code: 5)
                    try await node.run("--address \(node.address) --key revoked.key status", code: 5)
                }
                try await node.finishUpgrade()
                #expect(try await node.exec("web-0", "printenv password") == "fixture-password\n")
            }
        }

        /// One agent serves all these checks, because starting its pods costs more than any of them.
        @Test(arguments: releases, ["crashed", "stopped"])
        func podsAndJobsContinueAfterTheUpgrade(release: String, source: String) async throws {
            let level = try #require(StoredState.levels[release])
            try await ReleaseFixture.open(release, source) { node in
                if level >= 2 {
                    #expect(try await node.run("logs --stored -l app=talker").stdout.contains("a stored line"))
                }
                try await node.finishUpgrade()
                try await expectPodsWithTheirData(node, of: release)
                if level >= 2 { try await expectJobContent(node) }
                if level >= 3 { try await expectCachedResultsAndRetries(node) }
                if level >= 4 {
                    try await expectFailedChainsWithTheirDeletedSource(node)
                    try await expectFinishedChains(node)
                    try await expectRefreshedResultsSuperseded(node)
                }
                if level >= 5 { try await expectRowsAndReferences(node) }
                if level >= 6 {
                    // Without its inherited header, the job would repeat the first line.
                    #expect(try await node.run("gather retry inherited", leaf: "cat").stdout == "id,note\n1,a\n2,b\n")
                }
                if level >= 7 { try await expectCheckpointsAndSlowAttempts(node) }
            }
        }

        private func expectCheckpointsAndSlowAttempts(_ node: ReleaseFixture) async throws {
            let attempt = try await node.json("gather shards saved")["history"]?["attempts"]?.arrayValue?.first
            #expect(attempt?["state"] == "failed" && attempt?["stderr"] == "slow note\n")
            try await node.run("gather result saved --checkpoints --out states")
            let file = try String(contentsOfFile: node.bench.directory + "/states/checkpoint-0/state", encoding: .utf8)
            #expect(file == "halfway\n")
            // The command prints its checkpoint and its variable.
            #expect(try await node.run("gather retry saved").lines == ["halfway fixture-word"])
            #expect(try await node.run("gather result settled").lines == ["enough"])
        }

        @Test(arguments: ["02bfb184"]) func aCronJobStillSubmitsJobsAndKeepsItsCache(release: String) async throws {
            try await ReleaseFixture.open(release, "scheduled") { node in
                try await expectRecordedAnswers(node, of: release, in: "answers-scheduled")
                let first = try #require(try await node.json("gather list")["gathers"]?.arrayValue?.first?["id"])
                let stored = try await node.run("gather result \(first.stringValue ?? "")").lines
                #expect(stored.count == 2 && stored.first == "scheduled")
                try await node.finishUpgrade()
                let next: JSONValue = try await eventually("the next run's job has succeeded", within: 120, every: 0.2)
                {
                    try await node.json("gather list")["gathers"]?.arrayValue?.first {
                        $0["id"] != first && $0["state"] == "succeeded"
                    }
                }
                #expect(next["owner"] == "CronJob submitter")
                // Each run of the leaf prints another number, so equal lines come from the cache.
                #expect(try await node.run("gather result \(next["id"]?.stringValue ?? "")").lines == stored)
            }
        }

        @Test(arguments: ["7e7d89d6", "02bfb184"], ["interrupted", "crowded", "containers"])
        func resumedReleasedAndPinnedJobsAreThere(release: String, source: String) async throws {
            try await ReleaseFixture.open(release, source) { node in
                try await expectRecordedAnswers(node, of: release, in: "answers-\(source)")
                if source == "interrupted" {
                    #expect(try await node.run("gather result resumed").lines == ["a", "b", "c"])
                }
                if source == "containers" { #expect(try await node.run("gather result pinned").lines == ["early"]) }
            }
        }

        private func expectJobContent(_ node: ReleaseFixture) async throws {
            let table = try await node.run("gather result table --out files")
            #expect(table.stdout == "id,note\n1,a\n2,b\n" && table.stderr.contains("] note"), "\(table)")
            let file = try String(contentsOfFile: node.bench.directory + "/files/1.csv", encoding: .utf8)
            #expect(file == "id,note\n2,b\n")
            #expect(try await node.run("gather result merged").lines == ["1", "2", "3"])
            // The retry needs the stored input, the shipped file and the other shards' results.
            let retried = try await node.bench.run(
                ["gather", "retry", "mend", "--leaf", "sh step.sh $1 second"],
                extra: ["COTERIE_ADDRESS": node.socket])
            #expect(retried.code == 0 && retried.lines == ["a first", "b second", "c first"], "\(retried)")
        }

        private func expectCachedResultsAndRetries(_ node: ReleaseFixture) async throws {
            func run(_ words: String..., input: String? = nil) async throws -> Outcome {
                try await node.bench.run(words, input: input, extra: ["COTERIE_ADDRESS": node.socket])
            }
            // Each run of this leaf prints another number, so equal lines come from the cache.
            let stored = try await node.run("gather result cached").lines
            let again = try await run(
                "scatter", "--no-strict", "--cache", "--args", "--leaf", "echo $1 $(od -An -N8 -tu8 /dev/urandom)",
                input: "b\na\nc\n")
            #expect(stored.count == 2 && again.lines.prefix(2) == stored.reversed()[...], "\(stored) \(again)")
            #expect(again.lines.count == 3 && again.lines[2].hasPrefix("c "), "\(again)")
            // The variable of its first retry is still set.
            let retried = try await run("gather", "retry", "sheet", "--leaf", "echo $name $WORD again")
            #expect(retried.code == 0 && retried.lines == ["one", "two changed again"], "\(retried)")
            let refused = try await run("gather", "retry", "misaligned", "--leaf", "cat")
            #expect(refused.code == 1 && refused.stderr.contains("wrong shards"), "\(refused)")
        }

        private func expectFinishedChains(_ node: ReleaseFixture) async throws {
            func file(_ path: String) throws -> String {
                try String(contentsOfFile: node.bench.directory + "/" + path, encoding: .utf8)
            }
            #expect(try await node.run("gather result report --out final").stdout == "PART A\nPART B\nmerged\n")
            #expect(try file("final/report") == "PART A\nPART B\nmerged\n")
            // Each run of this stage prints other numbers, so equal lines come from the cache.
            let stored = try await node.run("gather result stage").lines
            #expect(stored.map { $0.prefix(6) } == ["a.txt ", "b.txt "])
            // The results of `reused` refer to those of `stage`, and must outlast that job.
            try await node.run("gather delete stage")
            #expect(try await node.run("gather result reused --out upper").lines == stored)
            #expect(try file("upper/b.txt.upper") == "PART B\n")
            let leaf = #"tr a-z A-Z < "$1" > "$COTERIE_OUT/$1.upper"; echo "$1" $(od -An -N8 -tu8 /dev/urandom)"#
            // The stage was strict, and runs once more under the checked shell.
            let stage = "scatter --cache --from pieces --files *.txt"
            let renewed = try await node.run(stage, leaf: leaf).lines
            #expect(renewed.map { $0.prefix(6) } == ["a.txt ", "b.txt "])
            #expect(renewed != stored)
            #expect(try await node.run(stage, leaf: leaf).lines == renewed)
            let added = try await node.run(
                "scatter --from report --lines 3 --file-from pieces --file-from reused",
                leaf: "cat - a.txt all/note b.txt.upper")
            #expect(added.lines == ["PART A", "PART B", "merged", "part a", "merged", "PART B"])
        }

        private func expectFailedChainsWithTheirDeletedSource(_ node: ReleaseFixture) async throws {
            try await node.run("gather result gone", code: 4)
            // `halfway` has read its sources, and `blocked` has yet to.
            let halfway = try await node.run("gather retry halfway", leaf: "cat $1 $1.upper")
            #expect(halfway.lines == ["kept a", "kept b", "PART B"])
            try await node.run("gather retry broken", leaf: "echo mended > $COTERIE_OUT/mended")
            #expect(try await node.run("gather retry blocked").lines == ["kept a", "mended", "kept b", "mended"])
        }

        private func expectRefreshedResultsSuperseded(_ node: ReleaseFixture) async throws {
            let old = try await node.run("gather result superseded").lines
            try await node.run("gather delete refreshed")
            let new = try await node.run(
                "scatter --no-strict --cache --args", leaf: "echo fresh $(od -An -N8 -tu8 /dev/urandom)", input: "a\n")
            #expect(old.count == 1 && new.lines.count == 1 && new.lines != old, "\(old) \(new)")
        }

        private func expectRowsAndReferences(_ node: ReleaseFixture) async throws {
            let traced = try await node.run("gather result traced", code: 1)
            #expect(traced.stderr.contains("shard 1 (sample=b code=0)"), "\(traced)")
            // Each run of this stage prints other numbers, so equal lines come from the cache.
            let stored = try await node.run("gather result upper --out files").lines
            #expect(stored.map { $0.prefix(2) } == ["a ", "b "])
            let file = try String(contentsOfFile: node.bench.directory + "/files/b.upper", encoding: .utf8)
            #expect(file == "READS B\n")
            let again = try await node.run(
                "scatter --no-strict --each samples --cache --min-success 0.6 --out again",
                leaf: #"tr a-z A-Z < reads > "$COTERIE_OUT/$sample.upper"; "#
                    + #"echo "$sample" $(od -An -N8 -tu8 /dev/urandom)"#)
            #expect(again.lines == stored, "\(again)")
            // A new join needs the stored descent of its sources.
            let joined = try await node.run(
                "scatter --each upper --each samples --min-success 0.6", leaf: "cat reads $sample.upper")
            #expect(joined.lines == ["reads a", "READS A", "reads b", "READS B"], "\(joined)")
            // What `joined` has borrowed and inherited must outlast its sources.
            for job in ["samples", "upper"] { try await node.run("gather delete \(job)") }
            let retried = try await node.run("gather retry joined", leaf: "cat - $sample.upper; grep -c b large")
            let expected: [String] = ["reads a", "READS A", stored.last ?? "", "READS B", "70000"]
            #expect(retried.lines == expected, "\(retried)")
            #expect(retried.stderr.contains("gather samples: only a partial result"), "\(retried)")
            #expect(try await node.run("gather retry traced").lines == ["afterwards"])
        }

        @Test(arguments: ["ce0d12e9", "7e7d89d6", "02bfb184"])
        func hostsAndTheRenewedLoginAreThere(release: String) async throws {
            try await ReleaseFixture.open(release, "hosted") { node in
                let listed = try await node.json("--address \(node.address) --key hosted/login.key credential list")
                let login = try JSONValue(
                    parsing: String(contentsOfFile: node.bench.directory + "/hosted/login.json", encoding: .utf8))
                let expires: JSONValue = try #require(login["expires"])
                #expect(listed["credentials"]?.arrayValue?.first?["expires"] == expires)
                // No command prints the replicated list, but a snapshot has its text.
                #expect(try await node.json("get configmaps")["items"] == [])
                try await node.run("snapshot save hosted.snap")
                let found = try await node.bench.run(
                    program: "/bin/grep", ["-qFf", "hosted/hosts.json", "hosted.snap"])
                #expect(found.code == 0, "\(found)")
                if release != "ce0d12e9" { #expect(try await node.json("gather show owners")["id"] == "owners") }
            }
        }

        @Test(arguments: ["7b2c6727", "ce0d12e9", "7e7d89d6", "02bfb184"])
        func waitingJobsRunAndWorkersKeepTheirRole(release: String) async throws {
            try await ReleaseFixture.open(release, "unfinished") { node in
                #expect(try await node.json("gather show second")["waitingCauses"] == ["sourceRunning"])
                let status = try await node.json("status")
                #expect(status["workers"]?.arrayValue?.count == 1 && status["workers"] == status["learners"])
                let hasLevel5: Bool = release != "7b2c6727"
                if hasLevel5 { try await node.run("gather cancel refreshing") }
                // The hold stays, because the worker is off and cannot be upgraded.
                try await node.run("uncordon n0")
                try await node.run("gather wait second")
                #expect(try await node.run("gather result second").lines == ["kept", "late"])
                guard hasLevel5 else { return }
                try await node.run("gather wait third")
                #expect(try await node.run("gather result third").lines == ["late"])
                // `refreshing` has superseded this result, although it never ran.
                let old = try await node.run("gather result outdated").lines
                let new = try await node.run(
                    "scatter --no-strict --cache --index 1", leaf: "echo $(od -An -N8 -tu8 /dev/urandom)")
                #expect(old.count == 1 && new.lines.count == 1 && new.lines != old, "\(old) \(new)")
                #expect(try await node.run("--json status").stdout.contains("unsentLogs"))
            }
        }

        private func expectPodsWithTheirData(_ node: ReleaseFixture, of release: String) async throws {
            #expect(
                try await node.exec("plain -c app", "printenv PASSWORD COLOUR MODE")
                    == "fixture-password\ngreen\nliteral\n")
            #expect(
                try await node.exec("plain -c app", "cat /login/password /settings/colour")
                    == "fixture-passwordgreen")
            if release != "3777284" { #expect(try await node.exec("db-0", "cat /data/row") == "kept") }
            try await node.run("queue put resize", input: "a picture\n")
            try await eventually("the worker has taken the job", within: 60, every: 0.2) {
                try await node.json("queue stats resize")["cmd-delete"] == 1
            }
            #expect(
                try await node.json("get pod batch-0")["metadata"]?["generation"] == 1, "a finished pod ran again")
        }
    }
}
