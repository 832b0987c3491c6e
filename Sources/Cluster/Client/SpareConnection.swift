// A connection that is opened ahead of the stream that will use it, so that its handshakes delay nothing.
import EventLoop
import Model
import Security
import Transport

final class SpareConnection {
    let address: SocketAddress
    private var opening: OpeningConnection?
    private var ready: OpenConnection?
    private var taker: ((OpenConnection?) -> Void)?

    init(loop: EventLoop, address: SocketAddress, key: (any AccessKey)?, cluster: String?) {
        self.address = address
        opening = OpeningConnection(loop: loop, address: address, key: key, cluster: cluster) { [weak self] result in
            self?.opened(try? result.get())
        }
        opening?.start()
    }

    private func opened(_ connection: OpenConnection?) {
        opening = nil
        if let taker = taker.take() { return taker(connection) }
        ready = connection
        connection?.link.onClose = { [weak self] _ in self?.ready = nil }
    }

    /// Hands the connection over once it is open, or nil if it has failed. The receiver must set the link's call-backs at once.
    func take(_ then: @escaping (OpenConnection?) -> Void) {
        if opening == nil { then(ready.take()) } else { taker = then }
    }

    func close() {
        taker = nil
        opening.take()?.cancel()
        ready.take()?.link.close()
    }
}
