// /metrics as a monitoring system sees it, against what is written about it: docs/reference/metrics.md, the alert rules and the dashboard.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Metrics {
        private static let root = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath().deletingLastPathComponent()
            .deletingLastPathComponent().deletingLastPathComponent().path
        private static let monitoring = root + "/cluster-configs/monitoring"
        private static let promtool = Programs.find("promtool")

        private static func text(_ path: String) throws -> String {
            try String(contentsOfFile: root + "/" + path, encoding: .utf8)
        }

        private func metrics(_ cluster: TestCluster, _ node: Int = 0) async throws -> String {
            let curl = try #require(Programs.find("curl"))
            let url = "http://127.0.0.1:\(cluster.nodes[node].httpPort)/metrics"
            return try await cluster.run(program: curl, ["-s", "-m", "5", url]).stdout
        }

        /// The value of a sample, by its name with labels.
        private func value(_ text: String, _ sample: String) -> Double? {
            text.split(separator: "\n").first { $0.hasPrefix(sample + " ") }
                .flatMap { Double($0.dropFirst(sample.count + 1)) }
        }

        /// The names of metrics in an expression or a page, without the endings of histograms.
        private func names(_ text: String, _ families: Set<String>) -> Set<String> {
            Set(
                text.matches(of: /\b(coterie|process)_[a-z_]+[a-z]\b/).map { match in
                    let name = String(match.0)
                    for ending in ["_bucket", "_sum", "_count"] where name.hasSuffix(ending) {
                        let family = String(name.dropLast(ending.count))
                        if families.contains(family) { return family }
                    }
                    return name
                })
        }

        @Test(.enabled(if: Programs.hasConsole && Programs.find("curl") != nil, "the console or curl is missing"))
        func pageAlertsAndDashboardNameTheMetricsThatThereAre() async throws {
            try await withCluster(3, http: true) { cluster in
                try await eventually("the console answers", within: 20) {
                    try await metrics(cluster).contains("coterie_raft_has_leader 1")
                }
                for number in 0..<5 { try await cluster.ok(["queue", "put", "mail\(number % 2)"], input: "x") }
                try await cluster.ok(["queue", "reserve", "mail0"])
                let told = try await metrics(cluster)
                let families = Set(told.matches(of: /TYPE (\w+)/).map { String($0.1) })
                let page = try Metrics.text("docs/reference/metrics.md")
                let rows = page.split(separator: "\n").filter { $0.hasPrefix("| `") && !$0.hasPrefix("| `Coterie") }
                let documented = Set(rows.compactMap { $0.firstMatch(of: /^\| `([a-z_]+)`/).map { String($0.1) } })
                #expect(documented == families, "differs: \(documented.symmetricDifference(families).sorted())")
                #expect(rows.count == documented.count, "a metric has two rows")
                for row in rows {
                    let isHistogram = told.contains("# TYPE \(row.split(separator: "`")[1]) histogram")
                    #expect(row.contains("*h*") == isHistogram, "\(row)")
                }
                let alerts = try Metrics.text("cluster-configs/monitoring/alerts.yml")
                let dashboard = try Metrics.text("cluster-configs/monitoring/dashboard.json")
                for (what, text) in [("the page", page), ("an alert", alerts), ("the dashboard", dashboard)] {
                    let unknown = names(text, families).subtracting(families)
                    #expect(unknown.isEmpty, "\(what) names metrics that do not exist: \(unknown.sorted())")
                }
                let rules = Set(alerts.matches(of: /- alert: ([A-Za-z]+)/).map { String($0.1) })
                let explained = Set(page.matches(of: /\| `(Coterie[A-Za-z]+)` \|/).map { String($0.1) })
                #expect(rules == explained)

                // What happened is in the figures, on every node.
                for node in 0..<3 {
                    try await eventually("node \(node) knows the jobs", within: 20) {
                        let text = try await metrics(cluster, node)
                        return value(text, "coterie_queue_puts_total") == 5
                            && value(text, "coterie_tube_puts_total{tube=\"mail0\"}") == 3
                            && value(text, "coterie_tube_jobs{tube=\"mail0\",state=\"reserved\"}") == 1
                    }
                }
                let texts = [try await metrics(cluster), try await metrics(cluster, 1), try await metrics(cluster, 2)]
                func sum(_ sample: String) -> Double { texts.reduce(0) { $0 + (value($1, sample) ?? 0) } }
                #expect(sum("coterie_queue_reservations_total") == 1 && sum("coterie_queue_wait_seconds_count") == 1)
                #expect(sum("coterie_request_duration_seconds_count{kind=\"queue\"}") >= 6)
                #expect(sum("coterie_raft_commit_duration_seconds_count") >= 6)
                #expect(texts.allSatisfy { value($0, "coterie_disk_sync_duration_seconds_count") ?? 0 > 0 })
            }
        }

        @Test(.enabled(if: Programs.hasConsole && Programs.find("curl") != nil, "the console or curl is missing"))
        func aMonitoringSystemTakesNothingFromAnother() async throws {
            try await withCluster(1, http: true) { cluster in
                try await eventually("the console answers", within: 20) { !(try await metrics(cluster).isEmpty) }
                // An agent that stands still for a moment has a long turn of its event loop.
                let sample = "coterie_loop_longest_turn_seconds"
                let first = try #require(value(try await metrics(cluster), sample))
                let second = try #require(value(try await metrics(cluster), sample))
                #expect(first > 0 && second >= first)
            }
        }

        @Test(
            .enabled(if: promtool != nil, "promtool is missing: Debian has it in the package prometheus"),
            .enabled(if: Programs.hasConsole && Programs.find("curl") != nil, "the console or curl is missing"))
        func promtoolAcceptsMetricsRulesAndTheirTests() async throws {
            let promtool = try #require(Metrics.promtool)
            try await withBench { bench in
                let checks = [
                    ["check", "rules", Metrics.monitoring + "/alerts.yml"],
                    ["test", "rules", Metrics.monitoring + "/alerts-test.yml"],
                    ["check", "config", "--syntax-only", Metrics.monitoring + "/prometheus.yml"],
                ]
                for words in checks {
                    let outcome = try await bench.run(program: promtool, words)
                    #expect(outcome.code == 0, "\(outcome)")
                }
                // Every alert has a test in which it fires.
                let tests = try Metrics.text("cluster-configs/monitoring/alerts-test.yml")
                for match in try Metrics.text("cluster-configs/monitoring/alerts.yml").matches(of: /- alert: (\w+)/) {
                    #expect(
                        tests.contains("alertname=\"\(match.1)\"") || tests.contains("alertname: \(match.1)\n"),
                        "\(match.1) has no test")
                }
            }
            try await withCluster(1, http: true) { cluster in
                try await eventually("the console answers", within: 20) { !(try await metrics(cluster).isEmpty) }
                try await cluster.ok(["queue", "put", "t"], input: "x")
                let outcome = try await cluster.run(
                    program: promtool, ["check", "metrics"], input: try await metrics(cluster))
                #expect(outcome.code == 0 && outcome.stderr.isEmpty && outcome.stdout.isEmpty, "\(outcome)")
            }
        }
    }
}
