// Names the lines of a container's log that a client asks for.
import Model
import Protocol
import Wire

/// A request for the logs of a pod on this node.
package struct LogRequest {
    var query: PodLogQuery
    /// Receives one line as a JSON document with container, stream and text.
    var onLine: (JSONValue) -> Void
    var onEnd: (CoterieError?) -> Void

    package init(query: PodLogQuery, onLine: @escaping (JSONValue) -> Void, onEnd: @escaping (CoterieError?) -> Void) {
        self.query = query
        self.onLine = onLine
        self.onEnd = onEnd
    }
}
