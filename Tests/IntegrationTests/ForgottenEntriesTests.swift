// Disks of a majority that forget what they had synced, on real files: nothing can tell, and committed entries are replaced.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.hasConsole && Programs.find("curl") != nil, "the console or curl is missing"))
    struct ForgottenEntries {
        /// The status document, whatever the exit code.
        private func status(_ node: TestNode, _ cluster: TestCluster) async throws -> (code: Int32, document: JSONValue)
        {
            let outcome = try await cluster.coterie(["--json", "status", "--timeout", "5s"], via: node)
            return (outcome.code, try outcome.json())
        }

        private func peek(_ job: String, _ socket: String, _ cluster: TestCluster) async throws -> Outcome {
            try await cluster.run(["queue", "peek", job, "--timeout", "3s"], extra: ["COTERIE_ADDRESS": socket])
        }

        /// The third node is fenced, and says so wherever it is asked. Each of its runs has told it once.
        private func checkFence(_ third: TestNode, _ job: String, _ cluster: TestCluster, runs: Int) async throws {
            let (code, document) = try await status(third, cluster)
            #expect(code == 1 && document["node"]?["role"] == "fenced", "\(document.text())")
            let text = try await cluster.coterie(["status"], via: third)
            #expect(text.code == 1 && text.stdout.contains("is fenced") && text.stdout.contains("recover"), "\(text)")
            let refused = try await peek(job, third.socket, cluster)
            #expect(refused.code == 3 && refused.stdout.isEmpty && refused.stderr.contains("is fenced"), "\(refused)")
            let errors = third.process.errors.split(separator: "\n").filter { $0.contains(" error ") }
            #expect(errors.count == runs && errors[0].contains("recover --force-new-cluster"), "\(errors)")
            let curl = try #require(Programs.find("curl"))
            try await eventually("the console is there", within: 20) {
                let url = "http://127.0.0.1:\(third.httpPort)/readyz"
                let answer = try await cluster.run(program: curl, ["-s", "-m", "5", "-w", "%{http_code}", url])
                return answer.stdout.hasSuffix("503") && answer.stdout.contains("is fenced")
            }
        }

        @Test func aNodeWhoseCommittedEntriesWereReplacedIsFencedUntilAnOperatorDecides() async throws {
            try await withCluster(3, http: true) { cluster in
                let third = cluster.nodes[2]
                for number in 1...15 { try await cluster.ok(["queue", "put", "t"], input: "old \(number)") }
                try await cluster.kill9(cluster.nodes)
                for node in cluster.nodes[..<2] {
                    var segment = try #require(try SegmentFile.all(data: node.data).last)
                    try segment.forget(last: 10)
                }
                try await cluster.restart(Array(cluster.nodes[..<2]))
                try await cluster.untilLeader()
                let put = try await cluster.ok(["queue", "put", "t"], input: "new")
                let job = try #require(put.lines.last)
                try await cluster.restart(third)
                try await eventually("it finds out", within: 20) { try await status(third, cluster).code == 1 }
                for node in cluster.nodes[..<2] {
                    let found = try await peek(job, node.socket, cluster)
                    #expect(found.stdout.contains("new"), "\(found)")
                }
                try await checkFence(third, job, cluster, runs: 1)
                // A client that knows other nodes goes to them.
                let other = try await peek(job, third.socket + "," + cluster.nodes[0].socket, cluster)
                #expect(other.code == 0 && other.stdout.contains("new"), "\(other)")

                #expect(try await cluster.terminate(third) == .exited(0))
                try await cluster.restart(third)
                try await checkFence(third, job, cluster, runs: 2)

                // The cluster's data: the node begins anew.
                try await cluster.terminate(third)
                let kept = cluster.directory + "/kept"
                try FileManager.default.moveItem(atPath: third.data, toPath: kept)
                try await cluster.restart(third)
                try await cluster.untilAgreed()
                let found = try await peek(job, third.socket, cluster)
                #expect(found.stdout.contains("new"), "\(found)")

                // The node's own data: a new cluster.
                for node in cluster.nodes { try await cluster.terminate(node) }
                let recovered = try await cluster.run(["recover", "--force-new-cluster", "--data", kept])
                #expect(recovered.code == 0, "\(recovered)")
                let (process, _) = try await Recovery.agent(cluster, kept, ["--key", cluster.keyFile])
                defer { process.signalGroup(SIGKILL) }
                try await eventually("it leads", within: 20) {
                    try await Recovery.status(cluster, kept)["leader"]?.isNull == false
                }
                let old = try await peek(job, "unix:\(kept)/agent.sock", cluster)
                #expect(old.stdout.contains("old \(job)"), "\(old)")
            }
        }
    }
}
