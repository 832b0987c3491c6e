// Commands as users of kubectl type them.
import Security
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
    struct KubectlHabits {
        @Test func namespacesLabelsWaitAndCreate() async throws {
            try await withCluster(1) { cluster in
                func run(_ line: String, code: Int32 = 0) async throws -> [String] {
                    let outcome = try await cluster.coterie(line.split(separator: " ").map(String.init))
                    #expect(outcome.code == code, "\(outcome)")
                    return outcome.lines
                }
                func workload(_ kind: String, _ name: String, _ namespace: String, _ script: String) -> String {
                    """
                    apiVersion: \(kind == "Job" ? "batch/v1" : "apps/v1")
                    kind: \(kind)
                    metadata: {name: \(name), namespace: \(namespace)}
                    spec:
                      \(kind == "Job" ? "backoffLimit: 0" : "selector: {matchLabels: {app: \(name)}}")
                      template:
                        metadata: {labels: {app: \(name)}}
                        spec:
                          restartPolicy: \(kind == "Job" ? "Never" : "Always")
                          containers:
                            - name: app
                              image: localhost/host
                              command: [sh, -c, '\(script)']
                              envFrom: [{secretRef: {name: db, optional: true}}]
                    ---

                    """
                }
                _ = try cluster.file("db.env", "\u{FEFF}# the database\r\nUSER=app\r\n\r\n  URL=a=b \"c\"\r\n")
                _ = try cluster.file("token", "t0ken")
                let create = "create secret generic db -n shop --from-literal=PASS=s3=t --from-file T=token"
                #expect(try await run(create + " --from-env-file db.env") == ["secret/db.shop created"])
                _ = try await run(create, code: 1)
                _ = try await run("create configmap c --from-literal a=1 --from-literal a=2", code: 2)
                let printed = try await cluster.ok(
                    ["create", "configmap", "c", "--from-file", "db.env", "--dry-run=client", "-o", "yaml"])
                try await cluster.ok(["apply", "-f", "-"], input: printed.stdout)
                let stored = try await cluster.json(["get", "cm/c"])["data"]?["db.env"]?.stringValue
                #expect(
                    stored.map { Array($0.utf8) }
                        == Array("\u{FEFF}# the database\r\nUSER=app\r\n\r\n  URL=a=b \"c\"\r\n".utf8))
                _ = try await run("create secret docker-registry pull --docker-username me --docker-password -p")
                #expect(try await run("get secrets -n shop -o name") == ["secret/db.shop"])

                _ = try cluster.file("c.yaml", printed.stdout)
                #expect(try await run("apply -n lab -f c.yaml") == ["configmap/c.lab created"])
                #expect(try await run("delete -n lab -f c.yaml").count == 1)
                #expect(try await run("get configmaps -o name") == ["configmap/c"])
                for name in ["a", "b"] {
                    let pair = try CertificateAuthority(Keyring(ClusterKey.random())).issue(["DNS:\(name)"])
                    _ = try cluster.file("\(name).crt", String(decoding: pair.certificate, as: UTF8.self))
                    _ = try cluster.file("\(name).key", String(decoding: pair.key, as: UTF8.self))
                }
                _ = try await run("create secret tls site --cert a.crt --key b.key", code: 2)
                #expect(try await run("create secret tls site --cert a.crt --key a.key") == ["secret/site created"])
                let site = try await cluster.json(["get", "secret/site"])["data"]
                #expect(site?["tls.crt"] != nil && site?["tls.key"] != nil)

                let serve = #"echo "$USER $URL $PASS $T"; exec sleep 600"#
                try await cluster.ok(
                    ["apply", "-f", "-"],
                    input: workload("Deployment", "web", "shop", serve)
                        + workload("Deployment", "web", "default", serve)
                        + workload("Job", "good", "default", "true") + workload("Job", "bad", "default", "false"))
                #expect(
                    try await run("wait --for=condition=Available deploy/web -n shop") == [
                        "deployment/web.shop condition met"
                    ])
                _ = try await run("wait --for=condition=Available deployment web")
                #expect(try await run("wait --for=condition=ready pods -l app=web") == ["pod/web-0 condition met"])
                _ = try await run("wait --for=condition=complete job/good")
                _ = try await run("wait --for=condition=complete job/bad", code: 1)
                _ = try await run("wait --for=condition=complete deploy/web", code: 2)
                _ = try await run("wait --for=delete pod/web-0 --timeout 1s", code: 6)

                #expect(try await run("get pods -A -l app=web -o name") == ["pod/web-0", "pod/web.shop-0"])
                #expect(try await run("get pods -n shop -o name") == ["pod/web.shop-0"])
                #expect(try await run("get deployments -n default -o name") == ["deployment/web"])
                #expect(try await run("get deploy/web -n shop -o name") == ["deployment/web.shop"])
                #expect(try await run("describe pod/web.shop-0 -n shop").first?.hasSuffix("web.shop-0") == true)
                #expect(try await run("exec web.shop-0 -n shop -- printenv PASS") == ["s3=t"])
                try await eventually("the pod has printed its variables") {
                    try await run("logs -n shop -l app=web") == [#"[web.shop-0/app] app a=b "c" s3=t t0ken"#]
                }
                #expect(try await run("scale deploy/web -n shop --replicas 0") == ["deployment/web.shop scaled"])
                _ = try await run("wait --for=delete pod/web.shop-0")
                #expect(try await run("delete deployments -l app=web") == ["deployment/web deleted"])
                #expect(try await run("delete deploy web -n shop") == ["deployment/web.shop deleted"])
            }
        }
    }
}
