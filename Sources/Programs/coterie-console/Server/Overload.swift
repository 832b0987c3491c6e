// How many connections the console serves, and how it refuses more.
import EventLoop
import Glibc
import Model

final class Overload {
    /// The upper bound on connections. All requests of one caller share a cluster client, and waiting requests must
    /// never fill that client's `RequestEngine.inFlightLimit`.
    private static let mostConnections: Int = 4_096
    /// A connection with TLS needs three descriptors. Its request may need one to watch for a disconnect, and one for a
    /// stream to the node.
    private static let descriptorsPerConnection: Int = 5
    private static let logInterval: TimeSpan = .seconds(10)

    let connectionLimit: Int
    private let loop: EventLoop
    private var nextLine: MonotonicTime = .zero
    private var refusals: Int = 0

    init(loop: EventLoop) {
        var files: rlimit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &files)
        let possible: Int = (Int(clamping: files.rlim_cur) - 128) / Overload.descriptorsPerConnection
        (self.loop, self.connectionLimit) = (loop, min(Overload.mostConnections, max(16, possible)))
    }

    /// The error for a refused request. Logs at most one line in each `logInterval`, so that a client cannot fill the
    /// log.
    func refusal(_ reason: String, of who: String = "") -> CoterieError {
        refusals += 1
        if loop.now >= nextLine {
            nextLine = loop.now + Overload.logInterval
            let subject: String = who.isEmpty ? "" : " of \(who)"
            let line: [UInt8] = Array(
                "coterie-console: refused a request\(subject) with 503: \(reason) (\(refusals) refused so far)\n".utf8)
            _ = line.withUnsafeBytes { write(2, $0.baseAddress, $0.count) }
        }
        return CoterieError(.busy, reason, hint: "try again later, or at another node")
    }
}
