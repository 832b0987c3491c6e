// The other controllers of Kubernetes, and workers that follow their queue, with real processes.
import TestSupport
import Testing
import Wire

extension Integration.Workloads {
    @Test func controllersKeepTheirPodsAsKubernetesDoes() async throws {
        try await withCluster(3) { cluster in
            func object(_ kind: String, _ name: String, _ fields: String, _ program: String) -> String {
                """
                ---
                apiVersion: \(kind == "Job" ? "batch" : "apps")/v1
                kind: \(kind)
                metadata: {name: \(name)}
                spec:
                  \(fields)
                  template:
                    metadata: {labels: {app: x}}
                    spec:
                      terminationGracePeriodSeconds: 1
                      restartPolicy: \(kind == "Job" ? "Never" : "Always")
                      containers: [{name: app, image: localhost/host, command: [/bin/sh, -c, "\(program)"]}]

                """
            }
            let selector = "selector: {matchLabels: {app: x}}"
            let (set, daemon) = ("sleep \(nap(4601))", "sleep \(nap(4602))")
            let claims =
                "volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], "
                + "resources: {requests: {storage: 1Mi}}}}]"
            let manifest =
                object("StatefulSet", "db", "replicas: 2\n  \(claims)\n  " + selector, "exec \(set)")
                + object("DaemonSet", "logs", selector, "exec \(daemon)")
                + object(
                    "Job", "sums", "completions: 3\n  parallelism: 2\n  completionMode: Indexed",
                    "echo sum $JOB_COMPLETION_INDEX") + object("Job", "broken", "backoffLimit: 1", "exit 3")
            try await cluster.ok(["apply", "-f", try cluster.file("all.yaml", manifest)])

            for name in ["statefulset/db", "daemonset/logs"] {
                try await cluster.ok(["rollout", "status", name, "--timeout", "60s"], within: 70)
            }
            #expect(ProcessTable.processes(exactly: set).count == 2)
            let pods = try await cluster.json(["get", "pods"])["items"]?.arrayValue ?? []
            let onNodes = pods.filter { $0["metadata"]?["ownerReferences"]?.arrayValue?.first?["name"] == "logs" }
            #expect(onNodes.map { $0["spec"]?["nodeName"] } == ["n0", "n1", "n2"])
            #expect(onNodes.map { $0["metadata"]?["name"] } == ["logs-n0", "logs-n1", "logs-n2"])

            let claimed = try await cluster.json(["get", "pvc"])["items"]?.arrayValue ?? []
            #expect(claimed.map { $0["metadata"]?["name"] } == ["data-db-0", "data-db-1"])
            #expect(claimed.map { $0["status"]?["phase"] } == ["Bound", "Bound"])

            try await eventually("both Jobs have ended", within: 60) {
                let table = try await cluster.ok(["get", "jobs"]).stdout
                return table.contains("sums    Complete  3/3") && table.contains("broken  Failed    0/1")
            }
            #expect(try await cluster.ok(["logs", "sums-2"]).stdout == "sum 2\n")
            #expect(
                try await cluster.ok(["describe", "job", "broken"]).stdout.contains("Failed, BackoffLimitExceeded"))
        }
    }

    @Test func aWorkQueueServesSeveralQueuesLimitsAttemptsAndNamesAnOutOfMemoryKill() async throws {
        try await withCluster(1) { cluster in
            func manifest(attempts: Int) throws -> String {
                try cluster.file(
                    "w.yaml",
                    """
                    apiVersion: coterie.internal/v1alpha1
                    kind: WorkQueue
                    metadata: {name: w}
                    spec:
                      queues: [light, heavy]
                      maxAttempts: \(attempts)
                      maxWorkers: 1
                      image: localhost/host
                      resources: {limits: {memory: 200Mi}}
                      command: [/bin/sh, -c, 'if [ $COTERIE_TUBE = heavy ]; then tail /dev/zero; else cat > $WORK_RESULT_FILE; fi']
                    """)
            }
            try await eventually("the cluster has its feature level") {
                try await cluster.coterie(["apply", "-f", try manifest(attempts: 5)]).code == 0
            }
            #expect(try await cluster.ok(["apply", "-f", try manifest(attempts: 1)]).stdout.contains("configured"))
            #expect(try await cluster.ok(["apply", "-f", try manifest(attempts: 1)]).stdout.contains("unchanged"))
            let heavy = try await cluster.coterie(["queue", "put", "heavy", "--wait", "60s"], input: "x", within: 70)
            #expect(heavy.code == 1 && heavy.stderr.contains("buried: the command ran out of memory"), "\(heavy)")
            #expect(
                try await cluster.ok(["queue", "put", "light", "--wait", "60s"], input: "y", within: 70).stdout == "y")
            let expanded = try await cluster.coterie(["expand", "--for", "kubernetes", "-f", try manifest(attempts: 1)])
            #expect(expanded.code == 2 && expanded.stderr.contains("queue set 'heavy' max-attempts=1"), "\(expanded)")
        }
    }

    @Test func aServiceFollowsTheLeaderOfAnElection() async throws {
        try await withCluster(1) { cluster in
            let manifest = """
                apiVersion: v1
                kind: Service
                metadata: {name: lead}
                spec: {selector: {app: lead, coterie.internal/leader: "true"}, ports: [{port: 80, targetPort: 8080}]}
                ---
                apiVersion: coterie.internal/v1alpha1
                kind: LeaderElection
                metadata: {name: lead}
                spec:
                  replicas: 2
                  template:
                    metadata: {labels: {app: lead}}
                    spec:
                      terminationGracePeriodSeconds: 1
                      containers:
                      - name: app
                        image: localhost/host
                        command: [sh, -c, 'cd /tmp; echo $HOSTNAME > name; exec /usr/bin/python3 -m http.server 8080']
                        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
                """
            let file = try cluster.file("lead.yaml", manifest)
            try await cluster.ok(["apply", "-f", file, "--wait", "--timeout", "90s"], within: 100)
            let ask =
                "import urllib.request as u; print(*{u.urlopen('http://lead/name').read().decode() for _ in range(10)}, end='')"
            func leader(other: String) async throws -> String {
                try await eventually("the Service reaches only the leader", within: 60) { () -> String? in
                    let shown = try await cluster.coterie(["election", "show", "lead"]).stdout
                    let reached = try await cluster.coterie([
                        "exec", "lead-0", "-c", "app", "--", "/usr/bin/python3", "-c", ask,
                    ])
                    return ["lead-0", "lead-1"].first {
                        $0 != other && shown.contains($0) && reached.stdout == $0 + "\n"
                    }
                }
            }
            let first = try await leader(other: "")
            try await cluster.ok(["election", "resign", "lead", "--force"])
            #expect(try await leader(other: first) != first)
            let expanded = try await cluster.coterie(["expand", "--for", "kubernetes", "-f", file])
            #expect(expanded.code == 2 && expanded.stderr.contains("readiness probe"), "\(expanded)")
        }
    }

    @Test func workersComeWithTheJobsOfTheirQueue() async throws {
        try await withCluster(1) { cluster in
            let manifest = """
                apiVersion: coterie.internal/v1alpha1
                kind: WorkQueue
                metadata: {name: images}
                spec:
                  maxWorkers: 3
                  jobsPerWorker: 10
                  image: localhost/host
                  command: [/bin/sh, -c, "cat > /dev/null; sleep 1"]
                """
            try await cluster.ok(["apply", "-f", try cluster.file("images.yaml", manifest)])
            #expect(try await cluster.json(["get", "workqueue", "images"])["spec"]?["replicas"] == 0)
            let jobs = (1...25).map { "\($0)\n" }.joined()
            try await cluster.ok(["queue", "put", "images", "--lines"], input: jobs)
            try await eventually("there are three workers, and they work", within: 30) {
                let queue = try await cluster.json(["get", "workqueue", "images"])
                let tubes = try await cluster.json(["queue", "list"])["tubes"]?.arrayValue ?? []
                return queue["status"]?["readyReplicas"] == 3
                    && tubes.contains { $0["name"] == "images" && $0["reserved"] == 3 }
            }
            let refused = try await cluster.coterie(["scale", "workqueue/images", "--replicas", "9"])
            #expect(refused.code != 0 && refused.stderr.contains("follows the queue images"), "\(refused)")
        }
    }
}
