// Rollbacks and new pods get the values that Secrets have now.
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and namespaces"))
    struct SecretRollouts {
        private func secret(_ name: String, _ data: String) -> String {
            "{apiVersion: v1, kind: Secret, metadata: {name: \(name)}, stringData: {\(data)}}\n"
        }

        private func deployment(_ version: String) -> String {
            """
            apiVersion: apps/v1
            kind: Deployment
            metadata: {name: web}
            spec:
              strategy: {type: Recreate}
              selector: {matchLabels: {a: web}}
              template:
                metadata: {labels: {a: web}}
                spec:
                  containers:
                    - name: app
                      image: localhost/host
                      command: [sh, -c, 'echo \(version) `cat /s/PW; echo; env | grep ^X_ | sort`; exec sleep 999']
                      envFrom: [{prefix: X_, secretRef: {name: defaults}}, {prefix: X_, secretRef: {name: db}}]
                      env:
                        - {name: X_OPT, valueFrom: {secretKeyRef: {name: db, key: NEW, optional: true}}}
                        - {name: X_OWN, value: own}
                      volumeMounts: [{name: s, mountPath: /s}]
                  volumes: [{name: s, secret: {secretName: db}}]
            """
        }

        @discardableResult private func apply(_ cluster: TestCluster, _ manifests: String...) async throws -> String {
            try await cluster.ok(["apply", "-f", "-"], input: manifests.joined(separator: "---\n")).stdout
        }

        private func untilLog(_ cluster: TestCluster, _ line: String) async throws {
            try await eventually("the pod prints \(line)", every: 0.2) { () -> Bool in
                let log = try await cluster.ok(["logs", "web-0"]).stdout
                guard log == line + "\n" else { throw TestFailure("its log is \(log)") }
                return true
            }
        }

        @Test(arguments: [false, true]) func aRollbackKeepsTheNewPassword(inOneFile: Bool) async throws {
            try await withCluster(1) { cluster in
                try await apply(cluster, secret("defaults", "PW: none"), secret("db", "PW: old"), deployment("v1"))
                try await apply(cluster, deployment("v2"))
                try await apply(cluster, secret("db", "PW: new") + (inOneFile ? "---\n" + deployment("v2") : ""))
                try await untilLog(cluster, "v2 new X_OWN=own X_PW=new")
                #expect(try await cluster.coterie(["rollout", "undo", "deployment/web"]).stderr.contains("Secret db"))
                try await cluster.ok(["rollout", "undo", "deployment/web", "--to-revision", "1"])
                try await untilLog(cluster, "v1 new X_OWN=own X_PW=new")
            }
        }

        @Test func variablesFollowKeysThatAreAddedAndRemoved() async throws {
            try await withCluster(1) { cluster in
                try await apply(
                    cluster, secret("defaults", "A: low"), secret("db", "PW: p, A: high, GONE: g"), deployment("v1"))
                try await untilLog(cluster, "v1 p X_A=high X_GONE=g X_OWN=own X_PW=p")
                try await apply(cluster, secret("db", "PW: p, NEW: added, OWN: ignored"))
                try await cluster.ok(["rollout", "restart", "deployment/web"])
                try await untilLog(cluster, "v1 p X_A=low X_NEW=added X_OPT=added X_OWN=own X_PW=p")
                // The cluster has come to the same template as the manifest parser does.
                #expect(try await apply(cluster, deployment("v1")) == "deployment/web unchanged\n")
            }
        }
    }
}
