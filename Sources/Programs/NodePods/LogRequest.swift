// Names the lines of a container's log that a client asks for.
import Model
import Protocol
import Wire

/// A request for the logs of a pod on this node.
package struct LogRequest {
    var query: PodLogQuery
    var onLines: (LogLines) -> Void
    var onEnd: (CoterieError?) -> Void

    package init(query: PodLogQuery, onLines: @escaping (LogLines) -> Void, onEnd: @escaping (CoterieError?) -> Void) {
        self.query = query
        self.onLines = onLines
        self.onEnd = onEnd
    }
}
