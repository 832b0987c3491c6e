// A node keeps a job's files once, shards find them clean, and no leaf fills the node's disk.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct FileCaching {
        /// Runs the script in a new directory. `entries` counts those of the cache in `$DATA`, and `await` waits for a condition.
        private func check(
            _ cluster: TestCluster, _ script: String, prints expected: String,
            sourceLocation: SourceLocation = #_sourceLocation
        ) async throws {
            let outcome = try await cluster.shell(
                #"""
                set -o pipefail; DATA=\#(cluster.nodes[0].data); cd "$(mktemp -d -p .)"; trap '[ ! -e said ] || cat said >&2' EXIT
                entries() { ls $DATA/files | grep -vc ^tmp- || true; }
                await() { until eval "$1"; do sleep 0.05; done; }
                fails() { if coterie scatter "$@" 2>said; then return 1; fi; }

                """# + script)
            #expect(outcome.code == 0 && outcome.stdout == expected, "\(outcome)", sourceLocation: sourceLocation)
        }

        /// Each shard prints what it finds, and then does some damage. Ends by printing the number of different findings.
        private static let damage = #"""
            mkdir -p p/d/e p/keep; echo 1 > p/d/a; echo 2 > p/d/e/b; echo 3 > p/top; echo 4 > p/keep/k; echo 5 > p/old; ln -s d/a p/link
            chmod 750 p/d; chmod 444 p/top; touch -h -d @1000.5 p/* p/d/* p/d/e/b p/keep/k
            look='{ find . -mindepth 1 ! -name made ! -name large -printf "%p %y %m %T@\n" | sort; cat made top link d/e/b; } | cksum'
            printf '%s\n' true 'rm -rf d; mkdir d' 'rm d/e/b' 'mv d moved' 'rm -r keep; touch keep' 'chmod 600 top; echo 6 > top' \
                'cp -p top d/a' 'rm link; mkdir -p link/x; chmod 0 link' 'chmod 0 d keep/k' 'rm -r d keep top link' 'rm d/e/b' true > harms
            truncate -s 17M large
            for options in '' --cache-setup '--file large' '--file large --cache-setup'; do
                coterie scatter --workdir p --args --parallel 1 $options --setup 'echo made > made; rm old' \
                    --leaf "test -O top && test ! -e old && $look && eval \"\$1\"" < harms 2>said
            done | uniq -c | awk '{print $1}'

            """#

        @Test func leavesShareOneCopyWhichGoesWithItsLastJob() async throws {
            // The data directory is given as a relative path.
            try await withCluster(1, extra: ["--data", "n0"]) { cluster in
                try await check(
                    cluster,
                    #"""
                    head -c 17000000 /dev/urandom > model
                    run() { coterie scatter --file model --index 3 --parallel 3 --leaf 'stat -c %i model' "$@"; }
                    { run --name a; run --name b --merge 'cat; stat -c %i model'; } | uniq -c | awk '{print $1}'; entries
                    coterie credential create --role runner --file other.key >/dev/null
                    run --name c --address \#(cluster.nodes[0].address) --key other.key >/dev/null; entries
                    coterie gather delete a >/dev/null; coterie gather delete c >/dev/null; await '[ $(entries) = 1 ]'
                    coterie gather delete b >/dev/null; await '[ -z "$(ls $DATA/files)" ]'
                    """#, prints: "7\n1\n2\n")
            }
        }

        @Test(arguments: ["auto", "none"])
        func everyShardFindsTheFilesAsTheSetupLeftThem(sandbox: String) async throws {
            try await withCluster(1, extra: ["--sandbox", sandbox]) { cluster in
                try await check(cluster, FileCaching.damage, prints: "48\n")
            }
        }

        @Test(.enabled(if: Programs.isRoot, "only root can act as another user"))
        func anOrdinaryUsersNodeSharesFilesToo() async throws {
            try await withCluster(1) { cluster in
                let script: String = try cluster.file(
                    "ordinary.sh",
                    #"""
                    set -eo pipefail; export HOME=$PWD PATH=$PWD/bin:/usr/bin:/bin
                    trap 'coterie down >/dev/null' EXIT; coterie up --detach --nodes 1 --data data >/dev/null
                    \#(FileCaching.damage)
                    ls data/*/files | wc -l
                    while [ -n "$(find data/*/pods -name 'job*' -print -quit 2>/dev/null)" ]; do sleep 0.05; done
                    """#)
                try await check(
                    cluster,
                    #"""
                    home=$(mktemp -d /tmp/coterie-user-XXXXXX); trap 'rm -rf $home' EXIT; cd $home; mkdir bin; cp \#(script) script
                    for name in coterie coterie-init coterie-unpack; do cp \#(Programs.directory)/$name bin; done
                    chown -R 65534:65534 .; env -i setpriv --reuid 65534 --regid 65534 --clear-groups bash script
                    """#, prints: "48\n4\n")
            }
        }

        @Test func filesCanBeRenamedAndARetryGetsNewOnes() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    echo bad > word
                    fails --name r --file word --index 1 --retries 0 --leaf 'grep good word && t=$(mktemp) && ln "$t" t && ln t $COTERIE_OUT/t'
                    old=$(ls $DATA/files); echo good > word; coterie gather retry r --file word 2>said
                    await '[ ! -e $DATA/files/$old ]'; entries
                    mkdir -p p/__pycache__; touch p/__pycache__/a.pyc
                    coterie scatter --workdir p --index 1 --leaf 'touch b __pycache__/a.pyc __pycache__/b.pyc' 2>&1 | grep -o 'left [^;]*'
                    """#, prints: "good\n1\nleft b\n")
            }
        }

        /// Perl's `rename` is the bare system call, without the fallback of `mv`.
        private static let renames = #"""
            mkdir -p p/dist; echo app > p/dist/app
            cat > p/renames <<'END'
            move() { perl -e 'rename $ARGV[0], $ARGV[1] or die "$!\n"' "$@"; }
            set -e; move dist old; move old/app /tmp/a; move /tmp/a "$HOME/b"; move "$HOME/b" /run/coterie/job/work/c
            cat c; move c "$COTERIE_OUT/c$COTERIE_SHARD"
            for path in "$PWD" "$TMPDIR" "$COTERIE_OUT"; do test "$path" = "$(realpath "$path")"; done; echo real
            END
            run() { coterie scatter --workdir p --index 2 --parallel 1 --retries 0 --leaf '. ./renames' "$@"; }

            """#
        private static let renamed = "app\nreal\n"

        @Test func smallProjectsCanRenameAnything() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    FileCaching.renames + #"""
                        run --merge 'cat; . ./renames' --out o 2>said; cat o/c o/c0 o/c1
                        if run --leaf 'touch $COTERIE_OUT/f; rm -rf /tmp/*' 2>said; then false; fi
                        grep -o -m1 'it removed /tmp/coterie-job' said
                        run --cache-setup --setup 'pwd -P > at' --leaf 'pwd -P | cmp - at && cat at' --index 1 2>said
                        """#,
                    prints: String(repeating: FileCaching.renamed, count: 3) + "app\napp\napp\n"
                        + "it removed /tmp/coterie-job\n/run/coterie/job/work\n")
            }
        }

        @Test func aLargeProjectIsCopiedOnRequest() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    FileCaching.renames + #"""
                        mkdir p/many; (cd p/many; seq 1000 | xargs touch)
                        if run 2>said; then false; fi; grep -q -- --copy-files said
                        run --copy-files 2>said
                        run --copy-files --index 1 --cache-setup --setup "perl -e 'rename qw(many few) or die'" 2>said
                        """#, prints: String(repeating: FileCaching.renamed, count: 3))
            }
        }

        @Test func failuresNameWhatDiffersFromAShell() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    mkdir -p runs/mon runs/tue; echo 1 > runs/mon/m.txt; echo 2 > runs/tue/t.txt
                    fails --retries 0 --files "$PWD/runs/*/*.txt" --leaf 'gzip < "$1" > "$COTERIE_OUT/gz/$1.gz"'
                    grep -o -m1 'has no folder "gz"' said
                    fails --retries 0 --index 1 --leaf "perl -e 'seek STDOUT, 0, 0 or die \$!'"
                    grep -o -m1 'standard output is a pipe' said
                    """#, prints: "has no folder \"gz\"\nstandard output is a pipe\n")
            }
        }

        @Test func aSetupsDaemonMayPrint() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    daemon='until [ -e /tmp/go ]; do sleep 0.02; done; seq 100000 && echo tick >&2 && echo alive > /tmp/word'
                    coterie scatter --index 1 --env "DAEMON=$daemon" \
                        --setup 'setsid sh -c "touch /tmp/up; ($DAEMON); touch /tmp/end" & until [ -e /tmp/up ]; do sleep 0.02; done' \
                        --leaf 'touch /tmp/go; until [ -e /tmp/end ]; do sleep 0.02; done; cat /tmp/word'
                    """#, prints: "alive\n")
            }
        }

        @Test func aSetupIsReusedOnlyOnRequestAndOnlyIfNothingDiffers() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    echo 1 > f; setup='cat /proc/sys/kernel/random/uuid > ~/id; ln -s ~/id id'
                    run() { coterie scatter --file f --index 2 --parallel 2 --leaf 'cat id' --setup "$setup" "$@"; }
                    distinct() { sort -u "$@" | wc -l; }
                    run --cache-setup > first; run --cache-setup --retries 1 > second; distinct first second
                    for change in '' '--cache-setup --env A=1' '--cache-setup --shell bash' '--cache-setup --cpus 1'; do run $change | grep -cxf first || true; done
                    echo 2 > f; run --cache-setup | grep -cxf first || true
                    setup='echo outside${COTERIE_JOB-} > /tmp/id; ln -s /tmp/id id'; run --cache-setup; run --cache-setup
                    """#, prints: "1\n0\n0\n0\n0\n0\n" + String(repeating: "outside\n", count: 4))
            }
        }

        @Test func aSetupThatWritesElsewhereRunsInEachLeaf() async throws {
            try await withCluster(1) { cluster in
                let template: String = try cluster.file(
                    "volumes.yaml",
                    """
                    spec:
                      containers:
                        - name: leaf
                          image: localhost/host
                          volumeMounts: [{name: memory, mountPath: /var/memory}, {name: disk, mountPath: /var/disk}]
                      volumes: [{name: memory, emptyDir: {medium: Memory}}, {name: disk, emptyDir: {}}]

                    """)
                // The second job would get the first one's cached result.
                try await check(
                    cluster,
                    #"""
                    for place in /dev/shm /var/memory /var/disk; do for job in 1 2; do
                        coterie scatter --template \#(template) --index 1 --cache-setup --setup "echo 1 > $place/f" --leaf "cat $place/f"
                    done; done
                    """#, prints: String(repeating: "1\n", count: 6))
            }
        }

        @Test func aSuccessfulSetupsStandardErrorIsLogged() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    coterie scatter --no-strict --name j --detach --index 1 --setup 'echo WARN >&2; sleep 1000 & true' --leaf 'sleep 1000' >/dev/null
                    await '{ coterie logs gather-j-leaf-0 > log 2>&1 || true; }; grep -q "setup: .*killed" log'
                    grep -c 'setup: WARN' log; coterie gather cancel j >/dev/null 2>&1
                    """#, prints: "1\n")
            }
        }

        @Test func runningLeavesAndTheCacheOutliveTheAgent() async throws {
            try await withCluster(1, extra: ["--pods-on-exit", "keep"]) { cluster in
                let leaf = #"stat -c %i f; until [ -e /run/coterie/go ]; do sleep 0.05; done; cat f; echo 2 > f"#
                try await check(
                    cluster,
                    #"""
                    echo 1 > ../f; cd ..; truncate -s 17M large; coterie scatter --name a --file f --file large --index 2 --parallel 1 --detach --leaf '\#(leaf)' >/dev/null
                    await 'ls $DATA/pods/*leaf*/containers/leaf/job/*/job/out >/dev/null 2>&1'
                    """#, prints: "")
                try await cluster.kill9(cluster.nodes[0])
                try await cluster.restart(cluster.nodes[0])
                try await check(
                    cluster,
                    #"""
                    for run in $DATA/pods/*leaf*/run; do touch $run/go; done
                    coterie gather attach a 2>said > a; sed -n '2p;4p' a
                    cd ..; coterie scatter --file f --file large --index 1 --leaf 'stat -c %i f' | grep -cx "$(head -1 "$OLDPWD/a")"
                    """#, prints: "1\n1\n1\n")
            }
        }

        @Test func aNodeWithoutRoomIsAvoided() async throws {
            try await withCluster(1) { cluster in
                try await cluster.addNode(extra: ["--tag", "disk=small", "--job-storage", "32MiB"])
                try await cluster.untilAgreed()
                try await check(
                    cluster,
                    #"""
                    head -c 34000000 /dev/zero > model
                    coterie scatter --file model --index 8 --parallel 4 --copies 1 --leaf 'echo $COTERIE_NODE' | uniq -c | xargs
                    fails --file model --index 1 --copies 1 --on disk=small --leaf true
                    grep -c 'no node has room .*: n1: the files take 33 MiB, and its budget is 32 MiB' said
                    """#, prints: "8 n0\n1\n")
            }
        }

        @Test(.enabled(if: Programs.isRoot, "a small file system needs root"))
        func endlessOutputFailsItsAttemptAndLeavesTheDiskFree() async throws {
            try await withCluster(1, small: [0: 200 << 20]) { cluster in
                try await check(
                    cluster,
                    #"""
                    echo 1 > f; slowly='while head -c 2000000 /dev/zero; do sleep 0.01; done'
                    # A file's blocks are free only when its killed writer has closed it.
                    room='until [ $(df --output=avail -BM . | tr -dc 0-9) -gt 150 ]; do sleep 0.05; done'
                    for target in '' '> $COTERIE_OUT/big' '> /tmp/big' '> f'; do
                        fails --file f --retries 0 --index 2 --parallel 1 \
                            --leaf "if [ \$COTERIE_SHARD = 0 ]; then $slowly $target; sleep 1000; else $room; head -c 90000000 /dev/zero > big && cat f; fi"
                        grep -c 'shard 0 on n0: the node could not store its output: it had written' said
                    done
                    echo a | fails --retries 0 --stream-leaf --leaf "exec 3>/tmp/big; rm /tmp/big; $slowly >&3; sleep 1000"
                    grep -c 'it had written' said
                    """#, prints: String(repeating: "1\n", count: 9))
            }
        }
    }
}
