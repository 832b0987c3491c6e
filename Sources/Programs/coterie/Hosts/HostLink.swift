// One ssh connection to a host: it sends the ``HostBootstrap``, and then orders for `coterie host-session`, each a line of JSON.
// Confined to the event loop.
import EventLoop
import Glibc
import Model
import Wire

final class HostLink {
    /// The time to stop an agent, or for a person to answer ssh's questions.
    private static let longPatience: TimeSpan = .seconds(120)
    private static let chunkBytes: Int = 256 << 10
    private static let textLimit: Int = 1 << 20

    let host: SSHHost
    private(set) var copiedBytes: Int = 0
    private let loop: EventLoop
    private let changed: LoopCondition = LoopCondition()
    private var process: ChildProcess?
    private var status: ChildProcess.ExitStatus?
    private var output: [UInt8] = []
    private var errors: [UInt8] = []
    private var greeting: Substring?

    init(_ host: SSHHost, loop: EventLoop) { (self.host, self.loop) = (host, loop) }

    /// Opens the links, and returns for each whether the host has a directory. On a terminal they log in one after the other,
    /// because ssh may ask for passwords.
    static func open(_ links: [HostLink], _ bootstrap: HostBootstrap, record: HostsRecord?) async -> [Result<
        Bool, CoterieError
    >] {
        let terminal: Int32 = Glibc.open("/dev/tty", O_RDONLY | O_CLOEXEC)
        if terminal >= 0 { Glibc.close(terminal) }
        let mayAsk: Bool = terminal >= 0
        let patience: TimeSpan =
            mayAsk && !Invocation.options.timeoutGiven ? longPatience : Invocation.options.timeout
        var futures: [LoopFuture<Bool>] = []
        for link in links {
            let known: String? = record?.entries.first { $0.host == link.host }?.directory
            let login: LoopFuture<Void> = LoopFuture(on: link.loop) { () async throws(CoterieError) in
                try await link.logIn(sending: bootstrap.script(known: known), within: patience)
            }
            if mayAsk { try? await login.value() }
            futures.append(
                LoopFuture(on: link.loop) { () async throws(CoterieError) in
                    try await login.value()
                    return try await link.supply(bootstrap.programs)
                })
        }
        return await results(of: futures)
    }

