import Glibc

/// Swift Testing records a backtrace for every error that any code throws. Simulated nodes throw and catch so many that
/// this took half of a simulation's time. A failed simulation names its seed, and needs no backtrace.
func stopRecordingBacktraces() {
    for hook in ["_swift_willThrow", "_swift_willThrowTypedImpl"] {
        dlsym(nil, hook)?.storeBytes(of: nil, as: UnsafeRawPointer?.self)
    }
}
