// Runs a command in a container and connects its standard streams to this process, for `coterie exec` and `coterie cp`.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Protocol
import Wire

/// The terminal of this process.
package enum Terminal {
    package static var size: TerminalSize {
        var size = winsize()
        guard ioctl(0, UInt(TIOCGWINSZ), &size) == 0 else { return TerminalSize(rows: 24, columns: 80) }
        return TerminalSize(rows: size.ws_row, columns: size.ws_col)
    }

    /// Passes each key on as it is pressed. Returns the settings to restore; nil if there is no terminal.
    package static func makeRaw() -> termios? {
        var before = termios()
        guard tcgetattr(0, &before) == 0 else { return nil }
        var raw = before
        cfmakeraw(&raw)
        tcsetattr(0, TCSADRAIN, &raw)
        return before
    }

    package static func restore(_ settings: termios?) {
        guard var settings else { return }
        tcsetattr(0, TCSADRAIN, &settings)
    }
}

/// The next bytes of a descriptor; empty at its end, or if it cannot be read.
@Sendable package func readPiece(of descriptor: Int32) -> [UInt8] {
    var buffer = [UInt8](repeating: 0, count: 65_536)
    var count: Int
    repeat { count = read(descriptor, &buffer, buffer.count) } while count < 0 && errno == EINTR
    return Array(buffer[..<max(count, 0)])
}

/// One command in a container. Confined to the event loop.
final class RemoteCommand {
    /// Returns the next bytes for the command's standard input, and none at the end. Called on other threads, never twice at
    /// the same time. Nil for a command without input.
    var input: (@Sendable () -> [UInt8])?
    /// Receives the command's standard output. An error ends the command.
    var onOutput: ([UInt8]) throws(CoterieError) -> Void = { writeOut($0) }

    private let client: ClusterClient
    private let loop: EventLoop
    private var stream: RawStream?
    private var decoder = FrameDecoder(limit: ExecMessage.frameBytes)
    private var done: ((Result<Int32, CoterieError>) -> Void)?

    init(client: ClusterClient, loop: EventLoop) {
        self.client = client
        self.loop = loop
    }

    /// Returns the command's exit code.
    func run(_ request: ExecRequest, in pod: String) async throws -> Int32 {
        let settings = request.terminal == nil ? nil : Terminal.makeRaw()
        defer { Terminal.restore(settings) }
        let resized = try SignalWatcher(loop: loop, signal: SIGWINCH) { [weak self] in
            if request.terminal != nil { self?.stream?.write(ExecMessage.size(Terminal.size).encoded) }
        }
        defer { resized.close() }
        let result = await withCheckedContinuation {
            (continuation: CheckedContinuation<UnsafeTransfer<Outcome>, Never>) in
            done = { continuation.resume(returning: UnsafeTransfer($0)) }
            client.dial("\(pod)/\(PodService.exec.name)", timeout: Invocation.options.timeout) { [self] result in
                switch result {
                case .success(let stream): begin(stream, request)
                case .failure(let error): finish(.failure(error))
                }
            }
        }
        return try result.value.get()
    }

    private typealias Outcome = Result<Int32, CoterieError>

    private func begin(_ stream: RawStream, _ request: ExecRequest) {
        self.stream = stream
        stream.start(
            onBytes: { [self] in received($0) },
            onEnd: { [self] in finish(.failure(CoterieError(.unavailable, "the pod's node ended the connection"))) },
            onClose: { [self] error in
                finish(.failure(error ?? CoterieError(.unavailable, "the pod's node ended the connection")))
            })
        stream.write(ExecMessage.start(request).encoded)
        if let input { pass(input) }
    }

    private func pass(_ input: @escaping @Sendable () -> [UInt8]) {
        loop.blocking(input) { [weak self] bytes in
            guard let self, let stream, done != nil else { return }
            guard !bytes.isEmpty else { return stream.write(ExecMessage.inputEnd.encoded) }
            stream.write(ExecMessage.input(bytes).encoded)
            guard stream.isCongested else { return pass(input) }
            stream.onDrain = { [weak self] in
                self?.stream?.onDrain = nil
                self?.pass(input)
            }
        }
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        decoder.feed(bytes)
        do {
            while done != nil, let frame = try decoder.next() {
                switch try ExecMessage(frame) {
                case .output(let bytes): try onOutput(bytes)
                case .errors(let bytes): writeErrorBytes(bytes)
                case .exit(let code): finish(.success(code))
                case .failure(let error): finish(.failure(error))
                case .start, .input, .inputEnd, .size: break
                }
            }
        } catch {
            finish(
                .failure(
                    error as? CoterieError
                        ?? CoterieError(.failed, "the pod's node sent a malformed message: \(error)")))
        }
    }

    private func finish(_ result: Outcome) {
        guard let done else { return }
        self.done = nil
        stream?.close()
        done(result)
    }
}
