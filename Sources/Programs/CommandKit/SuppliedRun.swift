// Runs the containers that Coterie supplies to pods, and the similar commands `elect` and `work`. Each runs until it
// ends by itself or a signal stops it.
import Client
import PatternKit
import EventLoop
import Glibc
import Model

/// A running container or engine of any type, as closures.
package struct SuppliedRun {
    package let start: () throws -> Void
    package let stop: (@escaping () -> Void) -> Void
    /// Registers a callback that gets the exit code if the container ends by itself. Nil if the container runs until it
    /// is stopped.
    package let onExit: ((@escaping (Int32) -> Void) -> Void)?
    /// Receives the number of a signal before ``stop`` is called for it.
    package var noteSignal: ((Int32) -> Void)?
    /// Set if the container reports to its node when its work is stuck.
    package var progress: (any ProgressSource)?

    package init(
        start: @escaping () throws -> Void, stop: @escaping (@escaping () -> Void) -> Void,
        onExit: ((@escaping (Int32) -> Void) -> Void)? = nil
    ) {
        self.start = start
        self.stop = stop
        self.onExit = onExit
    }

    /// For a container that stops synchronously, without a graceful shutdown.
    package init(start: @escaping () throws -> Void, stopNow: @escaping () -> Void) {
        self.init(
            start: start,
            stop: { done in
                stopNow()
                done()
            })
    }

    package init(_ container: some SuppliedContainer) {
        start = { try container.start() }
        stop = { container.stop($0) }
        onExit = { container.onExit = $0 }
        progress = container as? any ProgressSource
    }

    /// Runs the container that `make` returns, and ends the process with its exit code. If `ownFailure` is true, an
    /// error of Coterie itself exits with 125, so that it can be told from the exit codes of the user's command.
    package static func run(
        ownFailure: Bool = false, givesUpOnNobody: Bool = false,
        _ make: @escaping @Sendable (ClusterClient, EventLoop) async throws -> SuppliedRun
    ) throws {
        do {
            try Invocation.withClientAndLoop(givesUpOnNobody: givesUpOnNobody) { client, loop in
                let run = try await make(client, loop)
                let code = try await run.untilEnd(loop)
                if code != 0 { throw Invocation.Exit(code: code) }
            }
        } catch let error as CoterieError where ownFailure && error.code != .badInput {
            Invocation.fail(error, code: Model.ExitCode.ownFailure.rawValue)
        }
    }

    /// Runs the container and returns its exit code. The first SIGTERM or SIGINT asks the container to end, the second
    /// asks it to hurry, and the third ends the process.
    package func untilEnd(_ loop: EventLoop) async throws -> Int32 {
        var signals = 0
        var onSignal: (() -> Void)?
        var watchers: [SignalWatcher] = []
        for number in [SIGTERM, SIGINT] {
            watchers.append(
                try SignalWatcher(loop: loop, signal: number) {
                    signals += 1
                    if signals > 2 { _exit(128 + number) }
                    noteSignal?(number)
                    onSignal?()
                })
        }
        defer { for watcher in watchers { watcher.close() } }
        var code: Int32?
        var waiting: CheckedContinuation<Void, Never>?
        func ended(_ value: Int32) {
            code = code ?? value
            waiting?.resume()
            waiting = nil
        }
        onExit? { ended($0) }
        onSignal = { stop { ended(0) } }
        try start()
        let reporter: ProgressReporter? = progress.flatMap { ProgressReporter(loop: loop, source: $0) }
        defer { reporter?.close() }
        if code == nil {
            await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in waiting = continuation }
        }
        return code ?? 0
    }
}

extension ClusterClient {
    /// Outside a container, fails at once if no cluster answers, because a person does not want to wait for one. In a
    /// container, does nothing, so the container waits for its cluster.
    package func checkReachable() async throws {
        if environment("COTERIE_POD") == nil { _ = try await query(.version, deadline: .seconds(2)) }
    }
}
