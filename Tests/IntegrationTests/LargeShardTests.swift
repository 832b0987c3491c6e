// Large input and results travel between leaves and the content store, and through the root if the store fails them.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct LargeShards {
        @Test func theyKeepTheirHeaderNameErrorsAndFiles() async throws {
            try await withCluster(2) { cluster in
                let outcome = try await cluster.shell(
                    """
                    { echo id,text; head -c 9000000 /dev/urandom | base64 | nl -s, -w1; } > in.csv
                    coterie scatter --csv --bytes 2500000 --leaf cat --input in.csv | cmp - in.csv
                    mkdir d; head -c 5000000 /dev/urandom > d/big; echo small > d/little
                    coterie scatter --name f --files 'd/*' --out o --leaf 'echo "$1" >&2; cp "$1" $COTERIE_OUT; cat "$1"' > both
                    cat d/big d/little | cmp - both; diff -r d o
                    """)
                #expect(outcome.code == 0 && outcome.errorLines.first?.hasSuffix("] d/big") == true, "\(outcome)")
                let shards = try await cluster.json(["gather", "shards", "f"])["shards"]?.arrayValue
                #expect(shards?.map { $0["input"] } == ["d/big", "d/little"], "\(shards ?? [])")
            }
        }

        @Test func aLeafThatCannotReadItsInputGetsItFromTheRootOnceItIsBack() async throws {
            try await withCluster(1) { cluster in
                let leaf = "until [ $COTERIE_SHARD = 1 ] || [ -e /tmp/go ]; do sleep 0.05; done; sha256sum"
                let made = try await cluster.shell(
                    """
                    { echo first; head -c 7000000 /dev/urandom | base64 -w0; echo; } > in
                    coterie scatter --name j --parallel 1 --lines 1 --detach --leaf '\(leaf)' --input in >&2
                    head -n1 in | sha256sum; tail -n1 in | sha256sum
                    """)
                try await eventually("the first shard runs", within: 60) {
                    try await cluster.json(["gather", "show", "j"])["shards"]?["running"] == 1
                }
                // The blobs in the middle of the second shard become sockets, which cannot be opened.
                let middle = try cluster.storedFiles(on: cluster.nodes[0]).filter {
                    let bytes = try Data(contentsOf: URL(fileURLWithPath: $0))
                    return bytes.count > 2_000_000 && bytes.prefix(32).firstRange(of: Data("first".utf8)) == nil
                        && !bytes.dropFirst(32).contains(10)
                }
                try #require(!middle.isEmpty)
                for path in middle { try #require(rename(path, path + ".away") == 0 && mknod(path, S_IFSOCK, 0) == 0) }
                try await eventually("the leaf may go on", within: 60) {
                    try await cluster.coterie(["exec", "gather-j-leaf-0", "--", "touch", "/tmp/go"]).code == 0
                }
                try await eventually("the job says why it waits", within: 60) {
                    try await cluster.coterie(["gather", "show", "j"]).stdout.contains("no running node has a part")
                }
                for path in middle { try #require(rename(path + ".away", path) == 0) }
                #expect(try await cluster.ok(["gather", "attach", "j"]).stdout == made.stdout)
            }
        }

        @Test func oneChangedBitInACopyIsNoticed() async throws {
            try await withCluster(2) { cluster in
                let made = try await cluster.shell(
                    """
                    head -c 3000000 /dev/urandom > in
                    coterie scatter --name j --shards 1 --leaf cat --detach --input in; coterie gather wait j
                    """)
                #expect(made.code == 0, "\(made)")
                for url in cluster.storedFiles(on: cluster.nodes[0]).map({ URL(fileURLWithPath: $0) }) {
                    var bytes = try Data(contentsOf: url)
                    bytes[bytes.count / 2] ^= 1
                    try bytes.write(to: url)
                }
                let read = try await cluster.shell(
                    "coterie --address \(cluster.nodes[0].socket) gather result j | cmp - in")
                #expect(read.code == 0, "\(read)")
            }
        }

        @Test func resultsLargerThanTheRoomThatIsLeftPassThroughTheRoot() async throws {
            try await withCluster(1, extra: ["--job-storage", "32MiB"]) { cluster in
                // The first shard is slow, so later results fill the budget before the one that the output needs.
                let leaf = "[ $COTERIE_SHARD != 0 ] || sleep 2; yes $COTERIE_SHARD | head -c 4000000"
                let outcome = try await cluster.shell(
                    """
                    for i in $(seq 0 11); do yes $i | head -c 4000000; done > expected
                    coterie scatter --index 12 --parallel 3 --leaf '\(leaf)' | cmp - expected
                    """)
                #expect(outcome.code == 0, "\(outcome)")
            }
        }
    }
}
