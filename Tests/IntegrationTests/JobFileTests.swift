// Files reach a job as they are and come back, and an attempt that lacked memory or disk space does not succeed.
import CoterieClient
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct JobFilesAndLimits {
        /// Runs the script in a new directory. `fails CODE ARGUMENTS` expects that exit code of `scatter`, and keeps its messages
        /// in `said`.
        private func check(
            _ cluster: TestCluster, _ script: String, prints expected: String,
            sourceLocation: SourceLocation = #_sourceLocation
        ) async throws {
            let outcome = try await cluster.shell(
                #"""
                set -o pipefail; cd "$(mktemp -d -p .)"; trap '[ ! -e said ] || cat said >&2' EXIT
                fails() { local code=0; coterie scatter "${@:2}" 2>said || code=$?; [ $code = $1 ]; }

                """# + script)
            #expect(outcome.code == 0 && outcome.stdout == expected, "\(outcome)", sourceLocation: sourceLocation)
        }

        @Test func timesAndModesArriveForEveryShard() async throws {
            try await withCluster(1) { cluster in
                // The second time is that of a client whose clock is ahead.
                for time in ["1000000000", "4000000000"] {
                    try await check(
                        cluster,
                        #"""
                        printf 'out: in\n\tcp in out\n' > Makefile; echo old > out; echo new > in
                        touch -d @\#(time).1 Makefile out; touch -d @\#(time).2 in
                        coterie scatter --workdir . --index 2 --parallel 1 --leaf 'make -s; cat out; echo edit > in; touch -r Makefile out'
                        coterie scatter --workdir . --index 2 --parallel 1 --setup 'make -s' --merge 'cat; make -s; cat out' \
                            --leaf 'make -q && cat out && echo x > in && touch -d @1 out'
                        """#, prints: "new\nnew\nnew\nnew\nnew\n")
                }
                try await check(
                    cluster,
                    #"""
                    mkdir -p p/d; echo 1 > p/d/a; echo 2 > p/b; echo 3 > p/é; echo 4 > p/$'e\xcc\x81'; chmod 750 p/d p/d/a
                    touch -d @1000.25 p/d/a p/b p/d
                    leaf='stat -c "%a %.2Y" d d/a; cat d/a é e*; ls | wc -l; cp -p b d/a; echo x | tee é e* d/new $(printf "\377") >/dev/null'
                    coterie scatter --workdir p --index 2 --parallel 1 --leaf "$leaf" | paste -s
                    coterie scatter --name f --files "$PWD/*/d/a" --leaf 'stat -c "%n %a %.2Y" "$1"'
                    coterie gather shards f | grep -c ' p/d/a *$'
                    """#,
                    prints:
                        "750 1000.25\t750 1000.25\t1\t3\t4\t4\t750 1000.25\t750 1000.25\t1\t3\t4\t4\np/d/a 750 1000.25\n1\n"
                )
            }
        }

        @Test func noFileIsReplacedOrDiscardedInSilence() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    mkdir a b; echo a > a/f.txt; echo b > b/f.txt; ln -s none b/gone.txt
                    fails 2 --no-strict --files "$PWD/b/*.txt" --file "$PWD/a/f.txt" --leaf 'cat "$1" f.txt'
                    grep -c -e 'would replace the shipped f.txt' -e 'gone.txt": the link leads to no file' said
                    fails 1 --files "$PWD/b/f.txt" --setup 'echo made > f.txt' --leaf 'cat "$1"'
                    grep -c 'would replace another f.txt.*submit a new job' said
                    """#, prints: "2\n1\n")
                try await check(
                    cluster,
                    #"""
                    echo 1 > in; echo 2 > shipped
                    fails 0 --name m --files in --file shipped --setup 'mkdir results; touch log' --merge 'cat > total; cp total $COTERIE_OUT/sum' \
                        --leaf 'echo 7 | tee -a "$1" shipped log results/r .hidden; ln -s "$PWD/results/r" $COTERIE_OUT'
                    grep -o -e 'left [^;]*' -e '1 of the shards and the merge wrote files' said
                    coterie gather result m --out o 2>/dev/null; cat o/r o/sum
                    fails 1 --index 1 --leaf 'touch r; ln -s r $COTERIE_OUT/l'; grep -c 'COTERIE_OUT/l" is a link to "r"' said
                    echo a | fails 0 --stream-leaf --leaf 'touch seen; cat'; grep -o 'left seen' said
                    """#,
                    prints: """
                        left .hidden, in, log, results/r, shipped, and the merge left total
                        1 of the shards and the merge wrote files
                        7
                        7
                        1
                        a
                        left seen

                        """)
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let job = try await client.scatter(
                    "echo 1 > $COTERIE_OUT/a; touch b", over: .count(1),
                    options: .init(merge: "echo 2 > $COTERIE_OUT/c"))
                try await job.saveFiles(to: cluster.directory + "/saved")
                #expect(try await cluster.shell("cat saved/a saved/c").stdout == "1\n2\n")
                #expect(try await job.result(ofShard: 0)?.discarded == "b")
                let input: String = cluster.directory + "/saved/a"
                let replacing = try await client.scatter("echo 3 > $COTERIE_OUT/a", over: .files([input]))
                _ = try await cluster.shell("echo edited > saved/a")
                await #expect(throws: (any Error).self) {
                    try await replacing.saveFiles(to: cluster.directory + "/saved")
                }
                #expect(try await cluster.shell("cat saved/a saved/a.~shard-0~").stdout == "edited\n3\n")
                var options: ScatterOptions = ScatterOptions()
                options.inPlace = true
                try await client.scatter("gzip \"$1\"", over: .files([input]), options: options).saveFiles()
                #expect(try await cluster.shell("test ! -e saved/a && zcat saved/a.gz").stdout == "edited\n")
            }
        }

        @Test func backgroundProcessesFinishOrTheirEndIsReported() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    fails 0 --index 1 --leaf '(while kill -0 $$ 2>/dev/null; do :; done; echo late) & echo early'; wc -c < said
                    fails 0 --no-strict --index 1 --leaf 'tail -f /dev/null & echo served'; grep -c 'left running were killed' said
                    """#, prints: "early\nlate\n0\nserved\n1\n")
            }
        }

        @Test(arguments: ["timeout 600", "setsid"])
        func processesOutsideTheGroupBelongToTheirShard(wrapper: String) async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    held='until [ -e /tmp/free ]; do sleep 0.01; done'
                    fails 0 --no-strict --index 1 --leaf "\#(wrapper) sh -c '$held' >\$COTERIE_OUT/f & sleep 0.2" --out out
                    grep -c 'left running were killed' said
                    first="\#(wrapper) flock /tmp/lock sh -c 'touch /tmp/began; $held' & wait"
                    fails 0 --no-strict --index 1 --parallel 1 --shard-timeout 3s --retries 10 \
                        --leaf "if [ -e /tmp/began ]; then flock /tmp/lock echo alone; else $first; fi"
                    """#, prints: "1\nalone\n")
            }
        }

        @Test func withoutStrictADaemonServesLaterShards() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    start='setsid sh -c "echo \$\$ >/tmp/pid; exec sleep 600" >/dev/null 2>&1 & until [ -s /tmp/pid ]; do sleep 0.01; done'
                    fails 0 --no-strict --index 2 --parallel 1 --retries 0 \
                        --leaf "if [ -e /tmp/pid ]; then kill \$(cat /tmp/pid) && echo served; else $start; fi"
                    ! grep killed said
                    """#, prints: "served\n")
            }
        }

        @Test(.enabled(if: geteuid() == 0, "memory limits need root"), arguments: ["--strict", "--no-strict"])
        func aKillByTheMemoryLimitFailsTheAttempt(rules: String) async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    hog='head -c 400000000 /dev/zero | tail | wc -c'; limits='\#(rules) --memory 40MiB --retries 0 --parallel 1'
                    fails 7 $limits --index 2 --leaf "if [ \$COTERIE_SHARD = 0 ]; then $hog; else false | echo fine || true; fi"
                    grep -c 'shard 0 on n0: out of memory.*raise --memory' said; grep -q 'gather retry [^ ]* --memory 80MiB$' said
                    fails 1 $limits --index 1 --setup "$hog" --leaf true; grep -c 'the setup ran out of memory; raise --memory' said
                    seq 3 | fails 7 $limits --stream-leaf --leaf "while read n; do if [ \$n = 2 ]; then $hog; else echo \$n; fi; done"
                    grep -c 'shard 1 on n0: out of memory' said
                    """#, prints: "fine\n1\n1\n1\n3\n1\n")
            }
        }

        @Test(.enabled(if: geteuid() == 0, "a small file system needs root"))
        func aFullDiskFailsTheAttempt() async throws {
            try await withCluster(1, small: [1: 200 << 20]) { cluster in
                try await cluster.addNode(extra: ["--tag", "disk=small"])
                try await cluster.untilAgreed()
                try await check(
                    cluster,
                    #"""
                    for target in '' '> $COTERIE_OUT/big'; do
                        leaf="[ \$COTERIE_NODE = n0 ] || head -c 220000000 /dev/zero $target; echo \$COTERIE_NODE; true"
                        fails 1 --on disk=small --retries 0 --index 1 --copies 1 --leaf "$leaf"
                        grep -c 'shard 0 on n1: the node could not store its output' said
                    done
                    coterie scatter --index 6 --copies 1 --leaf "sleep 0.2; $leaf" | uniq -c | xargs
                    """#, prints: "1\n1\n6 n0\n")
            }
        }
    }
}
