// What the scatter jobs of a credential with the role `runner` can reach.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
    struct Runners {
        private func runner(_ name: String, in cluster: TestCluster) async throws -> [String: String] {
            let file = cluster.directory + "/\(name).key"
            try await cluster.ok(["credential", "create", "--role", "runner", "--file", file])
            return ["COTERIE_ADDRESS": cluster.nodes[0].address, "COTERIE_KEY_FILE": file]
        }

        @Test func aSandboxServesOneCredential() async throws {
            try await withCluster(1) { cluster in
                let (first, second) = (try await runner("first", in: cluster), try await runner("second", in: cluster))
                // The first job's only leaf stays, because its second shard does not end.
                let leave = "touch left $HOME/left /tmp/left && id -u; [ $COTERIE_SHARD = 0 ] || sleep 600"
                let staying = try cluster.launch(
                    ["scatter", "--index", "2", "--parallel", "1", "--leaf", leave], extra: first)
                try await eventually("the first job has run a shard", within: 60) { !staying.output.isEmpty }
                let look = "ls left $HOME/left /tmp/left 2>/dev/null || true; id -u"
                let seen = try await cluster.coterie(["scatter", "--index", "1", "--leaf", look], extra: second)
                #expect(seen.code == 0 && seen.lines.count == 1 && seen.stdout != staying.output, "\(seen)")
                staying.signal(SIGINT)
                #expect(try await cluster.finish(staying).code == 130)
            }
        }

        @Test func aTemplateGetsNothingOfTheHostOrOfOthers() async throws {
            try await withCluster(1) { cluster in
                let runner = try await runner("runner", in: cluster)
                try await cluster.ok(["create", "secret", "generic", "db", "--from-literal", "password=sesame"])
                func run(_ volume: String) async throws -> Outcome {
                    let template = """
                        spec:
                          volumes: [{name: v, \(volume)}]
                          containers: [{name: leaf, image: localhost/host, volumeMounts: [{name: v, mountPath: /var/v}]}]
                        """
                    let flags = ["--template", try cluster.file("leaf.yaml", template), "--index", "1"]
                    return try await cluster.coterie(["scatter", "--leaf", "ls -d /var/v"] + flags, extra: runner)
                }
                let allowed = try await run("emptyDir: {}")
                #expect(allowed.stdout == "/var/v\n", "\(allowed)")
                for volume in ["hostPath: {path: /etc}", "secret: {secretName: db}"] {
                    let refused = try await run(volume)
                    #expect(refused.code == 5 && refused.stdout.isEmpty, "\(refused)")
                }
            }
        }
    }
}
