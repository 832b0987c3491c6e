// Keeps a machine's other users from a port whose protocol has no authentication, such as beanstalkd's.
import EventLoop

extension ByteStream {
    /// Whether the connection came over loopback from a user other than `owner` and root, or from an unknown one.
    package func isFromOtherLocalUser(than owner: UInt32) -> Bool {
        localAddress?.isLoopback == true && !(peerUID.map { $0 == owner || $0 == 0 } ?? false)
    }
}