    private func logIn(sending script: String, within patience: TimeSpan) async throws(CoterieError) {
        var options: ChildProcess.Options = .init(
            program: "ssh",
            arguments: ["-T", "-a", "-x", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes"]
                + ["--", host.destination, HostBootstrap.command])
        (options.input, options.output, options.error) = (.pipe, .pipe, .pipe)
        options.parentDeathSignal = SIGTERM
        do { process = try ChildProcess(loop: loop, options: options) { [weak self] in self?.ended($0) } } catch {
            throw CoterieError(.failed, "cannot run ssh: \(error)", hint: "install an ssh client on this machine")
        }
        process?.output?.onBytes = { [weak self] in self?.received(Array($0)) }
        process?.error?.onBytes = { [weak self] in self?.complained(Array($0)) }
        process?.input?.onDrain = { [weak self] in self?.changed.signal() }
        process?.output?.resumeReading()
        process?.error?.resumeReading()
        process?.input?.write(script.utf8)
        greeting = try await line(within: patience)
    }

    /// Copies the programs that the host asks for. Returns false if it has no directory for the cluster.
    private func supply(_ programs: ProgramBundle) async throws(CoterieError) -> Bool {
        while true {
            let said: Substring
            if let first = greeting.take() {
                said = first
            } else {
                said = try await line(within: HostLink.longPatience)
            }
            if said == "absent" { return false }
            if said.hasPrefix("fails ") { throw CoterieError(.failed, String(said.dropFirst("fails ".count))) }
            guard let file = programs.files.first(where: { said == "needs " + $0.name }) else {
                _ = try HostLink.answer(in: said)
                return true
            }
            if copiedBytes == 0 {
                writeError("coterie: copying the programs to \(host.destination) (\(programs.size / 1_000_000) MB)")
            }
            try await send(file.bytes)
        }
    }

    private func send(_ bytes: [UInt8]) async throws(CoterieError) {
        for start in stride(from: 0, to: bytes.count, by: HostLink.chunkBytes) {
            // The host has said why it reads no more.
            guard status == nil else { return }
            process?.input?.write(Array(bytes[start...].prefix(HostLink.chunkBytes)))
            guard await wait(HostLink.longPatience, until: { status != nil || process?.input?.isCongested != true })
            else { throw giveUp("the copy of the programs has stood still for \(HostLink.longPatience)") }
        }
        copiedBytes += bytes.count
    }

    func ask(_ verb: HostSession.Verb, _ arguments: JSONValue = [:]) async throws(CoterieError) -> JSONValue {
        let order: JSONValue = .object([.init("verb", .string(verb.rawValue))] + (arguments.objectValue ?? []))
        if status == nil { process?.input?.write((order.text() + "\n").utf8) }
        return try HostLink.answer(in: try await line(within: HostLink.longPatience + Invocation.options.timeout))
    }

    /// Returns when the session has ended, and so has undone what it was not told to keep.
    func close() async {
        guard let process else { return }
        if status == nil { process.input?.shutdown() }
        if await !wait(HostLink.longPatience, until: { status != nil }) {
            writeWarning("\(host.destination): \(giveUp("the connection does not end").message)")
        }
        for stream in [process.input, process.output, process.error] { stream?.close() }
        self.process = nil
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

    // MARK: - The process

    private func line(within patience: TimeSpan) async throws(CoterieError) -> Substring {
        var found: Substring?
        let isInTime: Bool = await wait(patience) {
            while found == nil, let end = output.firstIndex(of: UInt8(ascii: "\n")) {
                let text: String = String(decoding: output[..<end], as: UTF8.self)
                output.removeSubrange(...end)
                if text.hasPrefix(HostBootstrap.prefix) { found = text.dropFirst(HostBootstrap.prefix.count) }
            }
            return found != nil || status != nil
        }
        if let found { return found }
        guard isInTime else { throw giveUp("no answer through ssh within \(patience)") }
        let lines: [Substring] = String(decoding: errors, as: UTF8.self).split(whereSeparator: \.isNewline)
        throw CoterieError(
            .unavailable,
            lines.isEmpty ? "ssh ended with \(status?.description ?? "")" : lines.suffix(2).joined(separator: " "),
            hint: "try: ssh \(host.destination) true")
    }

    private func wait(_ patience: TimeSpan, until isDone: () -> Bool) async -> Bool {
        let deadline: MonotonicTime = loop.now + patience
        while !isDone() {
            guard loop.now < deadline else { return false }
            await changed.wait(atMost: deadline - loop.now, on: loop)
        }
        return true
    }

    private func giveUp(_ why: String) -> CoterieError {
        process?.kill(signal: SIGKILL)
        return CoterieError(.deadline, why, hint: "try: ssh \(host.destination) true")
    }

    private func received(_ bytes: [UInt8]) {
        output = (output + bytes).suffix(HostLink.textLimit)
        changed.signal()
    }

    private func complained(_ bytes: [UInt8]) { errors = (errors + bytes).suffix(HostLink.textLimit) }

    /// A shared connection's master may hold the pipes open, so their end cannot be awaited.
    private func ended(_ status: ChildProcess.ExitStatus) {
        process?.output?.readRemaining { received(Array($0)) }
        process?.error?.readRemaining { complained(Array($0)) }
        self.status = status
        changed.signal()
    }
}

func results<Value>(of futures: [LoopFuture<Value>]) async -> [Result<Value, CoterieError>] {
    var all: [Result<Value, CoterieError>] = []
    for future in futures {
        do { all.append(.success(try await future.value())) } catch { all.append(.failure(error)) }
    }
    return all
}
