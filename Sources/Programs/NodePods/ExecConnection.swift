// The node's side of one `coterie exec`: a command in a container, with its streams on the client's connection.
import EventLoop
import Model
import Pods
import Protocol
import Transport
import Wire

/// The stream keeps this object alive as long as it is open. Confined to the event loop.
package final class ExecConnection {
    private let stream: SecureStream
    /// The previous value of the stream's `whileOpen`, which this connection replaces. That object keeps the stream
    /// registered under its credential, so that revoking the credential ends the stream. It is stored here to keep it
    /// alive.
    private let entry: AnyObject?
    private var decoder = FrameDecoder(limit: ExecMessage.frameBytes)
    private var session: ExecSession?
    private var start: ((ExecRequest) throws(CoterieError) -> ExecSession)?

    /// `start` runs the command in the pod that was dialled.
    package init(
        _ stream: SecureStream, pending: [UInt8],
        start: @escaping (ExecRequest) throws(CoterieError) -> ExecSession
    ) {
        self.stream = stream
        self.start = start
        entry = stream.whileOpen
        stream.stream.sharesTurns = true
        stream.whileOpen = self
        stream.onBytes = { [weak self] in self?.received($0) }
        stream.onEnd = { [weak self] in self?.finish() }
        stream.onClose = { [weak self] _ in self?.finish() }
        stream.onDrain = { [weak self] in self?.session?.resumeReading() }
        if !pending.isEmpty { received(pending[...]) }
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        decoder.feed(bytes)
        do throws(WireError) {
            while let frame = try decoder.next() { take(try ExecMessage(frame)) }
        } catch {
            end(.failure(CoterieError(.badInput, "malformed message: \(error)")))
        }
    }

    private func take(_ message: ExecMessage) {
        switch message {
        case .start(let request):
            guard let start else { return }
            self.start = nil
            do throws(CoterieError) {
                begin(try start(request))
            } catch {
                end(.failure(error))
            }
        case .input(let bytes):
            session?.write(bytes)
            if session?.isCongested ?? false { stream.pauseReading() }
        case .inputEnd: session?.closeInput()
        case .size(let size): session?.resize(rows: size.rows, columns: size.columns)
        case .output, .errors, .exit, .failure: finish()
        }
    }

    private func begin(_ session: ExecSession) {
        self.session = session
        session.onOutput = { [weak self] kind, bytes in
            guard let self else { return }
            stream.write((kind == .stdout ? ExecMessage.output(Array(bytes)) : .errors(Array(bytes))).encoded)
            if stream.isCongested { self.session?.pauseReading() }
        }
        session.onDrain = { [weak self] in self?.stream.resumeReading() }
        session.onExit = { [weak self] result in
            switch result {
            case .success(let code): self?.end(.exit(code))
            case .failure(let error): self?.end(.failure(error))
            }
        }
    }

    /// Sends the last message.
    private func end(_ message: ExecMessage) {
        session = nil
        start = nil
        stream.write(message.encoded)
        stream.shutdown()
        // Resume reading, because the client's close would otherwise go unnoticed.
        stream.resumeReading()
    }

    /// Cancels the command and closes the stream, because the client has gone or has broken the protocol.
    private func finish() {
        session?.cancel()
        session = nil
        start = nil
        stream.close()
    }
}
