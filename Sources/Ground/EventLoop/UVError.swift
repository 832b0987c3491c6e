// The errors of libuv and the system as a Swift type.
import CUV

/// A failed call of libuv or the system. `code` is a negated errno, as in libuv.
public struct UVError: Error, Hashable, Sendable, CustomStringConvertible {
    public var code: Int32

    public init(code: Int32) { self.code = code }

    /// Creates an error from the value of `errno`.
    public init(errno: Int32) { code = -errno }

    /// The symbolic name: `ECONNREFUSED`, `EADDRINUSE`, …
    public var name: String {
        var buffer = [CChar](repeating: 0, count: 64)
        return buffer.withUnsafeMutableBufferPointer { String(cString: uv_err_name_r(code, $0.baseAddress, $0.count)) }
    }

    public var description: String {
        var buffer = [CChar](repeating: 0, count: 128)
        return buffer.withUnsafeMutableBufferPointer { String(cString: uv_strerror_r(code, $0.baseAddress, $0.count)) }
    }

    public var isUnreachable: Bool { code == UV_EHOSTUNREACH.rawValue || code == UV_ENETUNREACH.rawValue }

    public static let timedOut = UVError(code: UV_ETIMEDOUT.rawValue)
    public static let canceled = UVError(code: UV_ECANCELED.rawValue)
    public static let invalid = UVError(code: UV_EINVAL.rawValue)

    /// Throws if `status` is negative.
    @discardableResult
    static func check(_ status: Int32) throws(UVError) -> Int32 {
        guard status >= 0 else { throw UVError(code: status) }
        return status
    }
}
