// The part of a write to a stream that the kernel has not taken at once.
import CUV

/// A queued write: libuv's request and its bytes.
final class WriteRequest {
    private let request = UnsafeMutablePointer<uv_write_t>.allocate(capacity: 1)
    /// The unsent bytes, which share the storage of the writer's array. That storage neither moves nor changes while
    /// this reference exists.
    private let bytes: ArraySlice<UInt8>
    private let stream: ByteStream

    init(_ bytes: ArraySlice<UInt8>, _ stream: ByteStream) { (self.bytes, self.stream) = (bytes, stream) }

    func submit(_ raw: UnsafeMutablePointer<uv_stream_t>) -> Int32 {
        var buffer = bytes.withUnsafeBytes {
            uv_buf_init(
                UnsafeMutablePointer(mutating: $0.baseAddress?.assumingMemoryBound(to: CChar.self)),
                UInt32(clamping: $0.count))
        }
        request.pointee.data = Unmanaged.passRetained(self).toOpaque()
        let status = uv_write(request, raw, &buffer, 1) { request, status in
            guard let data = request?.pointee.data else { return }
            TurnMeter.of(request?.pointee.handle?.pointee.loop)?.begin()
            let write = Unmanaged<WriteRequest>.fromOpaque(data).takeRetainedValue()
            write.stream.wrote(write.bytes.count, status)
        }
        if status < 0 { Unmanaged.passUnretained(self).release() }
        return status
    }

    deinit { request.deallocate() }
}
