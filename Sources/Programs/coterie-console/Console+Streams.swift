// Sends logs and events over HTTP, no faster than their client reads them.
import Client
import EventLoop
import Model
import Protocol
import Wire

extension Console {
    /// Answers with a log as text. A short one has a length, and an error before the first MiB has its status.
    func logs(_ exchange: WebExchange, _ query: PodLogQuery) {
        caller.loop.spawn { [self] in
            var response: HTTPResponse = .text("")
            do throws(CoterieError) {
                try await PodLogFeed(query, from: caller.client).read { part throws(CoterieError) in
                    guard case .lines(let lines) = part else { return }
                    response.body += lines.listing
                    guard response.body.count >= WebExchange.bufferBytes else { return }
                    exchange.beginStream(type: response.type)
                    try await exchange.write(response.body)
                    response.body = []
                }
            } catch {
                return exchange.hasResponse ? exchange.abort() : fail(exchange, error)
            }
            guard exchange.hasResponse else { return exchange.answer(response) }
            exchange.send(response.body)
            exchange.endStream()
        }
    }

    /// Sends the lines of a log as server-sent events, as they are written.
    func followLogs(_ exchange: WebExchange, _ query: PodLogQuery) {
        let feed = PodLogFeed(query, from: caller.client)
        exchange.onLost = { feed.fail(WebExchange.gone) }
        exchange.beginStream(type: "text/event-stream")
        caller.loop.spawn {
            var reason: String = ""
            do throws(CoterieError) {
                try await feed.read { part throws(CoterieError) in
                    switch part {
                    case .lines(let lines):
                        try await exchange.write(lines.documents(opening: "data: ", closing: "\n\n"))
                    case .missed(let what): exchange.send(event: "missed", what)
                    }
                }
            } catch { reason = error.message }
            // Without this event, a browser would reconnect at once.
            exchange.send(event: "end", reason)
            exchange.endStream()
        }
    }

    /// Sends events as server-sent events. Each carries its index, from which a browser resumes after a lost
    /// connection. While the client is behind there is no watch, because that shares its connection with other clients.
    func events(_ exchange: WebExchange, after: UInt64) {
        var watch: WatchHandle?
        watch = caller.bulkClient.startUnparsedWatch(
            .events(after: after, follows: true),
            onItem: { [self] event in
                guard let head = Console.head(ofEvent: event) else { return false }
                let index = UInt64(clamping: head["index"]?.intValue ?? 0)
                let kind: String = head["kind"]?.stringValue ?? "event"
                exchange.send(Array("id: \(index)\nevent: \(kind)\ndata: ".utf8) + event + [10, 10])
                guard exchange.isFull else { return true }
                watch.take()?.cancel()
                caller.loop.spawn { [self] in
                    if (try? await exchange.write([])) != nil { events(exchange, after: index) }
                }
                return true
            },
            onEnd: { error in
                watch = nil
                if let error { exchange.send(event: "end", error.message) }
                exchange.endStream()
            })
        watch?.onMissed { exchange.send(event: "missed", $0) }
        exchange.onLost = { watch.take()?.cancel() }
        exchange.beginStream(type: "text/event-stream")
    }

    private static let subjectKey: [UInt8] = Array(#","subject":"#.utf8)

    /// The members of an event before its subject, which is most of it and is passed on unparsed.
    private static func head(ofEvent event: [UInt8]) -> JSONValue? {
        let end: Int? = event.indices.first { event[$0] == subjectKey[0] && event[$0...].starts(with: subjectKey) }
        return try? JSONValue(parsing: end.map { event[..<$0] + [UInt8(ascii: "}")] } ?? event)
    }
}

extension WebExchange {
    fileprivate func send(event name: String, _ text: String) {
        send(Array("event: \(name)\ndata: \(JSONValue.string(text).text())\n\n".utf8))
    }
}
