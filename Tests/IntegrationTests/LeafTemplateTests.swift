// Leaves with a pod template reach a real Redis that wants a password.
import Foundation
import TestSupport
import Testing

private let redis = """
    apiVersion: v1
    kind: Secret
    metadata: {name: cache}
    stringData: {password: "open $(sesame)"}
    ---
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: settings}
    data: {prefix: "seen:"}
    ---
    apiVersion: v1
    kind: Service
    metadata: {name: cache}
    spec: {selector: {app: cache}, ports: [{port: 6379}]}
    ---
    apiVersion: v1
    kind: Pod
    metadata: {name: cache, labels: {app: cache}}
    spec:
      containers:
        - name: redis
          image: localhost/host
          command: [sh, -c, 'exec redis-server --dir /tmp --save "" --requirepass "$PASSWORD"']
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: cache, key: password}}}]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
    """

private let template = """
    spec:
      volumes: [{name: settings, configMap: {name: settings}}]
      containers:
        - name: leaf
          image: localhost/host
          env: [{name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: cache, key: password}}}]
          volumeMounts: [{name: settings, mountPath: /var/settings}]
        - name: ambassador
          image: localhost/host
          command: [coterie, ambassador, redis, --master, "cache:6379"]
          env: [{name: COTERIE_REDIS_PASSWORD, valueFrom: {secretKeyRef: {name: cache, key: password}}}]
          startupProbe: {tcpSocket: {port: 6379}, periodSeconds: 1, failureThreshold: 120}
    """

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.find("redis-server") != nil, "needs pods and redis-server"))
    struct LeafTemplates {
        @Test func leavesGetVolumesSecretsAndAnAmbassador() async throws {
            try await withCluster(1) { cluster in
                let flags = ["--template", try cluster.file("leaf.yaml", template), "--args", "--parallel", "1"]
                let leaf = "redis-cli -e incr $(cat /var/settings/prefix)$1"
                let early = try await cluster.coterie(["scatter", "--leaf", leaf] + flags)
                #expect(early.code == 2 && early.stderr.contains("there is no Secret named cache"), "\(early)")

                try await cluster.ok(["apply", "--wait", "-f", "-"], input: redis)
                let merge = "cat; echo merge has ${REDISCLI_AUTH:-no password}"
                let counted = try await cluster.ok(
                    ["scatter", "--name", "j", "--leaf", leaf, "--merge", merge] + flags, input: "a\nb\na\n")
                #expect(counted.lines == ["1", "1", "2", "merge has no password"])

                let manifest = """
                    apiVersion: coterie.internal/v1alpha1
                    kind: ScatterGather
                    metadata: {name: m}
                    spec:
                      index: 1
                      leaf: redis-cli get seen:a; env -u REDISCLI_AUTH redis-cli get seen:a
                      template:
                    """ + template.split(separator: "\n").map { "\n    " + $0 }.joined()
                try await cluster.ok(["apply", "-f", "-"], input: manifest)
                let read = try await cluster.ok(["gather", "result", "m"])
                #expect(read.lines.first == "2" && read.lines.last?.hasPrefix("NOAUTH") == true, "\(read)")

                for (right, wrong, reason) in [
                    ("--master", "--mister", "the container ambassador ended with exit code 2"),
                    ("configMap: {name: settings}", "hostPath: {path: /nosuch, type: Directory}", "/nosuch"),
                ] {
                    let broken = try cluster.file("broken.yaml", template.replacing(right, with: wrong))
                    let stuck = try cluster.launch(["scatter", "--template", broken, "--index", "1", "--leaf", "true"])
                    try await eventually("the job says why it waits", within: 60) { stuck.errors.contains(reason) }
                    stuck.signal(SIGINT)
                    #expect(try await cluster.finish(stuck).code == 130)
                }

                let stored = try await cluster.shell("grep -rlF 'open $(sesame)' \(cluster.nodes[0].data)/journal")
                #expect(stored.code == 1, "the log holds the password: \(stored)")
            }
        }
    }
}
