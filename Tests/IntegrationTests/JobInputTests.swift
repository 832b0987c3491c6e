// Every client decodes compressed input, or says why the result may be wrong.
import CoterieClient
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct JobInputs {
        private func check(
            _ cluster: TestCluster, _ script: String, prints expected: String,
            sourceLocation: SourceLocation = #_sourceLocation
        ) async throws {
            let outcome = try await cluster.shell("set -o pipefail\n" + script, within: 300)
            #expect(outcome.code == 0 && outcome.stdout == expected, "\(outcome)", sourceLocation: sourceLocation)
        }

        @Test func theCommandLineDecodesOrWarns() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    yes 'the same line' | head -n 20000 > plain || true; xz -k plain
                    coterie scatter --name xz --input plain.xz --leaf cat --summary summary 2>&1 | cmp - plain
                    coterie gather shards xz | awk 'END { print (NR < 100) }'
                    bzip2 < plain | coterie scatter --shards 2 --decompress --leaf 'wc -l' 2>&1
                    coterie scatter --input plain.xz --shards 1 --leaf cat 2>&1 | cmp - plain.xz
                    coterie scatter --no-strict --input plain.xz --lines 100000 --leaf true 2>&1 | grep -c 'with xz.*--decompress'
                    head -c -9 plain.xz | coterie scatter --leaf true 2> said || grep -c 'is truncated' said
                    coterie scatter --input plain --input=plain.xz --leaf cat 2> said || grep -c 'more than once' said
                    echo 1 | coterie scatter --no-strict --args --retries 1 --retries 2 --leaf 'echo {}; [[ 1 ]] || true' 2> said
                    grep -c -e '--retries is given more' -e 'argument is "$1"' -e 'under /bin/sh' said
                    """#, prints: "1\n10000\n10000\n1\n1\n1\n{}\n3\n")
            }
        }

        @Test(.enabled(if: Programs.hasConsole && Programs.find("curl") != nil))
        func theHTTPAPIDecodesOrWarns() async throws {
            try await withCluster(1, http: true) { cluster in
                let token = try #require(
                    try await cluster.json(["credential", "create", "--role", "runner"])["key"]?.stringValue)
                let address = "http://127.0.0.1:\(cluster.nodes[0].httpPort)"
                try await eventually("the console is ready") {
                    try await cluster.shell("curl -f \(address)/readyz").code == 0
                }
                try await check(
                    cluster,
                    #"""
                    api() { curl -sS -H 'Authorization: Bearer \#(token)' "\#(address)/v1/gathers$@"; }
                    # job NAME SHARDER QUERY CURL-OPTIONS: standard input is the input.
                    job() { api '' -d '{"name":"'$1'","leaf":"cat","open":true,'$2'}' > /dev/null; api "/$1/input$3" -X PUT --data-binary @- "${@:4}"; }
                    seq 400000 > plain; gzip -1k plain; xz -0k plain
                    job a '"shards":1' '' -H 'Content-Encoding: gzip' < plain.gz; api /a/output | cmp - plain
                    gzip < plain.xz | job b '"shards":2' '?decompress=1' -H 'Content-Encoding: gzip'; api /b/output | cmp - plain
                    job c '"shards":1' '' < plain.xz; api /c/output | cmp - plain.xz
                    printf 'h\n1\n2\n' | bzip2 | job d '"lines":1' '?records=csv'
                    job e '"lines":1000000,"strict":false' '' < plain.gz | grep -c 'compressed with gzip'
                    echo 1 | job f '"lines":1' '' -H 'Content-Encoding: br' | grep -c 'badInput.*not supported'
                    seq 9 | job g '"lines":1' '' -H 'Content-Encoding: gzip' | grep -c 'badInput.*cannot decompress'
                    head -c 9999 plain.gz | job h '"shards":1' '' -H 'Content-Encoding: gzip' | grep -c 'badInput.*is truncated'
                    # More than can be decoded at a time: a failed upload frees its place.
                    for i in $(seq 9); do head -c 99 plain.xz | job x$i '"shards":1' '?decompress=1'; done | grep -c 'is truncated'
                    api '' -d '{"leaf":"echo {}","args":true,"strict":false,"input":"a\rb\r"}' | grep -c 'not replaced.*carriage return'
                    """#,
                    prints: """
                        {"shards":1,"warnings":[]}
                        {"shards":2,"warnings":[]}
                        {"shards":1,"warnings":[],"compression":"xz"}
                        {"shards":2,"warnings":[]}
                        1\n1\n1\n1\n9\n1\n
                        """)
            }
        }

        @Test func theSwiftClientAndManifestsDecodeOrWarn() async throws {
            try await withCluster(1) { cluster in
                try await check(cluster, "seq 4 | xz > in.xz", prints: "")
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let path = cluster.directory + "/in.xz"
                let packed = Array(try #require(FileManager.default.contents(atPath: path)))
                var decompressing = ScatterOptions()
                decompressing.decompress = true
                var unchanged = ScatterOptions()
                unchanged.decompress = false
                for (input, options, output) in [
                    (.file(path, .lines(2)), .init(), Array("1\n2\n3\n4\n".utf8)),
                    (.data(packed, .lines(2)), .init(), Array("1\n2\n3\n4\n".utf8)),
                    (.file(path, .shards(1)), .init(), Array("1\n2\n3\n4\n".utf8)),
                    (.file(path, .shards(1)), unchanged, packed),
                    (.data(packed, .shards(1)), decompressing, Array("1\n2\n3\n4\n".utf8)),
                ] as [(ScatterInput, ScatterOptions, [UInt8])] {
                    let job = try await client.scatter("cat", over: input, options: options)
                    #expect(try await job.output() == output && job.warnings == [])
                }
                let refusal = await #expect(throws: CoterieError.self) {
                    try await client.scatter("cat", over: .text("id,n\n1,2\n", .lines(1)))
                }
                #expect(refusal?.message.contains("use format: .csv") == true)
                var lenient = ScatterOptions()
                lenient.strict = false
                let warned = try await client.scatter("source a", over: .data(packed, .lines(100)), options: lenient)
                #expect(warned.warnings.map { $0.contains("/bin/sh") || $0.contains("with xz") } == [true, true])
                try await check(
                    cluster,
                    #"""
                    echo '{"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "m"},
                        "spec": {"leaf": "echo {}", "args": true, "strict": false, "input": "\ud83d\ude00\rb\r"}}' > m.json
                    coterie apply -f m.json 2>&1 | grep -c -e 'not replaced' -e 'carriage return'
                    """#, prints: "2\n")
            }
        }
    }
}
