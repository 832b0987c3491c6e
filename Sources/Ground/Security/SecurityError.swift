// The errors of this module, and their texts from OpenSSL's error queue. Each thread has its own queue. The queue is
// emptied before a call whose errors matter, and again after a failure, so that no old error is reported.
import COpenSSL

/// The reason why data from outside was refused, or why OpenSSL failed.
public enum SecurityError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The key does not have 32 bytes.
    case keyLength(Int)
    /// OpenSSL failed at something that normally always works: out of memory, or a provider without the algorithm.
    case library(String)
    /// The two sides have different cluster keys. Either side may notice it. The session has ended.
    case wrongKey
    /// The handshake failed for another reason: not TLS, another version, or no pre-shared key. The session has ended.
    case handshake(String)
    /// A record was forged, damaged or out of order. The session has ended.
    case record(String)
    /// The caller tried to write before the handshake was complete, or after ``TLSSession/shutdown()``. Nothing
    /// has changed.
    case notWritable
    /// The datagram is too short, too long, or of an unknown version. Nothing has changed.
    case malformedDatagram
    /// The tag is wrong: another key was used, or a byte changed on the way. Nothing has changed.
    case forgedDatagram
    /// The datagram was seen before, or is too old to tell. Nothing has changed.
    case replayedDatagram
    /// The plain text is too long for a datagram, or no counter is left.
    case limit(String)

    public var description: String {
        switch self {
        case .keyLength(let count): "a cluster key has \(ClusterKey.byteCount) bytes, not \(count)"
        case .library(let text): "OpenSSL: \(text)"
        case .wrongKey: "the two sides have different cluster keys"
        case .handshake(let text): "no handshake: \(text)"
        case .record(let text): "bad record: \(text)"
        case .notWritable: "the session cannot be written to"
        case .malformedDatagram: "not a sealed datagram"
        case .forgedDatagram: "the datagram was sealed with another key or changed on its way"
        case .replayedDatagram: "the datagram was seen before or is too old"
        case .limit(let text): text
        }
    }
}

/// Empties OpenSSL's error queue of this thread. Returns the reason code of the first error, and all reasons
/// as one line.
func drainErrors() -> (reason: Int32, text: String) {
    var first: Int32 = 0
    var texts: [String] = []
    while true {
        let code = ERR_get_error()
        guard code != 0 else { break }
        if first == 0 { first = ERR_GET_REASON(code) }
        let text = ERR_reason_error_string(code).map { String(cString: $0) } ?? "error \(code)"
        // A linear search is enough, because the queue holds at most 16 errors.
        if !texts.contains(text) { texts.append(text) }
    }
    return (first, texts.isEmpty ? "no reason given" : texts.joined(separator: ", "))
}

func libraryError() -> SecurityError { .library(drainErrors().text) }
