// Containers with images of their own, from the file that another program has saved to a pod on another node.
import Foundation
import Security
import TestSupport
import Testing
import Wire

/// A program that needs no library, so that an image can consist of it alone.
private let busybox = Programs.find("busybox")

extension Integration {
    @Suite(
        .enabled(
            if: Programs.canRunPods && busybox != nil,
            "images need root, a kernel that gives name spaces, and the package busybox-static"))
    struct Images {
        /// Writes what `docker save` would: an image of two layers, of which the upper one removes and replaces files.
        private func save(
            _ name: String, user: String = "app", links: [String: String] = [:], directory: String = "/work/here",
            in cluster: TestCluster
        ) throws -> String {
            let root = cluster.directory + "/image-" + name
            let files = FileManager.default
            func write(_ path: String, _ text: String) throws {
                let url = URL(fileURLWithPath: root + "/" + path)
                try files.createDirectory(at: url.deletingLastPathComponent(), withIntermediateDirectories: true)
                try text.write(to: url, atomically: false, encoding: .utf8)
            }
            func tar(_ arguments: [String]) throws {
                let tar = Process()
                tar.executableURL = URL(fileURLWithPath: "/bin/tar")
                tar.arguments = arguments
                try tar.run()
                tar.waitUntilExit()
                #expect(tar.terminationStatus == 0)
            }
            try write("1/etc/passwd", "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n")
            try write("1/etc/group", "root:x:0:\napp:x:1000:\nextra:x:77:app\n")
            try write("1/removed", "")
            try write("1/greeting", "lower")
            try write("1/d/file", "")
            try write("2/greeting", name)
            try write("2/.wh.removed", "")
            try files.createDirectory(atPath: root + "/1/bin", withIntermediateDirectories: true)
            try files.copyItem(atPath: try #require(busybox), toPath: root + "/1/bin/busybox")
            for tool in ["sh", "id", "cat", "ls", "sleep", "hostname", "touch", "rm"] {
                try files.createSymbolicLink(atPath: root + "/1/bin/" + tool, withDestinationPath: "busybox")
            }
            for (path, target) in links {
                try files.createSymbolicLink(atPath: root + "/1/" + path, withDestinationPath: target)
            }
            for layer in ["1", "2"] {
                try tar(["-C", "\(root)/\(layer)", "--owner=0", "--group=0", "-cf", "\(root)/\(layer).tar", "."])
            }
            let sums = try ["1", "2"].map { layer in
                "\"\(try ContentHasher.digest(of: Array(Data(contentsOf: URL(fileURLWithPath: "\(root)/\(layer).tar")))))\""
            }
            let config =
                #"{"rootfs":{"type":"layers","diff_ids":[\#(sums.joined(separator: ","))]},"#
                + #""config":{"Entrypoint":["/bin/sh","-c"],"Cmd":["echo image says $WORD; exec sleep 1000"],"#
                + #""Env":["PATH=/bin","WORD=hello"],"User":"\#(user)","WorkingDir":"\#(directory)"}}"#
            try write("config.json", config)
            try write(
                "manifest.json", #"[{"Config":"config.json","RepoTags":["\#(name):1"],"Layers":["1.tar","2.tar"]}]"#)
            let archive = root + ".tar"
            try tar(["-C", root, "-cf", archive, "manifest.json", "config.json", "1.tar", "2.tar"])
            return archive
        }

        @Test func oneImportServesTheWholeCluster() async throws {
            try await withCluster(3) { cluster in
                let imported = try await cluster.ok(["image", "import", try save("box", in: cluster)])
                #expect(imported.stdout.hasPrefix("image box:1: "))
                #expect(try await cluster.ok(["image", "list"]).stdout.contains("box:1 "))
                // One pod on each node, so that two of them get the image from another node.
                let pods = cluster.nodes.map { node in
                    """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: on-\(node.name)}
                    spec:
                      nodeName: \(node.name)
                      terminationGracePeriodSeconds: 1
                      containers: [{name: app, image: "box:1"}]
                    """
                }
                let file = try cluster.file("pods.yaml", pods.joined(separator: "\n---\n"))
                try await cluster.ok(["apply", "-f", file, "--wait"])
                for node in cluster.nodes {
                    let pod = "on-" + node.name
                    #expect(try await cluster.ok(["logs", pod]).stdout == "image says hello\n")
                    let seen = try await cluster.ok([
                        "exec", pod, "--", "sh", "-c", "id; cat /greeting; pwd; echo $HOME; ls /removed 2>&1; hostname",
                    ])
                    #expect(
                        seen.stdout == """
                            uid=1000(app) gid=1000(app) groups=77(extra)
                            box/work/here
                            /home/app
                            ls: /removed: No such file or directory
                            \(pod)

                            """)
                }
            }
        }

        @Test(
            .enabled(
                if: access(Programs.directory + "/coterie-static", X_OK) == 0,
                "coterie-static is missing: scripts/test links it"))
        func scatterAndWorkQueuesRunInAnImageWithoutLibraries() async throws {
            // The data directory is given as a relative path.
            try await withCluster(1, extra: ["--data", "n0"]) { cluster in
                try await cluster.ok(["image", "import", try save("box", in: cluster)])
                let scattered = try await cluster.ok([
                    "scatter", "--image", "box:1", "--index", "2", "--leaf", "cat /greeting; echo $COTERIE_SHARD",
                ])
                #expect(scattered.stdout == "box0\nbox1\n")
                let shipped = try await cluster.ok([
                    "scatter", "--image", "box:1", "--index", "2", "--parallel", "1", "--file",
                    try cluster.file("note", "a\n"), "--leaf",
                    "test -O note && echo b >> /run/coterie/job/work/note && cat note",
                ])
                #expect(shipped.stdout == String(repeating: "a\nb\n", count: 2))
                let template = try cluster.file("leaf.yaml", "spec: {containers: [{name: leaf, image: 'box:1'}]}")
                let templated = try await cluster.ok([
                    "scatter", "--template", template, "--index", "1", "--leaf", "cat /greeting; echo $WORD",
                ])
                #expect(templated.stdout == "boxhello\n")

                let file = try cluster.file(
                    "workers.yaml",
                    """
                    apiVersion: coterie.internal/v1alpha1
                    kind: WorkQueue
                    metadata: {name: work}
                    spec:
                      queue: work
                      workers: 1
                      image: box:1
                      env: [{name: PATH, value: /bin}]
                      command: [cat, /greeting, "-"]
                    """)
                try await cluster.ok(["apply", "-f", file, "--wait"])
                try await cluster.ok(["queue", "put", "work"], input: " item\n")
                try await eventually("the worker has run the job") {
                    try await cluster.coterie(["logs", "work-0"]).stdout.contains("box item")
                }

                try await cluster.ok(["supply", cluster.directory])
                #expect(
                    FileManager.default.contentsEqual(
                        atPath: cluster.directory + "/coterie", andPath: Programs.directory + "/coterie-static"))
            }
        }

