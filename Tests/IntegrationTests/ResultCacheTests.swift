// Which shards run again with `--cache`. Leaves print a random token, so the tests need not trust the reported count.
import TestSupport
import Testing

/// `ran FLAGS…` runs a job, and prints how many lines of its output no earlier job had.
private let prelude = #"""
    token='read -r t < /proc/sys/kernel/random/uuid; echo "$t"'
    touch seen
    ran() {
        coterie scatter --cache --summary summary "$@" > output || echo -n "code $?: "
        new=$(grep -cvxFf seen output || true); cat output >> seen
        reused=$(python3 -c 'import json; print(json.load(open("summary"))["reused"])')
        [ $((new + reused)) = $(wc -l < output) ] || echo -n "reported $reused: "
        echo $new
    }

    """#

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct ResultCache {
        private func expect(_ script: String, _ lines: [String]) async throws {
            try await withCluster(1, extra: ["--job-storage", "32MiB"]) { cluster in
                let address: String = cluster.nodes[0].address
                let outcome = try await cluster.shell("address=\(address)\n" + prelude + script, within: 400)
                #expect(outcome.code == 0 && outcome.lines == lines, "\(outcome)")
            }
        }

        @Test func aThousandFiles() async throws {
            try await expect(
                #"""
                mkdir in; for n in $(seq 1000 1999); do echo $n > in/$n; done
                echo "read -r line; echo -n \"\$1 \$line \"; $token" > script
                job() { ran --files 'in/*' --file script --leaf '. ./script'; cut -d ' ' -f 1,2 output | cmp - <(grep . in/* | tr : ' '); }
                job
                touch -d yesterday in/* script; job
                echo changed > in/1500; job
                echo first > in/0; job
                rm in/0; echo >> script; job
                """#, ["1000", "0", "1", "1", "1000"])
        }

        @Test func dataThatAShardGets() async throws {
            try await expect(
                #"""
                mkdir -p d/a d/b; echo 1 > d/a/x; echo 1 > d/b/x
                ran --files 'd/*/' --leaf "$token"
                touch -d yesterday d/a d/a/x; chmod +x d/b/x; ran --files 'd/*/' --leaf "$token"
                ran --files 'd/*/x' --grid n=2,3 --leaf "$token"
                chmod +x d/a/x; ran --files 'd/*/x' --grid n=1..3 --leaf "$token"
                printf 'a,b\n1,2\n3,4\n' | ran --rows - --leaf "$token"
                printf 'b;a\n5;3\n2;1\n' | ran --rows - --leaf "$token"
                printf 'h\n1\n2\n' | ran --header 1 --lines 1 --output-header 0 --leaf "$token"
                printf 'H\n1\n2\n' | ran --header 1 --lines 1 --output-header 0 --leaf "$token"
                seq 2 3 | ran --stream-leaf --leaf "while read -r n; do $token; done"
                seq 1 3 | ran --stream-leaf --leaf "while read -r n; do $token; done"
                """#, ["2", "1", "4", "4", "2", "1", "2", "2", "2", "1"])
        }

        @Test func equalShardsAreReplicates() async throws {
            try await expect(
                #"""
                job() { printf '%s\n' "$@" | ran --args --leaf "$token"; sort -u output | wc -l; }
                job go go go; cp output first
                job go go go; cmp output first
                job other go go go go
                """#, ["3", "3", "0", "3", "2", "5"])
        }

        @Test func whatNoKeyCoversIsReported() async throws {
            try await expect(
                #"""
                said() { coterie scatter --cache "$@" 2>&1 | grep -o -e 'names COTERIE_[A-Z]*' || echo nothing; }
                echo 'echo "seed $COTERIE_SHARD"' > script
                said --grid n=1 --file script --leaf 'sh script'
                said --index 1 --file script --leaf 'sh script'
                """#,
                ["names COTERIE_SHARD", "nothing"])
        }

        @Test func largeResultsStayWhileThereIsRoom() async throws {
            try await expect(
                #"""
                large() { ran --grid n=1..3 --out $1 --leaf "head -c 4000000 /dev/urandom > \$COTERIE_OUT/\$n; $token"; }
                large one
                seq 9999 | coterie scatter --name plain --shards 1 --leaf 'wc -l' > count
                until coterie gather show plain | grep -qE '^storedBytes: [0-9]{1,3}$'; do sleep 0.2; done
                coterie gather result plain | cmp - count
                large two; diff -r one two
                coterie scatter --name full --index 1 --leaf 'head -c 28000000 /dev/urandom' | wc -c
                large three
                """#, ["3", "0", "28000000", "3"])
        }

        @Test func numbersAndNamesOfJobsAreWithheldOrCovered() async throws {
            try await expect(
                #"""
                look='env | grep -E "^COTERIE_(SHARD|JOB|DEADLIN)" | sort | xargs echo set:'
                coterie scatter --cache --grid n=1 --deadline 1h --setup "$look > setup" --leaf "cat setup; $look"
                echo x | coterie scatter --cache --stream-leaf --leaf "read -r n; $look; read -r n || true"
                coterie scatter --cache --index 2 --leaf "$look"
                for count in 2 2 3; do ran --index $count --leaf "$token"; done
                coterie scatter --cache --grid n=1 --leaf 'echo ${COTERIE_SHARDS}' 2>&1 | grep -o 'names COTERIE_SHARDS'
                """#,
                [
                    "set:", "set:", "set:", "set: COTERIE_SHARD=0 COTERIE_SHARDS=2",
                    "set: COTERIE_SHARD=1 COTERIE_SHARDS=2",
                    "2", "0", "3", "names COTERIE_SHARDS",
                ])
        }

        @Test func secretsAndCredentials() async throws {
            try await expect(
                #"""
                echo '{spec: {containers: [{name: leaf, image: localhost/host,
                    env: [{name: S, valueFrom: {secretKeyRef: {name: s, key: k}}}]}]}}' > leaf.yaml
                for value in one one two; do
                    echo "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {k: $value}}" | coterie apply -f - >&2
                    ran --index 1 --template leaf.yaml --leaf "$token"
                done
                for name in a b; do coterie credential create --role runner --file $name.key >&2; done
                ran --index 1 --leaf "$token"
                for name in a b a; do COTERIE_ADDRESS=$address COTERIE_KEY_FILE=$name.key ran --index 1 --leaf "$token"; done
                """#, ["1", "0", "1", "1", "1", "1", "0"])
        }

        @Test func failuresRetriesAndDeletedJobs() async throws {
            try await expect(
                #"""
                failing="[ \$n = 1 ] || exit 65; $token"
                ran --name first --grid n=1,2 --leaf "$failing"
                ran --name second --grid n=1,2 --leaf "$failing"
                coterie gather retry second --leaf "$token" | tail -n 1 >> seen
                ran --name third --grid n=1,2 --leaf "$token"
                coterie gather delete second >&2
                ran --name fourth --grid n=1,2 --leaf "$token" --memory 200MiB --shard-timeout 1h
                for name in third fourth; do coterie gather delete $name >&2; done
                ran --grid n=1,2 --leaf "$token"
                """#, ["code 7: 1", "code 7: 0", "1", "0", "2"])
        }
    }
}
