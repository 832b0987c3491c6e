// Scatter jobs on projects, files and records give what a serial run gives.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct RealWork {
        private func check(
            _ cluster: TestCluster, _ script: String, prints expected: String = "",
            sourceLocation: SourceLocation = #_sourceLocation
        ) async throws {
            let outcome = try await cluster.shell("set -o pipefail; mkdir -p project; cd project\n" + script)
            #expect(outcome.code == 0 && outcome.stdout == expected, "\(outcome)", sourceLocation: sourceLocation)
        }

        @Test func filesTravelBothWays() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    mkdir -p in/deep; seq 500000 > in/large.txt; : > in/empty.txt; echo x > 'in/deep/a b$(id).txt'
                    coterie scatter --files 'in/**/*.txt' --out small --leaf 'gzip -c "$1" > "$COTERIE_OUT/${1##*/}.gz"; echo "$1"'
                    for f in in/*.txt in/deep/*; do zcat "small/${f##*/}.gz" | cmp - "$f"; done
                    """#, prints: "in/deep/a b$(id).txt\nin/empty.txt\nin/large.txt\n")
                try await check(
                    cluster,
                    #"""
                    coterie scatter --name f --index 2 --leaf 'touch lost.txt; echo $COTERIE_SHARD > $COTERIE_OUT/same' 2> said
                    grep -c -e 'left lost.txt' -e 'gather result f --out' said
                    if coterie gather result f --out twice 2> said; then exit 1; fi
                    grep -c 'shard 0.*shard 1\|shard 1.*shard 0' said
                    """#, prints: "2\n1\n")
            }
        }

        @Test func aProjectArrivesWithItsPathsAndItsSetupRunsOnce() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    mkdir lib; echo 'word=hello' > lib/words; echo secret > .env; echo .env > .gitignore
                    printf '#!/bin/sh\n. lib/words; echo $word $lr $seed $WHO $(cat made) $(ls -A); rm -r lib\n' > train; chmod +x train
                    WHO=me coterie scatter --grid lr=0.1,0.01 --grid seed=1..2 --cpus 1 --parallel 1 --workdir . --env WHO \
                        --setup 'echo once >> made' --leaf ./train
                    """#,
                    prints: ["0.1 1", "0.1 2", "0.01 1", "0.01 2"].map {
                        "hello \($0) me once .gitignore lib made train\n"
                    }.joined())
                let failed = try await cluster.coterie([
                    "scatter", "--index", "2", "--setup", "echo no pip >&2; exit 3", "--leaf", "true",
                ])
                #expect(
                    failed.code == 1 && failed.stderr.contains("the setup ended with exit code 3 (on n0)\n    no pip"),
                    "\(failed)")
                let printed = try await cluster.coterie([
                    "scatter", "--index", "1", "--setup", "printf 'no venv'; echo sorry >&2; exit 1", "--leaf", "true",
                ])
                #expect(
                    printed.stderr.contains("(on n0)\n    sorry\n  the end of its standard output:\n    no venv\n"),
                    "\(printed)")
                let lacking = try await cluster.coterie([
                    "scatter", "--index", "1", "--retries", "0", "--leaf", "python3 -c 'import no_such_package'",
                ])
                #expect(lacking.stderr.contains("--env PYTHONPATH=site-packages"), "\(lacking)")
            }
        }

        @Test func recordsStayWholeAndTheHeaderAppearsOnce() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    cat > score.py <<'END'
                    import csv, sys
                    out = csv.writer(sys.stdout)
                    out.writerow(["id", "length"])
                    out.writerows((row["id"], len(row["note"])) for row in csv.DictReader(sys.stdin, delimiter=";"))
                    END
                    { printf 'id;note\r\n'; for i in $(seq 9); do printf '%s;"two\nlines; ""%s"""\r\n' $i $i; done; printf '10;end'; } > clean
                    { printf '\357\273\277'; cat clean; } | gzip > orders.csv.gz
                    coterie scatter --csv --input orders.csv.gz --workdir . --leaf '/usr/bin/python3 score.py' | cmp - <(/usr/bin/python3 score.py < clean)
                    printf '\357\273\277a\r\nb\377\n' | coterie scatter --args --leaf 'printf %s "$1" | od -An -tx1'
                    printf 'a\nb\0c\0' | coterie scatter -0 --args --leaf 'echo "<$1>"'
                    printf '>a\nAC\nGT\n>b\nTT\n' | coterie scatter --record-start '>' --lines 1 --leaf 'wc -l'
                    seq 100000 | gzip | coterie scatter --shards 4 --leaf cat | cmp - <(seq 100000) && echo 1
                    """#, prints: " 61\n 62 ff\n<a\nb>\n<c>\n3\n2\n1\n")
            }
        }

        @Test func aStreamLeafAnswersManyShardsAndACrashCostsOnlyItsOwn() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    # A strict job ends an idle program to learn its exit code, and starts it again for later shards.
                    seq 3000 | coterie scatter --no-strict --stream-leaf --parallel 2 --leaf 'while read -r n; do echo $n $$; done' > out
                    cut -d' ' -f1 out | cmp - <(seq 3000); [ $(cut -d' ' -f2 out | sort -u | wc -l) -le 2 ]
                    seq 300 | coterie scatter --name c --stream-leaf --retries 1 --leaf 'while read -r n; do [ $n != 200 ] || exit 3; echo $n; done' > out 2> said || echo $?
                    seq 300 | grep -vx 200 | cmp - out
                    seq 3 | coterie scatter --stream-leaf --leaf 'sed s/a/b/' 2> said || grep -c 'python3 -u' said
                    """#, prints: "7\n1\n")
            }
        }

        @Test func aSecondJobRunsBesideOneThatFillsTheCluster() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok([
                    "scatter", "--name", "long", "--index", "100000", "--leaf", "sleep 0.2", "--detach",
                ])
                try await cluster.untilDone(1, of: "long")
                #expect(
                    try await cluster.ok(["scatter", "--index", "2", "--leaf", "echo $COTERIE_SHARD"]).lines == [
                        "0", "1",
                    ])
                try await cluster.ok(["gather", "cancel", "long"])
            }
        }
    }
}
