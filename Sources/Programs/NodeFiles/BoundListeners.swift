// Binds all sockets of a node before anything else starts, so that a port in use is reported while nothing is half
// done.
import EventLoop
import Model
import NodeCore

package struct BoundListeners {
    package let udp: UDPSocket
    package let streams: Listener
    package let local: Listener
    package let queue: Listener?
    /// Gossip and streams share one port.
    package let address: SocketAddress
    package let queueAddress: SocketAddress?

    package init(loop: EventLoop, options: AgentOptions, directory: DataDirectory) throws(CoterieError) {
        func failed(_ what: String, _ address: SocketAddress, _ error: UVError) -> CoterieError {
            let hints: [String: String] = [
                "EADDRINUSE": "another process has the port; choose another address, or port 0",
                "EADDRNOTAVAIL": NodeCore.addressHint,
            ]
            return CoterieError(
                error.name == "EADDRINUSE" ? .conflict : .failed, "cannot bind \(what) \(address): \(error)",
                hint: hints[error.name])
        }
        // With port 0 the kernel picks a TCP port. The same number must be free for UDP too, so try several times.
        var attempts = 0
        var pair: (UDPSocket, Listener, SocketAddress)?
        while pair == nil {
            attempts += 1
            let listener: Listener
            do throws(UVError) { listener = try Listener(loop: loop, bind: options.bind) } catch {
                throw failed("the stream port", options.bind, error)
            }
            var address = options.bind
            address.port = listener.localAddress?.port ?? options.bind.port
            do throws(UVError) {
                pair = (try UDPSocket(loop: loop, bind: address), listener, address)
            } catch {
                listener.close()
                guard options.bind.port == 0, attempts < 16 else { throw failed("the gossip port", address, error) }
            }
        }
        guard let (udp, streams, address) = pair else { throw CoterieError(.failed, "no port could be bound") }
        self.udp = udp
        self.streams = streams
        self.address = address
        let socketAddress = SocketAddress(host: .unix(path: directory.socketPath), port: 0)
        do throws(UVError) {
            local = try Listener(loop: loop, bind: socketAddress, mode: 0o600)
        } catch {
            udp.close()
            streams.close()
            throw failed("the local socket", socketAddress, error)
        }
        switch options.queue {
        case .off:
            queue = nil
            queueAddress = nil
        case .descriptor(let descriptor):
            do throws(UVError) {
                let listener = try Listener(loop: loop, adopting: descriptor)
                queue = listener
                queueAddress = listener.localAddress
            } catch {
                udp.close()
                streams.close()
                local.close()
                throw CoterieError(.failed, "cannot listen on the queue port's socket \(descriptor): \(error)")
            }
        case .at(let wanted):
            do throws(UVError) {
                let listener = try Listener(loop: loop, bind: wanted)
                queue = listener
                queueAddress = listener.localAddress ?? wanted
            } catch {
                udp.close()
                streams.close()
                local.close()
                throw failed("the queue port", wanted, error)
            }
        }
    }
}
