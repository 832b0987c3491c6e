// `coterie root --pool`: runs a pool, which is a one-node cluster only for scatter jobs. It is an ordinary agent with a
// private address and key of its own, and a second port for the pool's clients and leaves.
import CommandKit
import EventLoop
import Model
import Node
import NodeFiles
import PatternKit

enum PoolRun {
    /// - Parameter data: nil for a temporary directory, which is removed at the end.
    static func run(at address: SocketAddress, data: String?) throws {
        guard let key = try Invocation.clientKey() else {
            throw CoterieError(.badInput, "a pool needs a key", hint: "--key FILE or COTERIE_KEY_FILE")
        }
        let directory = try data ?? makeScratch(in: environment("TMPDIR") ?? "/tmp")
        defer { if data == nil { removeRecursively(directory) } }
        var options = AgentOptions(name: "pool", bind: .loopback(port: 0), dataDirectory: directory, programs: .found)
        options.version = programVersion
        options.logLevel = .warning
        options.podsOnExit = .end
        options.podLimit = 2 * ScatterGatherSpec.parallelLimit
        raiseDescriptorLimit()
        try Invocation.runLoop { [options] loop in
            let listener = try openListener(loop: loop, at: address, environment: .current)
            let agent = try Agent(loop: loop, options: options)
            agent.startPool(listener, key: key)
            _ = try await SuppliedRun(
                start: agent.start, stop: { agent.stop($0) }, onExit: { report in agent.onStopped = { report(0) } }
            ).untilEnd(loop)
            if let failure = agent.failure { throw failure }
        }
    }
}
