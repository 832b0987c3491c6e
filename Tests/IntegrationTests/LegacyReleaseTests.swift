// What needs a migration in the state of 3777284, the release before feature level 1.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root")) struct LegacyRelease {
        @Test func workloadsAreListedAndAdoptedByTheNextApply() async throws {
            try await ReleaseFixture.open("3777284", "crashed") { node in
                try await node.finishUpgrade()
                let objects = [
                    "deployment": "web", "job": "batch", "workqueue": "resize", "leaderelection": "reporter",
                ]
                for (kind, name) in objects {
                    let names = try await node.json("get \(kind)s")["items"]?.arrayValue?.map {
                        $0["metadata"]?["name"]
                    }
                    #expect(names == [.string(name)])
                }
                #expect(try await node.run("get job batch").stdout.contains(/Complete +2\/2/))
                #expect(try await node.json("rollout status deployment/web")["status"]?["readyReplicas"] == 2)
                let refused = try await node.run("scale deployment/web --replicas 1", code: 4)
                #expect(refused.stderr.contains("apply its manifest again"))
                try await node.run("delete workqueue resize")
                #expect(try await node.json("get workqueues")["items"] == [])

                try await node.run("delete pod plain")
                try await eventually("the deleted pods are gone", within: 60) {
                    try await !node.run("get pods").stdout.contains(/plain|resize/)
                }
                let manifest = try String(contentsOfFile: ReleaseFixture.releases + "/level-0.yaml", encoding: .utf8)
                try await node.run("apply -f -", input: manifest)
                try await node.run("scale deployment/web --replicas 1")
                try await node.run("rollout status deployment/web")
                #expect(try await node.json("get deployments")["items"]?.arrayValue?.count == 1)
                #expect(try await node.run("get pod plain -o yaml").stdout.contains("value: literal"))
                try await expectNoSecret(node)
            }
        }

        private func expectNoSecret(_ node: ReleaseFixture) async throws {
            for command in [
                "get pods", "get pod plain", "describe pod web-0", "top", "get deployments", "describe deployment web",
                "rollout history deployment/web",
            ] {
                let isPrinted = try await node.json(command).text().contains("fixture-password")
                #expect(!isPrinted, "\(command)")
            }
        }

        @Test func secretValuesAreNotPrintedEvenAfterANewSnapshot() async throws {
            try await ReleaseFixture.open("3777284", "stopped") { node in
                try await expectNoSecret(node)
                try await node.run("upgrade finish")
                try await node.run("snapshot save again.snap")
                try await ReleaseFixture.start("again.snap", in: node.bench, clock: node.clock, expectNoSecret)
            }
        }

        @Test func imageListReadsADataDirectoryWithoutACluster() async throws {
            try await withBench { bench in
                for name in ["shop", "blobs"] {
                    try FileManager.default.createDirectory(
                        atPath: bench.directory + "/data/images/" + name, withIntermediateDirectories: true)
                }
                let listed = try await bench.run(["--json", "image", "list", "--data", "data"])
                #expect(try listed.json() == ["images": ["localhost/host", "shop"]])
                let missing = try await bench.run(["image", "list", "--data", "nowhere"])
                #expect(missing.code == 2 && missing.stderr.contains("cannot read nowhere"), "\(missing)")
            }
        }
    }
}
