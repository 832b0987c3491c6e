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
    }
}