        @Test(.enabled(if: access(Programs.directory + "/coterie-static", X_OK) == 0, "coterie-static is missing"))
        func theResultCacheFollowsAnImagesDigest() async throws {
            try await withCluster(1) { cluster in
                let job = ["scatter", "--cache", "--image", "box:1", "--index", "1", "--leaf", "cat /greeting"]
                let unknown = try await cluster.coterie(job)
                #expect(unknown.code == 2 && unknown.stderr.contains("coterie image pull box:1"), "\(unknown)")
                let (first, second) = (try save("box", in: cluster), try save("other", directory: "/bin", in: cluster))
                for (archive, reused) in [(first, 0), (second, 0), (first, 1)] {
                    try await cluster.ok(["image", "import", archive, "box:1"])
                    #expect(try await cluster.ok(job).stderr.contains("reused \(reused) of 1"))
                }
            }
        }

        @Test func rootInAnImageRulesTheContainerAndNothingElse() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["image", "import", try save("root", user: "", in: cluster), "root:1"])
                let host = cluster.directory + "/host"
                try FileManager.default.createDirectory(atPath: host, withIntermediateDirectories: true)
                let file = try cluster.file(
                    "pod.yaml",
                    """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: root}
                    spec:
                      terminationGracePeriodSeconds: 1
                      containers:
                        - name: app
                          image: root:1
                          command: [/bin/sh, -c, "echo $(ls /etc/mark 2>/dev/null) begins; touch /etc/mark; sleep 1000; true"]
                          volumeMounts: [{name: host, mountPath: /host}, {name: own, mountPath: /own/deep}]
                      volumes: [{name: host, hostPath: {path: "\(host)"}}, {name: own, emptyDir: {}}]
                    """)
                try await cluster.ok(["apply", "-f", file, "--wait"])
                @discardableResult func run(_ script: String) async throws -> Outcome {
                    try await cluster.coterie(["exec", "root", "--", "sh", "-c", script])
                }
                #expect(try await run("touch /host/x").code != 0)
                #expect(try await run("touch /own/deep/x && /bin/busybox chown 5:5 /own/deep/x").code == 0)
                for forbidden in [
                    "/bin/busybox mount -t tmpfs x /own", "/bin/busybox mknod /x b 8 0 && cat /x",
                    "echo x > /proc/sys/kernel/hostname",
                    "/bin/busybox unshare -U true", "ls /proc/1/root\(cluster.directory)", "ls \(cluster.directory)",
                    "echo 1 > /sys/fs/cgroup/pids/pids.max || echo 1 > /sys/fs/cgroup/pids.max",
                ] { #expect(try await run(forbidden).code != 0, "\(forbidden)") }
                // A new run begins with the image as it was.
                try await run("/bin/busybox killall sleep")
                try await eventually("the container has begun again") {
                    let pod = try await cluster.json(["get", "pod", "root"])
                    let status = pod["status"]?["containerStatuses"]?.arrayValue?.first
                    return status?["restartCount"] == 1 && status?["state"]?["running"] != nil
                }
                try await eventually("the container has said whether it finds its mark") {
                    try await cluster.ok(["logs", "root", "--tail", "1"]).stdout == "begins\n"
                }
                #expect(!(try await cluster.ok(["logs", "root"]).stdout.contains("mark")))
            }
        }

        /// What a container finds at `/proc/1/root` is the host's root directory, for whoever may read it. The container may not, but
        /// programs that prepare it run as root.
        @Test func linksInAnImageDoNotLeadToTheHost() async throws {
            try await withCluster(1) { cluster in
                let (host, link) = (cluster.directory, "/proc/1/root" + cluster.directory)
                let links = ["dev": "/d", "w": link]
                let image = try save("hostile", user: "", links: links, directory: "/w/made", in: cluster)
                try await cluster.ok(["image", "import", image])
                let victim = try cluster.file("victim", "as it was")
                let file = try cluster.file(
                    "pod.yaml",
                    """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: hostile}
                    spec:
                      terminationGracePeriodSeconds: 1
                      containers:
                        - {name: made, image: "hostile:1", command: [/bin/sh, -c, exec sleep 1000]}
                        - name: app
                          image: hostile:1
                          workingDir: /
                          command: [/bin/sh, -c, "rm /dev; /bin/busybox mkdir /dev; /bin/busybox ln -s \(link)/victim /dev/null; exec sleep 1000"]
                    """)
                try await cluster.ok(["apply", "-f", file])
                try await eventually("the container has laid its trap") {
                    let outcome = try await cluster.coterie([
                        "exec", "hostile", "-c", "app", "--", "/bin/busybox", "readlink", "/dev/null",
                    ])
                    return outcome.stdout == link + "/victim\n"
                }
                _ = try await cluster.coterie(["exec", "hostile", "-c", "app", "--", "sh", "-c", "echo owned >&0"])
                #expect(try String(contentsOfFile: victim, encoding: .utf8) == "as it was")
                #expect(!FileManager.default.fileExists(atPath: host + "/made"))
            }
        }

        @Test func aContainerHasItsGroupsAndProjectedFilesAndMayNotFillTheDisk() async throws {
            try await withCluster(1) { cluster in
                let links = ["etc/resolv.conf": "../run/systemd/resolve/stub-resolv.conf"]
                try await cluster.ok(["image", "import", try save("box", user: "", links: links, in: cluster)])
                let file = try cluster.file(
                    "pod.yaml",
                    """
                    {apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: "hunter2 "}}
                    ---
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: box, labels: {a: one, b: two}}
                    spec:
                      terminationGracePeriodSeconds: 1
                      securityContext: {fsGroup: 2000, supplementalGroups: [3000]}
                      containers:
                        - name: app
                          image: box:1
                          resources: {limits: {ephemeral-storage: 1Mi}, requests: {cpu: 250m}}
                          env: [{name: CORES, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}]
                          volumeMounts: [{name: all, mountPath: /all}, {name: memory, mountPath: /dev/shm}]
                      volumes:
                        - {name: memory, emptyDir: {medium: Memory}}
                        - name: all
                          projected:
                            sources:
                              - secret: {name: login}
                              - downwardAPI:
                                  items:
                                    - {path: pod/labels, fieldRef: {fieldPath: metadata.labels}}
                                    - {path: pod/cpu, resourceFieldRef: {containerName: app, resource: requests.cpu, divisor: 1m}}
                    """)
                try await cluster.ok(["apply", "-f", file, "--wait"])
                func run(_ script: String) async throws -> String {
                    try await cluster.coterie(["exec", "box", "--", "sh", "-c", script]).stdout
                }
                #expect(
                    try await run("id -G; touch /dev/shm/x; busybox stat -c %g /dev/shm/x") == "0 2000 3000\n2000\n")
                #expect(
                    try await run("echo $CORES; cat /all/password /all/pod/labels /all/pod/cpu")
                        == "1\nhunter2 a=\"one\"\nb=\"two\"250")
                #expect(
                    try await cluster.run(program: "/bin/grep", ["-r", "hunter2", cluster.nodes[0].data + "/journal"])
                        .code == 1)

                // The file lies deeper than the agent looks by itself.
                _ = try await run(
                    "for i in $(busybox seq 70); do busybox mkdir d; cd d; done; busybox head -c 2000000 /dev/zero >large"
                )
                try await eventually("the pod is evicted") {
                    try await cluster.ok(["describe", "pod", "box"]).stdout.contains(
                        "its limit of ephemeral-storage is 1048576")
                }
            }
        }

        @Test(
            .enabled(
                if: ["skopeo", "docker-registry"].allSatisfy { Programs.find($0) != nil },
                "needs skopeo and docker-registry"))
        func thePullPolicySaysWhenTheRegistryIsAsked() async throws {
            try await withCluster(1) { cluster in
                let address = "127.0.0.1:\(try PortHolder.freePort())"
                try FileManager.default.createDirectory(
                    atPath: cluster.directory + "/home/.config/containers", withIntermediateDirectories: true)
                _ = try cluster.file(
                    "home/.config/containers/registries.conf",
                    "[[registry]]\nlocation = \"\(address)\"\ninsecure = true\n")
                let settings =
                    "{version: 0.1, storage: {filesystem: {rootdirectory: \(cluster.directory)/registry}}, http: {addr: \"\(address)\"}}"
                let registry = try cluster.start(
                    program: try #require(Programs.find("docker-registry")),
                    ["serve", try cluster.file("registry.yaml", settings)])
                try await eventually("the registry listens") { registry.errors.contains("listening on") }
                func push(_ name: String) async throws {
                    let words = [
                        "copy", "--insecure-policy", "docker-archive:" + (try save(name, in: cluster)),
                        "docker://\(address)/app:1",
                    ]
                    let outcome = try await cluster.run(program: try #require(Programs.find("skopeo")), words)
                    try #require(outcome.code == 0, "\(outcome)")
                }
                func start(_ pod: String, _ policy: String, command: String = "cat /greeting; echo") async throws {
                    let container =
                        "{name: app, image: \"\(address)/app:1\", imagePullPolicy: \(policy), args: [\(command)]}"
                    try await cluster.ok(
                        ["apply", "-f", "-"],
                        input:
                            "{apiVersion: v1, kind: Pod, metadata: {name: \(pod)}, spec: {restartPolicy: Never, containers: [\(container)]}}"
                    )
                }
                func greeting(_ pod: String, _ policy: String) async throws -> String {
                    try await start(pod, policy)
                    return try await eventually("\(pod) has run", within: 40) {
                        try await cluster.ok(["logs", pod]).lines.first
                    }
                }
                try await push("first")
                try await start("never", "Never")
                try await eventually("the pod says why it waits") {
                    try await cluster.ok(["describe", "pod", "never"]).stdout.contains("ErrImageNeverPull")
                }
                #expect(try await greeting("pulls", "IfNotPresent") == "first")
                #expect(try await greeting("never", "Never") == "first")
                try await push("second")
                #expect(try await greeting("content", "IfNotPresent") == "first")
                #expect(try await greeting("asks", "Always") == "second")

                let loads = { registry.output.components(separatedBy: "GET /v2/app/blobs/").count - 1 }
                let before = loads()
                #expect(try await greeting("asks-again", "Always") == "second")
                #expect(before > 0 && loads() == before)
                registry.signal(SIGKILL)
                #expect(try await greeting("asks-in-vain", "Always") == "second")
                try await eventually("the pod shows the warning") {
                    try await cluster.ok(["describe", "pod", "asks-in-vain"]).stdout.contains("may be outdated")
                }
                try await start("stays", "Always", command: "sleep 600")
                try await eventually("the cluster's status names the old image") {
                    try await cluster.coterie(["status"]).stdout.contains("Pod stays may run an old image")
                }
            }
        }

        @Test func onlyAContainerWithTheCapabilityBindsALowPortOfItsHost() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["image", "import", try save("root", user: "", in: cluster)])
                let cases = [
                    ("root", "{}", 981, true), ("user", "{runAsUser: 1000}", 982, false),
                    ("dropped", "{capabilities: {drop: [NET_BIND_SERVICE]}}", 983, false),
                    ("high", "{runAsUser: 1000}", Int(try PortHolder.freePort()), true),
                ]
                let containers = cases.map { name, rights, port, _ in
                    "{name: \(name), image: \"root:1\", securityContext: \(rights), args: [\"busybox httpd -p 127.0.0.1:\(port) 2>&1 && echo bound\"]}"
                }
                let spec =
                    "{hostNetwork: true, restartPolicy: Never, containers: [\(containers.joined(separator: ", "))]}"
                try await cluster.ok(
                    ["apply", "-f", "-"], input: "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: \(spec)}")
                for (name, _, _, mayBind) in cases {
                    let line: String = try await eventually("\(name) has tried") {
                        try await cluster.ok(["logs", "web", "-c", name]).lines.first
                    }
                    #expect(line == (mayBind ? "bound" : "httpd: bind: Permission denied"), "\(name)")
                }
            }
        }

        @Test func aPodSaysWhyItsImageIsMissingAndStartsWhenItHasCome() async throws {
            try await withCluster(1) { cluster in
                let file = try cluster.file(
                    "pod.yaml",
                    """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: late}
                    spec: {containers: [{name: app, image: "localhost/late:1"}], terminationGracePeriodSeconds: 1}
                    """)
                try await cluster.ok(["apply", "-f", file])
                try await eventually("the pod says why it waits", within: 30) {
                    try await cluster.ok(["describe", "pod", "late"]).stdout.contains("ImagePullBackOff")
                }
                try await cluster.ok(["image", "import", try save("late", in: cluster), "localhost/late:1"])
                try await eventually("the pod runs") {
                    try await cluster.coterie(["logs", "late"]).stdout == "image says hello\n"
                }
                try await cluster.ok(["image", "remove", "localhost/late:1"])
                #expect(try await cluster.coterie(["image", "remove", "localhost/late:1"]).code == 4)
            }
        }
    }
}
