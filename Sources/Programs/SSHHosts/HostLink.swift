// One ssh connection to a host: first it sends the ``HostBootstrap`` script, which starts `coterie host-session`.
// Then it sends that program requests, each a line of JSON. Confined to the event loop.
import CommandKit
import EventLoop
import Model
import Wire

final class HostLink {
    private static let chunkBytes: Int = 256 << 10

    let host: SSHHost
    private(set) var copiedBytes: Int = 0
    private let loop: EventLoop
    private let ssh: SSHConnection

    init(_ host: SSHHost, loop: EventLoop) {
        self.host = host
        self.loop = loop
        ssh = SSHConnection(host, loop: loop)
    }

    var wasRefused: Bool { ssh.wasRefused }

    /// Opens the links, and returns for each whether the host has a directory for this cluster. `up` outlasts a ``LoginLimit``.
    static func open(_ links: [HostLink], _ bootstrap: HostBootstrap, record: HostsRecord?) async -> [Result<
        Bool, CoterieError
    >] {
        guard let loop = links.first?.loop else { return [] }
        let queue = LoginQueue()
        let programs = PackedPrograms(bootstrap.programs, loop: loop)
        func open(_ link: HostLink) -> LoopFuture<Bool> {
            let known: String? = record?.entries.first { $0.host == link.host }?.directory
            return LoopFuture(on: loop) { () async throws(CoterieError) in
                try await link.ssh.logIn(running: bootstrap.script(known: known), queue: queue)
                return try await link.supply(programs)
            }
        }
        var outcomes: [Result<Bool, CoterieError>] = await results(of: links.map(open))
        guard bootstrap.creates, !Invocation.options.timeoutGiven else { return outcomes }
        var limited: [Int] = []
        for (index, link) in links.enumerated() where await link.ssh.mayHaveMetRateLimit() { limited.append(index) }
        while case let batch = limited.prefix(LoginLimit.logins), !batch.isEmpty {
            let names: String = batch.map { links[$0].host.destination }.joined(separator: ", ")
            writeError(
                "coterie: waiting \(LoginLimit.quietTime), because the connection to \(names) was refused: "
                    + LoginLimit.possibleCause)
            for index in batch { links[index].ssh.closePipes() }
            await loop.sleep(LoginLimit.quietTime)
            for (index, outcome) in zip(batch, await results(of: batch.map { open(links[$0]) })) {
                outcomes[index] = outcome
            }
            // A refusal after the silence has another cause.
            limited = batch.allSatisfy { links[$0].ssh.wasRejected } ? [] : Array(limited.dropFirst(batch.count))
        }
        return outcomes
    }

    /// Copies the programs that the host asks for. Returns false if it has no directory for the cluster.
    private func supply(_ programs: PackedPrograms) async throws(CoterieError) -> Bool {
        while true {
            let said: Substring = try await ssh.line(within: SSHConnection.longTimeout)
            let rest: Substring = said.drop { $0 != " " }.dropFirst()
            switch said.prefix(while: { $0 != " " }) {
            case "absent": return false
            case "fails": throw CoterieError(.failed, String(rest))
            case "warns": writeWarning("\(host.destination): \(rest)")
            case "needs":
                if copiedBytes == 0 {
                    let megabytes: Int = programs.bundle.size / 1_000_000
                    writeError("coterie: copying the programs to \(host.destination) (\(megabytes) MB)")
                }
                try await send(try await programs.bytes(for: rest))
            default:
                _ = try HostLink.answer(in: said)
                return true
            }
        }
    }

    private func send(_ bytes: [UInt8]) async throws(CoterieError) {
        let input: ByteStream? = ssh.process?.input
        let timeout: TimeSpan = SSHConnection.longTimeout
        input?.write("\(bytes.count)\n".utf8)
        for start in stride(from: 0, to: bytes.count, by: HostLink.chunkBytes) {
            // If ssh has ended, stop sending. The host has printed the reason, which the caller reads next.
            guard ssh.status == nil else { return }
            input?.write(Array(bytes[start...].prefix(HostLink.chunkBytes)))
            guard await ssh.wait(timeout, until: { ssh.status != nil || input?.isCongested != true }) else {
                throw ssh.giveUp("the copy of the programs has stood still for \(timeout)")
            }
        }
        copiedBytes += bytes.count
    }

    /// - Parameter extra: how much longer than usual the host may take.
    @discardableResult
    func ask<Order: HostRequest>(_ request: Order, extra: TimeSpan = .zero) async throws(CoterieError) -> Order.Answer {
        let order: JSONValue = request.json.adding("verb", .string(Order.verb.rawValue))
        if ssh.status == nil { ssh.process?.input?.write((order.text() + "\n").utf8) }
        let timeout: TimeSpan = SSHConnection.longTimeout + Invocation.options.timeout + extra
        let answer: JSONValue = try HostLink.answer(in: try await ssh.line(within: timeout))
        do { return try Order.Answer(json: answer) } catch {
            throw CoterieError(.failed, "its answer to \(Order.verb.rawValue) is incomplete: \(error.message)")
        }
    }

    /// Ends the session and waits for it. On exit, the session removes any new node that it was not told to keep.
    func close() async {
        guard let process = ssh.process else { return }
        if ssh.status == nil { process.input?.shutdown() }
        if await !ssh.wait(SSHConnection.longTimeout, until: { ssh.status != nil }) {
            writeWarning("\(host.destination): \(ssh.giveUp("the connection does not end").message)")
        }
        ssh.closePipes()
    }

    private static func answer(in line: Substring) throws(CoterieError) -> JSONValue {
        guard let document = try? JSONValue(parsing: Array(line.utf8)) else {
            throw CoterieError(.failed, "its answer is unreadable: \(line.prefix(200))")
        }
        guard let error = document["error"] else { return document }
        throw CoterieError(
            CoterieError.Code(rawValue: error.string("code")) ?? .failed, error.string("message"),
            hint: error["hint"]?.stringValue)
    }
}

func results<Value>(of futures: [LoopFuture<Value>]) async -> [Result<Value, CoterieError>] {
    var all: [Result<Value, CoterieError>] = []
    for future in futures {
        do { all.append(.success(try await future.value())) } catch { all.append(.failure(error)) }
    }
    return all
}
