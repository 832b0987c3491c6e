// `coterie top`: shows the cluster on a terminal, and refreshes the view every second.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import JobCommands
import Model
import PodCommands
import QueueCommands
import Wire

struct TopCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top", abstract: "Watch members, queues, gathers and pods, with CPU and memory.",
        discussion: """
            On a terminal: tables with rates and small graphs, which the keys sort, search and open; ? lists them, q ends it. Elsewhere \
            it prints once what there is.

            coterie top
            coterie top | cat
            """)

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try Invocation.withClientAndLoop { client, loop in
            if !Invocation.options.json, isTerminal(0), isTerminal(1), environment("TERM") != "dumb" {
                return try await TopSession(client, loop).run()
            }
            while true {
                try await TopCommand.print(client)
                if !isTerminal(1) || !Invocation.options.json { return }
                await loop.sleep(.seconds(1))
            }
        }
    }

    private static func print(_ client: ClusterClient) async throws {
        let status = try await client.query(.status)
        let members = try await client.query(.members)
        let queues = try await client.query(.queues)
        let gathers = try await client.query(.gathers)
        let pods = try await client.query(.pods)
        let usage: ClusterUsage = await ClusterUsage.ask(client)
        let document: JSONValue = [
            "status": status, "members": members["members"] ?? .null, "tubes": queues["tubes"] ?? .null,
            "pods": pods["items"] ?? .null, "gathers": gathers["gathers"] ?? .null,
            "usage": usage.failure == nil ? .array(usage.nodes) : .null,
        ]
        Invocation.showItem(document) { _ in
            var parts = [StatusCommand.text(status), MembersCommand.text(members), QueueList.text(queues)]
            if !gathers.list("gathers").isEmpty { parts.append(GatherText.table(gathers.list("gathers"))) }
            parts.append(PodRow.table(pods.list("items"), wide: false))
            return parts.joined(separator: "\n") + UsageText.text(usage)
        }
    }
}

/// One run of `coterie top` on a terminal. Confined to the event loop.
final class TopSession {
    private static let interval = TimeSpan.seconds(1)

    private let client: ClusterClient
    private let loop: EventLoop
    private let timer: LoopTimer
    private var statistics: TopStatistics
    private var screen = TopScreen()
    private var drawn: [TopLine] = []
    private var usage: ClusterUsage = ClusterUsage(failure: "it is being measured")
    private var isMeasuring: Bool = false
    private var isOver = false
    private var wantsLook = false
    private var sleeper: CheckedContinuation<Void, Never>?

    init(_ client: ClusterClient, _ loop: EventLoop) {
        self.client = client
        self.loop = loop
        timer = LoopTimer(loop: loop)
        let locale = environment("LC_ALL") ?? environment("LC_CTYPE") ?? environment("LANG") ?? ""
        statistics = TopStatistics(hasBlocks: locale.lowercased().replacing("-", with: "").contains("utf8"))
    }

    func run() async throws {
        // Query once before changing the terminal's mode, so that an early error is printed on a normal terminal.
        try await look()
        let settings = Terminal.makeRaw()
        // Switch to the alternate screen, so that the shell's lines come back afterwards, and hide the cursor.
        writeOut(Array("\u{1B}[?1049h\u{1B}[?25l".utf8))
        defer {
            writeOut(Array("\u{1B}[?25h\u{1B}[?1049l".utf8))
            Terminal.restore(settings)
            timer.close()
        }
        var watchers = [try SignalWatcher(loop: loop, signal: SIGWINCH) { [weak self] in self?.resized() }]
        for signal in [SIGTERM, SIGHUP, SIGINT] {
            watchers.append(try SignalWatcher(loop: loop, signal: signal) { [weak self] in self?.end() })
        }
        defer { for watcher in watchers { watcher.close() } }
        resized()
        readKeys()
        while !isOver {
            await pause()
            guard !isOver, wantsLook || !screen.isPaused else { continue }
            wantsLook = false
            do {
                try await look()
                screen.complaint = nil
            } catch let error as CoterieError {
                screen.complaint = "\(error.message); what you see is old"
            }
            draw()
        }
    }

