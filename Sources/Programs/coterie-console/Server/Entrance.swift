// Where the console's connections come from.
import EventLoop
import Glibc
import Model

enum Entrance {
    case port(Listener)
    /// A Unix socket to the program that has started the console in a pod. That program sends one end of a socket pair
    /// for each connection. So there is no address at which anybody else could use the pod's permissions, not even in a
    /// pod on the host's network.
    case parent(DescriptorSocket)

    init(loop: EventLoop, options: ConsoleOptions) throws(CoterieError) {
        do throws(UVError) {
            if options.servesPod {
                self = .parent(try DescriptorSocket(loop: loop, adopting: STDIN_FILENO))
            } else {
                self = .port(try Listener(loop: loop, bind: options.listen))
            }
        } catch {
            let place: String = options.servesPod ? "the socket on standard input" : "\(options.listen)"
            throw CoterieError(.failed, "cannot serve \(place): \(error)")
        }
    }

    func open(to server: WebServer) {
        switch self {
        case .port(let listener): listener.onConnection = { server.accept($0) }
        case .parent(let socket):
            // The parent may get the same signal, and still needs the console to give its jobs back.
            for number in [SIGTERM, SIGINT] { signal(number, SIG_IGN) }
            socket.onMessage = { _, descriptors in
                for descriptor in descriptors {
                    // If this fails, the parent finds its connection closed.
                    if let stream = try? ByteStream.adopt(loop: server.loop, descriptor: descriptor) {
                        server.accept(stream)
                    }
                }
            }
            socket.onClose = { _ in exit(0) }
            // This byte tells the parent that the console has started.
            socket.send([0])
        }
    }
}
