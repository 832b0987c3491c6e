// What Coterie needs on Kubernetes, as far as it can be had without one. scripts/check kubernetes runs the rest on a real cluster.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Kubernetes {
        private static let validator = Programs.find("kubernetes-validate")

        private static let root = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath().deletingLastPathComponent()
            .deletingLastPathComponent().deletingLastPathComponent().path

        private static func manifests(in folder: String) -> [String] {
            let names = (try? FileManager.default.contentsOfDirectory(atPath: "\(root)/\(folder)")) ?? []
            return names.filter { $0.hasSuffix(".yaml") && $0 != "kustomization.yaml" }.sorted().map {
                "\(root)/\(folder)/\($0)"
            }
        }

        /// The files of testdata are what `expand` prints: KubernetesObjectsTests holds them against it.
        @Test(
            .enabled(if: validator != nil, "kubernetes-validate is needed: pip install kubernetes-validate"),
            arguments: ["1.29", "1.34"])
        func everyObjectFitsTheSchemasOfKubernetes(version: String) async throws {
            try await withBench { bench in
                let files =
                    Self.manifests(in: "testdata/kubernetes") + Self.manifests(in: "cluster-configs/kubernetes")
                    + ["workers", "client"].map { "\(Self.root)/cluster-configs/kubernetes-jobs/\($0).yaml" }
                #expect(files.count >= 10)
                let key = try await bench.run(["keygen", "--for", "kubernetes"])
                let secret = try bench.file("secret.yaml", key.stdout)
                let done = try await bench.run(
                    program: Self.validator ?? "", ["--strict", "--quiet", "-k", version] + files + [secret],
                    within: 120)
                #expect(done.code == 0, "\(done.stdout)\(done.stderr)")
                // A field that Kubernetes does not know is found.
                let wrong = try bench.file("wrong.yaml", key.stdout + "colour: blue\n")
                let refused = try await bench.run(
                    program: Self.validator ?? "", ["--strict", "--quiet", "-k", version, wrong], within: 120)
                #expect(refused.code != 0)
            }
        }

        /// The pods of a StatefulSet come back with other addresses behind the same name.
        @Test(.enabled(if: Programs.canRunPods, "a private /etc/hosts needs root and unshare"))
        func aWorkerFindsANodeThatHasMovedBehindItsName() async throws {
            try await withBench { bench in
                let port = try PortHolder.freePort()
                let script = """
                    set -e
                    export COTERIE_KEY_FILE=key COTERIE_ADDRESS=node.test:\(port)
                    coterie keygen key >/dev/null
                    cp /etc/hosts hosts && mount --bind hosts /etc/hosts
                    node() {
                        echo "$1 node.test" >/etc/hosts
                        coterie agent --data data --bind $1:\(port) --key key --http off --queue off >>log 2>&1 &
                        agent=$!
                        until echo "$2" | coterie --timeout 2s queue put moves - >/dev/null 2>&1; do sleep 0.1; done
                    }
                    node 127.0.0.2 one
                    coterie work moves -- cat >done 2>>log &
                    worker=$!
                    # A job whose end the node has not heard of would run again.
                    until grep -q one done && ! coterie --json queue list | grep -q '"reserved": *1'; do sleep 0.1; done
                    kill -9 $agent; wait $agent || true
                    node 127.0.0.3 two
                    for i in $(seq 150); do grep -q two done && break; sleep 0.1; done
                    cat done
                    # The worker ends first: it may still have to tell the node that its job is done.
                    kill $worker; wait $worker || true
                    kill $agent; wait || true
                    """
                let path = try bench.file("moved.sh", script)
                let done = try await bench.run(program: "/usr/bin/unshare", ["--mount", "bash", path], within: 60)
                #expect(done.stdout == "one\ntwo\n", "\(done.stdout)\(done.stderr)")
            }
        }

        private struct Pool {
            let bench: TestBench
            let address: String
            let key: String

            init(_ bench: TestBench) async throws {
                self.bench = bench
                address = "127.0.0.1:\(try PortHolder.freePort())"
                key = bench.directory + "/key"
                let made = try await bench.run(["keygen", key])
                #expect(made.code == 0)
            }

            func root() throws -> ChildProgram { try bench.start(["root", "--pool", address, "--key", key]) }
            func leaf() throws -> ChildProgram {
                try bench.start(["leaf", "--pool", "--address", address, "--key", key])
            }

            func scatter(_ arguments: [String], input: String? = nil, key: String? = nil) throws -> ChildProgram {
                try bench.start(
                    ["scatter", "--address", address, "--key", key ?? self.key] + arguments, input: input,
                    extra: ["COTERIE_POD": "client"])
            }
        }

        @Test func aPoolServesScattersWithoutACluster() async throws {
            try await withBench { bench in
                let pool = try await Pool(bench)
                // In any order: a client waits for the root, and the root for leaves.
                let sum = #"awk "{s += \$1} END {print s}""#
                let numbers = (1...1_000).map { "\($0)\n" }.joined()
                let early = try pool.scatter(["--leaf", sum, "--merge", sum, "--shards", "12"], input: numbers)
                let programs = [try pool.leaf(), try pool.root(), try pool.leaf()]
                defer { for program in programs { program.signal(SIGTERM) } }
                let first = try await bench.finish(early)
                #expect(first.stdout == "500500\n", "\(first)")
                // Several jobs at a time, and the records of all.
                let more = try (0..<4).map {
                    try pool.scatter(["--leaf", "echo \($0) $COTERIE_SHARD", "--index", "2"])
                }
                for (number, client) in more.enumerated() {
                    let done = try await bench.finish(client)
                    #expect(done.stdout == "\(number) 0\n\(number) 1\n", "\(done)")
                }
                let access = ["--address", pool.address, "--key", pool.key]
                let listed = try await bench.run(["gather", "list"] + access)
                #expect(listed.stdout.split(separator: "\n").count == 6, "\(listed)")
                let detached = try pool.scatter(["--leaf", "wc -l", "--lines", "1", "--detach"], input: "a\nb\n")
                let id = try await bench.finish(detached).stdout.trimmingCharacters(in: .whitespacesAndNewlines)
                let result = try await bench.run(["gather", "result", id] + access)
                #expect(result.stdout == "1\n1\n", "\(result)")
                // It is no cluster, and says so. Another key opens nothing.
                let foreign = try await bench.run(["queue", "list"] + access)
                #expect(foreign.stderr.contains("no Coterie cluster"), "\(foreign)")
                let other = bench.directory + "/other"
                _ = try await bench.run(["keygen", other])
                let refused = try await bench.finish(try pool.scatter(["--leaf", "true", "--index", "1"], key: other))
                #expect(refused.code == 5, "\(refused)")
            }
        }

        /// A file needs no temporary copy, for which the client's image may have no directory.
        @Test(arguments: [false, true])
        func aJobBeginsAgainWhenThePoolsRootIsReplaced(readsFile: Bool) async throws {
            try await withBench { bench in
                let pool = try await Pool(bench)
                let root = try pool.root()
                let leaf = try pool.leaf()
                let begun = bench.directory + "/begun"
                let gate = bench.directory + "/gate"
                let flags = [
                    "--leaf", "touch \(begun); until [ -e \(gate) ]; do sleep 0.05; done; cat", "--lines", "2",
                ]
                _ = try bench.file("input", "a\nb\nc\n")
                let client =
                    try readsFile
                    ? bench.start(
                        [
                            "scatter", "--address", pool.address, "--key", pool.key, "--input",
                            bench.directory + "/input",
                        ] + flags,
                        extra: ["COTERIE_POD": "client", "TMPDIR": "/missing"])
                    : pool.scatter(flags, input: "a\nb\nc\n")
                try await eventually("the job begins") { FileManager.default.fileExists(atPath: begun) }
                root.signal(SIGKILL)
                _ = try await root.ended()
                let next = try pool.root()
                defer { for program in [next, leaf] { program.signal(SIGTERM) } }
                _ = try bench.file("gate", "")
                let done = try await bench.finish(client)
                #expect(done.stdout == "a\nb\nc\n", "\(done)")
            }
        }
    }
}
