// Tells a client how much of its request's body has arrived, in interim responses:
//
//     HTTP/1.1 100 Continue
//     Coterie-Received: 131072
//
// A client asks for them with `Connection: Coterie-Received`. HTTP proxies remove that header, which matters because
// some take an interim response for the final one. libmicrohttpd cannot send any, so they are written to its socket. It
// writes nothing there itself before the response is queued.
import Glibc
import Transport
import Wire

struct BodyConfirmations {
    static let header: String = "Coterie-Received"

    private let descriptor: Int32
    private(set) var received: Int = 0
    private var confirmed: Int = 0

    /// Nil unless the request asks for confirmations.
    init?(for request: HTTPRequest, descriptor: Int32) {
        let options: [Substring] = (request.header("connection") ?? "").lowercased().split { $0 == "," || $0 == " " }
        // The library answers `Expect` with an interim response of its own.
        guard options.contains("coterie-received"), request.header("expect") == nil else { return nil }
        self.descriptor = descriptor
    }

    mutating func count(_ bytes: Int) {
        received += bytes
        if received - confirmed >= Confirmations.stepBytes { confirm() }
    }

    /// Confirms what has arrived, unless the client has left earlier confirmations unread until its socket is full.
    mutating func confirm() {
        var state: pollfd = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        guard received > confirmed, poll(&state, 1, 0) == 1 else { return }
        let text: [UInt8] = Array("HTTP/1.1 100 Continue\r\n\(BodyConfirmations.header): \(received)\r\n\r\n".utf8)
        let sent: Int = send(descriptor, text, text.count, Int32(MSG_DONTWAIT | MSG_NOSIGNAL))
        if sent == text.count {
            confirmed = received
        } else if sent > 0 {
            // No response could follow half an interim one.
            shutdown(descriptor, Int32(SHUT_RDWR))
        }
    }
}
