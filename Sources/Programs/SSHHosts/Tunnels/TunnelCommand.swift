// `coterie host-tunnel`: the ``TunnelService`` of a node, or with `--accept` the only command that the cluster's key can
// run on a host. That one hands its standard input and output to the service, and stays until the session ends.
import ArgumentParser
import CommandKit
import EventLoop
import Glibc
import Model

package struct TunnelCommand: ParsableCommand {
    static let name: String = "host-tunnel"
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: name, abstract: "Keep the ssh tunnels of a node of `up --through-ssh`.", shouldDisplay: false)

    /// How long a session waits for a node that is stopped. That connects a starting node at once, with few logins.
    static let nodeWait: TimeSpan = .seconds(30)

    @Argument(help: "The cluster's directory.") var directory: String
    @Option(help: "Be the end of one ssh session, for the node whose tunnels have this id.") var accept: String?
    @Flag(help: "Take the tunnels' keys out of authorized_keys, because sshd does not confine them.")
    var withdraw: Bool = false

    /// What the command of ``withdrawal(in:)`` says at its end.
    static let unconfined: String = "unconfined"

    /// A command for any login shell on the host whose node is in `directory`.
    static func withdrawal(in directory: String) -> String {
        let program: String = HostedNode(directory: directory, link: "").program
        return "\(shellQuoted(program)) \(name) \(shellQuoted(directory)) --withdraw; "
            + "echo; echo \(HostBootstrap.prefix)\(unconfined)"
    }

    package init() {}

    package func run() throws {
        try Invocation.runLoop { [directory, accept, withdraw] loop in
            let tunnels = HostedTunnels(node: HostedNode(directory: directory, link: ""))
            if withdraw { return try await tunnels.withdraw(loop: loop) }
            guard let accept else { return try await TunnelService(tunnels, loop: loop).run() }
            do throws(CoterieError) { try await TunnelCommand.handOver(to: tunnels, id: accept, loop: loop) } catch {
                writeOut("\n\(HostBootstrap.prefix)fails \(error.message)\n")
            }
        }
    }

    private static func handOver(to tunnels: HostedTunnels, id: String, loop: EventLoop) async throws(CoterieError) {
        let deadline: MonotonicTime = loop.now + nodeWait
        while loop.now < deadline {
            // In a shared home, all hosts admit each other's keys.
            guard tunnels.identity?.id == id else { throw CoterieError(.notFound, "this host does not have that node") }
            if let socket = try? UnixSocket.connect(to: tunnels.entrance),
                let service = try? DescriptorLines(loop: loop, adopting: socket)
            {
                let ended = LoopCondition()
                service.onClose = { ended.signal() }
                let source: Substring = (environment("SSH_CONNECTION") ?? "").prefix { !$0.isWhitespace }
                service.send(String(source), descriptors: [0, 1])
                await ended.wait()
                return service.close()
            }
            // The other end sends nothing before it is greeted, so any event means that it has left.
            var input = pollfd(fd: 0, events: Int16(POLLIN), revents: 0)
            guard poll(&input, 1, 0) == 0 else { break }
            await loop.sleep(.milliseconds(100))
        }
        throw CoterieError(.noCluster, "ssh logs in, but the node does not run")
    }
}
