// What the comparison of the clients in Tests/Differential leaves out: failures, warnings, and manifests that come twice.
import CoterieClient
import Foundation
import TestSupport
import Testing

/// Sendable, because the client appends from one loop, and the test reads only after its call has returned.
private final class Warnings: @unchecked Sendable {
    var all: [String] = []
}

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct JobOptionUses {
        private func check(
            _ cluster: TestCluster, _ script: String, prints expected: String,
            sourceLocation: SourceLocation = #_sourceLocation
        ) async throws {
            let outcome = try await cluster.shell(script, within: 300)
            #expect(outcome.code == 0 && outcome.stdout == expected, "\(outcome)", sourceLocation: sourceLocation)
        }

        @Test func aScatterGatherCanBeAppliedAgainButNotChanged() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    cat > job.yaml <<'END'
                    apiVersion: coterie.internal/v1alpha1
                    kind: ScatterGather
                    metadata: {name: m}
                    spec:
                      leaf: cat note -; echo $COLOUR
                      shards: 1
                      input: "one\n"
                      files: {note: "shipped\n"}
                      template: {spec: {containers: [{name: leaf, image: localhost/host, envFrom: [{configMapRef: {name: c}}], env: [{name: A, value: x1}]}]}}
                    ---
                    {apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {COLOUR: red}}
                    END
                    coterie apply -f job.yaml > /dev/null; coterie gather result m
                    sed s/red/blue/ job.yaml | coterie apply -f -
                    for change in s/echo/printf/ s/one/two/ s/shipped/other/ s/x1/x2/; do
                        sed $change job.yaml | coterie apply -f - 2>&1 | grep -o 'with .*,.*delete scattergather m' | cut -d, -f1
                    done
                    coterie delete scattergather m
                    """#,
                    prints: """
                        shipped
                        one
                        red
                        pod/gather-m-root unchanged
                        pod/gather-m-leaf-0 unchanged
                        configmap/c configured
                        with other commands or options
                        with other input
                        with other files
                        with another template
                        scattergather/m deleted

                        """)
            }
        }

        @Test func concurrentAppliesOfOneScatterGatherAllSucceed() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    for name in a b c; do
                        echo "{apiVersion: coterie.internal/v1alpha1, kind: ScatterGather, metadata: {name: $name}, spec: {leaf: cat, shards: 1, input: one}}" > job.yaml
                        for client in 1 2 3; do coterie apply -f job.yaml 2>&1 & done | grep -v leaf | sed 's/.* //' | sort | xargs
                    done
                    """#,
                    prints: String(repeating: "created unchanged unchanged\n", count: 3))
            }
        }

        @Test func aPartialOutputComesWithAWarning() async throws {
            try await withCluster(1, http: true) { cluster in
                let caller = try await HTTPCaller(cluster, role: "operator")
                let job =
                    #"{"name": "half", "index": 2, "minSuccess": 0.5, "retries": 0, "leaf": "echo a; exit $COTERIE_SHARD"}"#
                try await caller.ok("POST /v1/gathers", job)
                #expect(try await caller.ok("GET /v1/gathers/half/output").text == "a\n")
                let head = try caller.head("GET /v1/gathers/half/output")
                #expect(head.contains("Coterie-Warning: the output is partial: 1 of 2 shards failed"), "\(head)")
            }
        }

        @Test func aPlusInAQueryIsASpace() async throws {
            try await withCluster(1, http: true) { cluster in
                let caller = try await HTTPCaller(cluster, role: "operator")
                for (name, prefix, text) in [("space", "From+", "From "), ("plus", "From%2B", "From+")] {
                    try await caller.ok(
                        "POST /v1/gathers", #"{"name": "\#(name)", "lines": 1, "open": true, "leaf": "wc -l"}"#)
                    try await caller.ok(
                        "PUT /v1/gathers/\(name)/input?records=start:\(prefix)", "\(text)a\n1\n\(text)b\n")
                    #expect(try await caller.ok("GET /v1/gathers/\(name)/output").text == "2\n1\n")
                }
            }
        }

        @Test func theShellIsFoundOrNamed() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    printf 'a\377\n' | coterie scatter --args --shell bash --leaf '[[ 1 ]] && printf "%s %q\n" $0 "$1"' 2>&1
                    printf '#!/bin/sh\necho "own: $2"\n' > own; chmod +x own
                    coterie scatter --index 1 --file own --shell ./own --leaf text 2>&1
                    for more in '' --stream-leaf '--setup true'; do
                        coterie scatter --index 1 --retries 0 --shell 'bash -e' --leaf cat $more 2>&1 | grep -c 'no shell "bash -e"'
                    done
                    coterie scatter --no-strict --index 1 --leaf '[[ 1 ]] || true' 2>&1 | grep -c 'add --shell bash'
                    """#, prints: "bash $'a\\377'\nown: text\n1\n1\n1\n1\n")
            }
        }

        @Test func expandedPodsHaveTheOptionsOfTheirManifest() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    job() { printf %s "{apiVersion: coterie.internal/v1alpha1, kind: ScatterGather, metadata: {name: $1}, spec: {parallel: 1, $2}}" | coterie expand -f -; }
                    job rows 'leaf: "[[ 1 ]] && wc -l", shell: bash, csv: true, lines: 1, outputHeader: 0, input: "a,b\n1,2\n3,\"x\ny\"\n"' > rows.yaml
                    job grid 'leaf: "echo $n", grid: [n=5..6], cpus: 500m, memory: 80Mi' > grid.yaml
                    grep -c -e 'cpu: 500m' -e 'memory: "134217728"' grid.yaml
                    for name in rows grid; do
                        coterie apply -f $name.yaml > /dev/null
                        until coterie gather show $name > /dev/null 2>&1; do sleep 0.1; done
                        coterie gather result $name
                    done
                    """#, prints: "2\n2\n3\n5\n6\n")
            }
        }

        @Test func resultsOfDifferentRunsAreNotMixedSilently() async throws {
            try await withCluster(1) { cluster in
                try await check(
                    cluster,
                    #"""
                    run() { coterie scatter --index $1 --out out --leaf 'cd $COTERIE_OUT; mkdir d; echo > d/$COTERIE_SHARD' 2>&1; }
                    run 2; run 2; run 1; ls out/d
                    mkdir project; echo 'echo old; exit $((COTERIE_SHARD * 65))' > project/run
                    coterie scatter --name r --index 2 --workdir project --leaf 'sh run' 2> /dev/null || true
                    echo 'echo new' > project/run
                    coterie gather retry r --workdir project 2>&1
                    """#,
                    prints: """
                        coterie: warning: out also has 1 file that this job did not write: "d/1"
                        0
                        1
                        old
                        coterie: warning: 1 of 2 shards keep the results that they made with the earlier files (submit a new job to run all with these)
                        old
                        new

                        """)
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let warnings = Warnings()
                var lenient = ScatterOptions()
                lenient.strict = false
                _ = try await client.scatter("sleep 60 & echo > lost", over: .count(1), options: lenient).output {
                    warnings.all.append($0)
                }
                #expect(warnings.all.count == 2 && warnings.all[0].contains("discarded: lost"), "\(warnings.all)")
                #expect(warnings.all.last?.contains("left running") == true)
            }
        }
    }
}
