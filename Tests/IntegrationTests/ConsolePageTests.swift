// The web page of the console in a real browser: what it shows must be true, above all when nodes die.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(
        .enabled(
            if: Programs.hasConsole && Browser.program != nil,
            "coterie-console is not built here, or there is no chromium (apt-get install chromium)"))
    struct ConsolePage {
        private func withPage(
            of node: TestNode, _ cluster: TestCluster, _ hash: String = "", _ body: (Browser) async throws -> Void
        ) async throws {
            let browser = try await Browser(cluster)
            do {
                try await browser.open("http://127.0.0.1:\(node.httpPort)/\(hash)")
                try await body(browser)
                #expect(browser.problems == [])
            } catch {
                await browser.close()
                throw error
            }
            await browser.close()
        }

        private let headline = "document.querySelector('.headline')?.textContent"

        @Test func copiedCommandsNameTheClusterAndKeepNamesAsText() async throws {
            try await withCluster(1, http: true) { cluster in
                let (tube, election) = ("x$(id);y", #"it's`id`\"*"#)
                try await cluster.ok(["queue", "put", tube], input: "x")
                try await cluster.ok(["elect", election, "--", "true"])
                try await withPage(of: cluster.nodes[0], cluster) { browser in
                    let first = "document.querySelector('.command code')"
                    func open(_ kind: String, _ name: String) async throws {
                        let literal = JSONValue.string(name).text()
                        _ = try await browser.evaluate("location.hash = '#/\(kind)/' + encodeURIComponent(\(literal))")
                        try await browser.until(
                            "the panel opens",
                            "[...document.querySelectorAll('h2')].some(h => h.textContent === \(literal))")
                    }
                    try await browser.until("the page has loaded", "\(headline)?.startsWith('All is well') ?? false")
                    for (kind, name) in [("queues", tube), ("elections", election), ("nodes", "n0")] {
                        try await open(kind, name)
                        try await browser.until("a command is offered", "\(first) != null")
                        let command = try await browser.evaluate("\(first).textContent").stringValue ?? ""
                        #expect(command.hasPrefix("COTERIE_CLUSTER=coterie coterie "))
                        let pasted = try await cluster.run(
                            program: "/bin/sh", ["-c", command], extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket])
                        #expect(pasted.code == 0 && pasted.stdout.contains(name), "\(pasted)")
                    }
                    for kind in ["nodes", "queues", "elections", "pods", "gathers"] {
                        try await open(kind, "no \(kind); echo hi")
                        #expect(try await browser.evaluate("\(first) == null") == true, "\(kind)")
                    }
                }
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func aCrashingDeploymentIsNotWell() async throws {
            try await withCluster(1, http: true) { cluster in
                func apply(_ script: String) async throws {
                    try await cluster.ok(
                        ["apply", "-f", "-"],
                        input: """
                            apiVersion: apps/v1
                            kind: Deployment
                            metadata: {name: shop}
                            spec:
                              replicas: 2
                              selector: {matchLabels: {app: shop}}
                              template:
                                metadata: {labels: {app: shop}}
                                spec:
                                  containers: [{name: app, image: localhost/host, command: [sh, -c, "\(script)"]}]
                            ---
                            apiVersion: v1
                            kind: Service
                            metadata: {name: front}
                            spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
                            """)
                }
                try await apply("echo no database >&2; exit 3")
                try await withPage(of: cluster.nodes[0], cluster) { browser in
                    try await browser.until(
                        "the headline says so", "\(headline)?.startsWith('Deployment shop is in a crash loop') ?? false"
                    )
                    try await eventually("status says so") {
                        let text = try await cluster.ok(["status"]).stdout
                        return text.contains("Deployment shop is in a crash loop")
                            && text.contains("exit code 3: no database")
                    }
                    let rows = "[...document.querySelectorAll('tr')].map(row => row.innerText).join('\\n')"
                    try await browser.evaluate("location.hash = '#/workloads'")
                    try await browser.until(
                        "the list says why", "/shop\\tDeployment\\t0 of 2.*crash loop.*no database/.test(\(rows))")
                    try await apply("exec sleep 600")
                    try await browser.until(
                        "both pods serve", within: 60,
                        "/2 of 2.*available/.test(\(rows)) && /front\\t.*80 → 8080\\t2/.test(\(rows))")
                    try await browser.evaluate("location.hash = '#/'")
                    try await browser.until("all is well", "\(headline)?.startsWith('All is well') ?? false")
                }
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func thePageShowsAStalledRolloutAndTheRunBeforeACrash() async throws {
            func manifest(_ script: String) -> String {
                """
                {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
                  template: {metadata: {labels: {app: web}},
                    spec: {containers: [{name: app, image: localhost/host, command: [sh, -c, '\(script)']}]}}}}
                """
            }
            try await withCluster(1, http: true) { cluster in
                let busy =
                    "[ -e /tmp/ran ] || { touch /tmp/ran; echo \"<b>first</b>\"; exit 1; }; "
                    + "until [ -e /tmp/go ]; do echo second; sleep 1; done; seq 20000; exec sleep 600"
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest(busy))
                try await cluster.ok(["apply", "-f", "-"], input: manifest("exit 3"))
                try await withPage(of: cluster.nodes[0], cluster, "#/workloads/Deployment%2Fweb") { browser in
                    func shows(_ selector: String, _ pattern: String) async throws {
                        try await browser.until(
                            "\(selector) shows \(pattern)", within: 60,
                            "/\(pattern)/.test(document.querySelector('\(selector)')?.innerText)")
                    }
                    try await shows("#details .changes", #"2. stalled[^]*containers.app..command[^]*1. complete"#)
                    try await browser.evaluate("location.hash = '#/pods/web-0'")
                    try await shows("#details .log", "^second")
                    try await cluster.ok(["exec", "web-0", "--", "touch", "/tmp/go"])
                    try await shows("#details .log", #"^1[78]\d{3}\s[^]*19999\s+20000\s*$"#)
                    try await browser.evaluate("document.querySelector('#details .tabs button').click()")
                    try await shows("#details .log", #"^<b>first<.b>\s*$"#)
                }
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func thePageShowsThePastAndWhatSidecarsAndRunningShardsWrite() async throws {
            try await withCluster(2, expect: 1, http: true) { cluster in
                try await cluster.ok(["queue", "put", "mail", "--lines"], input: "a\nb\nc\n")
                try await cluster.ok(["apply", "-f", "-"], input: Usage.heldPod)
                try await cluster.ok([
                    "scatter", "--name", "stuck", "--index", "2", "--parallel", "1", "--detach", "--leaf",
                    "[ $COTERIE_SHARD = 0 ] || { echo '<i>waiting</i>' >&2; sleep 600; }",
                ])
                try await cluster.ok(["scatter", "--name", "next", "--from", "stuck", "--detach", "--leaf", "cat"])
                let reader = try await HTTPCaller(cluster, role: "reader")
                try await eventually("the node has recorded the jobs", within: 60) {
                    try await reader.ok("GET /v1/history/queues/mail").text.contains(",3,0,0,0,3,0]")
                }
                try await cluster.ok(["queue", "put", "mail"], input: "d")
                try await withPage(of: cluster.nodes[0], cluster) { browser in
                    func shows(_ selector: String, _ pattern: String) async throws {
                        try await browser.until(
                            "\(selector) shows \(pattern)", within: 60,
                            "/\(pattern)/.test(document.querySelector('\(selector)')?.innerText)")
                    }
                    try await browser.until(
                        "the chart has a reading from before the page",
                        "import('/page/queues.js').then(page => page.history.get('mail')?.ready.includes(3) ?? false)")
                    try await shows(".usage", #"n1\s+[\d.]+ of \d+\s+[\d.]+ .iB of"#)
                    try await browser.evaluate("location.hash = '#/pods/held'")
                    try await shows("#details", "of 64 MiB, throttled")
                    try await browser.evaluate("document.querySelector('#details .tabs button').click()")
                    try await shows("#details .log", "^<b>side<.b>")
                    try await browser.evaluate("location.hash = '#/gathers/stuck'")
                    try await shows(".running", #"shard 1 on n.*\s+CPU [^]*<i>waiting<.i>"#)
                    try await shows(".cards", #"next\s+waits for stuck"#)
                    try await cluster.ok(["gather", "cancel", "stuck", "--shard", "1"])
                    try await shows(".used", "cores for each leaf")
                    try await browser.evaluate("location.hash = '#/events'")
                    try await shows(".story", "1 of 2 shards failed, 1 done")
                }
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func anEndedJobShowsItsSlowestShardAndItsStages() async throws {
            try await withCluster(1, http: true) { cluster in
                let leaf = "case $1 in *slow*) sleep 2;; esac; echo $1"
                try await cluster.ok(
                    ["scatter", "--name", "first", "--args", "--leaf", leaf], input: "quick\nslow\n")
                try await cluster.ok(["scatter", "--name", "second", "--from", "first", "--leaf", "cat"])
                try await withPage(of: cluster.nodes[0], cluster, "#/gathers/first") { browser in
                    try await browser.until(
                        "the slowest shard comes first, without its input", within: 60,
                        "document.querySelector('.slowest li span')?.textContent === 'shard 1'")
                    let bars = try await browser.evaluate("document.querySelectorAll('.lanes .strip i').length")
                    #expect(bars == 2)
                    try await browser.until(
                        "the next stage is linked", "document.querySelector('.stages a')?.textContent === 'second'")
                }
            }
        }

        @Test func nothingLooksWellWhenItsNodeIsDeadAndAnotherNodeAnswers() async throws {
            try await withCluster(3, http: true) { cluster in
                let node = try #require(try await cluster.leader())
                try await withPage(of: node, cluster) { browser in
                    try await browser.until("all is well", "\(headline)?.startsWith('All is well') ?? false")
                    #expect(try await browser.evaluate("document.querySelector('#truth').className") == "good")
                    try await cluster.kill9(node)
                    let isElsewhere = "location.port !== '\(node.httpPort)'"
                    // The manual promises this after a second of silence.
                    try await browser.until(
                        "the page says that its node is silent", within: 2,
                        "document.body.classList.contains('silent') || \(isElsewhere)")
                    try await browser.until(
                        "another node answers, and tells of the death",
                        "\(isElsewhere) && \(headline)?.includes('\(node.name) is dead')")
                    try await browser.until(
                        "the page says why it is elsewhere",
                        "document.querySelector('#notice').innerText.includes('\(node.name) fell silent')")
                    // The picture, and the words beside it.
                    try await browser.until(
                        "the ring shows it",
                        "document.querySelector('.node.dead .name')?.textContent === '\(node.name)'")
                    try await browser.until(
                        "the story tells it",
                        "document.querySelector('.story').innerText.includes('\(node.name) is dead')")
                }
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func theTimelineHasEveryAttemptAndEveryJobWithItsWorker() async throws {
            try await withCluster(2, expect: 1, http: true) { cluster in
                let other = cluster.nodes[1]
                try await withPage(of: other, cluster, "#/work") { browser in
                    let job = try cluster.start(
                        [
                            "scatter", "--index", "12", "--parallel", "4", "--leaf",
                            "[ $COTERIE_SHARD != 5 ] || [ $COTERIE_ATTEMPT != 1 ] || { echo no table >&2; exit 3; }; "
                                + "echo note $COTERIE_SHARD >&2; sleep 0.1", "--name", "tables",
                        ], extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket])
                    #expect(try await cluster.finish(job).code == 0)
                    let bars = """
                        (async () => {
                            const { attemptsOf } = await import('/page/timeline.js');
                            const { known } = await import('/page/feed.js');
                            return known.gathers?.gathers.length ? attemptsOf(known.gathers.gathers[0].id) : [];
                        })()
                        """
                    try await browser.until(
                        "all attempts are there",
                        "\(bars).then(bars => bars.filter(bar => bar.outcome === 'done').length === 12)")
                    let failed = try await browser.evaluate(
                        "\(bars).then(bars => bars.find(bar => bar.outcome === 'failed'))")
                    #expect(failed["shard"] == 5 && failed["stderr"] == "no table\n", "\(failed.text())")
                    try await browser.evaluate("location.hash = '#/gathers/tables'")
                    try await browser.until(
                        "the job is named, and its panel has the standard error of every attempt",
                        "document.querySelector('.names').innerText.includes('tables') && "
                            + "document.querySelectorAll('.errors pre').length === 13 && "
                            + "document.querySelector('.errors').innerText.includes('note 11')")
                    // A job of a queue, worked on through the other node.
                    try await cluster.ok(["queue", "put", "mail"], via: cluster.nodes[0], input: "hello")
                    let reserved = try await cluster.json(["queue", "reserve", "mail"], via: cluster.nodes[0])
                    try await cluster.ok(
                        [
                            "queue", "delete", "\(reserved["id"]?.intValue ?? 0)", "--lease",
                            "\(reserved["lease"]?.intValue ?? 0)",
                        ],
                        via: cluster.nodes[0])
                    try await browser.until(
                        "the job is there and done",
                        "import('/page/timeline.js').then(work => work.attemptsOf('mail')[0]?.outcome === 'done')")
                }
            }
        }
    }
}
