// `coterie election resign`: revokes the holder's lease, and waits until the holder has stopped.
import ArgumentParser
import Client
import EventLoop
import Leases
import Model
import Wire

struct ElectionResign: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resign", abstract: "Take an election from its holder.",
        discussion: """
            The holder's token is refused at once. The election passes on when the holder confirms that it has stopped, or when its \
            lease expires. This command waits for that, at most for --timeout.

            coterie election resign billing
            """)
    @Argument(help: "The election.") var name: String
    @Option(help: "Do nothing if the holder has another token than this one.") var token: UInt64?
    @Flag(help: "Pass the election on at once. Safe only if the holder no longer runs.") var force = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let (name, given, force) = (name, token, force)
        let path = "elections/" + percentEncoded(name)
        try Invocation.withClientAndLoop { client, loop in
            var token = given
            if token == nil { token = Self.heldToken(try await client.query(path)) }
            guard let token else { throw CoterieError(.notFound, "nobody holds the election \(name)") }
            var isFree = true
            switch try await Self.take(name, token: token, force: force, client) {
            case .lost where given != nil:
                throw CoterieError(.conflict, "the token \(token) does not hold the election \(name)")
            case .released, .lost: break
            case .held:
                let progress = ProgressLine()
                progress.show("waiting for the holder of \(name) to stop")
                let deadline = loop.now + Invocation.options.timeout
                repeat {
                    await loop.sleep(.milliseconds(100))
                    isFree = Self.heldToken(try await client.query(path)) != token
                } while !isFree && loop.now < deadline
            case .refused(let code, let message): throw CoterieError(code, message)
            case .granted, .renewed, .valid: throw CoterieError(.failed, "an answer of the wrong kind")
            }
            Invocation.show(["name": .string(name), "resigned": true, "free": .bool(isFree)]) { _ in
                isFree
                    ? "\(name) is free\n"
                    : "\(name) is revoked, and passes on when its holder stops or its lease expires (\(Self.forceHint))\n"
            }
        }
    }

    private static let forceHint = "if the holder no longer runs, add --force"

    private static func heldToken(_ election: JSONValue) -> UInt64? {
        election["holder"]?.isNull == false ? UInt64(clamping: election.int("token")) : nil
    }

    private static func take(_ name: String, token: UInt64, force: Bool, _ client: ClusterClient) async throws
        -> LeaseResult
    {
        let key = LeaseMachine.electionPrefix + name
        let command: LeaseCommand = force ? .release(key: key, token: token) : .revoke(key: key, token: token)
        do {
            if case .lease(let result) = try await client.command(.lease(command)) { return result }
        } catch {
            // Below feature level 2, a new node refuses a revocation, and an old node cannot decode it.
            guard !force, error.code == .conflict || error.message.contains("lease command") else { throw error }
            throw CoterieError(
                .conflict, "waiting for the holder of \(name) to stop needs feature level 2",
                hint: "finish the upgrade or stop the holder itself; \(forceHint)")
        }
        throw CoterieError(.failed, "an answer of the wrong kind")
    }
}