    /// Queries the resource usage in the background. A frozen node delays the answer by seconds, so no refresh waits
    /// for it.
    private func measure() {
        guard !isMeasuring else { return }
        isMeasuring = true
        loop.spawn { [self] in
            usage = await ClusterUsage.ask(client)
            isMeasuring = false
        }
    }

    private func look() async throws {
        measure()
        let documents = TopDocuments(
            status: try await client.query(.status, deadline: .seconds(3)), members: try await client.query(.members),
            metrics: try await client.query(.metrics),
            gathers: try await client.query(.selectedGathers(.init(limit: 200))),
            pods: try await client.query(.pods), usage: usage)
        statistics.update(documents, at: loop.now)
        guard let detail = screen.detail else { return }
        do { screen.detailLines = try await details(detail.view, detail.name, documents) } catch let error
            as CoterieError
            where error.code == .notFound
        { screen.detailLines = ["\(error.message) any more"] }
    }

    private func details(_ view: TopView, _ name: String, _ documents: TopDocuments) async throws -> [String] {
        let text: String
        switch view {
        case .members:
            let member = documents.members.list("members").first { $0["name"]?.stringValue == name } ?? .null
            let pods = documents.pods.list("items").filter { PodRow(document: $0).node == name }
            text =
                yamlText(member) + UsageText.text(ClusterUsage(nodes: [usage.node(name)]))
                + (pods.isEmpty ? "" : "\n" + PodRow.table(pods, wide: false))
        case .tubes:
            let next = try? await client.query(.nextJob(name, state: nil))
            text =
                yamlText(try await client.query(.queue(name)))
                + (next.map { "\nnext job:\n" + yamlText($0) } ?? "")
        case .gathers:
            text =
                UsageText.text(ofGather: try await client.query(.gather(name)))
                + UsageText.text(ofPods: usage.shards.filter { $0["gather"] == .string(name) })
        case .pods, .shards:
            let pod: JSONValue = try await client.query(.pod(name))
            text = DescribeCommand.text(pod.adding("usage", usage.pod(PodRow(document: pod))))
        }
        return TerminalText.withoutColors(text).split(separator: "\n", omittingEmptySubsequences: false).map(
            String.init)
    }

    // MARK: - Waiting

    /// Waits until the next refresh is due, or a key press requests one.
    private func pause() async {
        guard !wantsLook, !isOver else { return }
        await withCheckedContinuation { continuation in
            sleeper = continuation
            timer.start(after: TopSession.interval) { [weak self] in self?.wake() }
        }
    }

    private func wake() {
        timer.stop()
        let sleeper = self.sleeper
        self.sleeper = nil
        sleeper?.resume()
    }

    private func end() {
        isOver = true
        wake()
    }

    // MARK: - The terminal

    private func readKeys() {
        loop.blocking {
            readPiece(of: 0)
        } then: { [weak self] bytes in
            guard let self, !isOver else { return }
            // The terminal is gone.
            guard !bytes.isEmpty else { return end() }
            for key in TopKey.keys(bytes) {
                switch screen.press(key, statistics) {
                case .nothing: break
                case .quit: return end()
                case .lookAgain:
                    wantsLook = true
                    wake()
                }
            }
            draw()
            readKeys()
        }
    }

    private func resized() {
        let size = Terminal.size
        (screen.columns, screen.rows) = (max(20, Int(size.columns)), max(8, Int(size.rows)))
        drawn = []
        draw()
    }

    /// Writes only the lines that have changed, all at once, so that nothing flickers.
    private func draw() {
        let lines = screen.draw(statistics)
        var text = drawn.isEmpty ? "\u{1B}[2J" : ""
        for (number, line) in lines.enumerated() where number >= drawn.count || drawn[number] != line {
            text += "\u{1B}[\(number + 1);1H\(line.drawn(hasColors: !Invocation.options.noColor))\u{1B}[K"
        }
        drawn = lines
        if !text.isEmpty { writeOut(Array(text.utf8)) }
    }
}
