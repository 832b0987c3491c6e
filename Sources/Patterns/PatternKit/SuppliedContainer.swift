// The interface between the command line and a container that Coterie supplies.
import Model

/// A container that Coterie supplies, such as an ambassador. All calls are made on its event loop.
public protocol SuppliedContainer: AnyObject {
    /// Starts the container. If this throws, nothing runs.
    func start() throws(CoterieError)
    /// Ends the container within its own grace period. If the container is still stopping, a second call ends it at
    /// once.
    func stop(_ done: @escaping () -> Void)
    /// Called once when the container has ended, by itself or through ``stop(_:)`` (then before `done`), with the exit
    /// code for the process.
    var onExit: ((Int32) -> Void)? { get set }
}
