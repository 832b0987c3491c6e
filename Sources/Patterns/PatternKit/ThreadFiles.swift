// The files of one thread in /proc. They stay open, so that each further reading costs one system call.
import Glibc

final class ThreadFiles {
    let process: Int32
    let id: Int32

    private lazy var calls: Int32 = openFile("syscall")
    private lazy var counters: Int32 = openFile("io")
    private var opened: [Int32] = []

    init(_ id: Int32, in process: Int32) { (self.id, self.process) = (id, process) }

    deinit { for descriptor in opened { close(descriptor) } }

    var call: ThreadCall { parse(calls, ThreadCall.init) ?? .running }

    /// How many bytes the thread has written to any file. Nil if it has ended, or if the kernel does not count them.
    var writtenBytes: UInt64? {
        parse(counters) { text in strstr(text, "wchar:").map { UInt64(strtoul($0 + 6, nil, 10)) } } ?? nil
    }

    private func openFile(_ name: String) -> Int32 {
        let descriptor: Int32 = open("/proc/\(process)/task/\(id)/\(name)", O_RDONLY | O_CLOEXEC)
        if descriptor >= 0 { opened.append(descriptor) }
        return descriptor
    }

    private func parse<Value>(_ descriptor: Int32, _ body: (UnsafePointer<CChar>) -> Value) -> Value? {
        withUnsafeTemporaryAllocation(of: CChar.self, capacity: 256) { buffer in
            guard let text = buffer.baseAddress, case let count = pread(descriptor, text, buffer.count - 1, 0),
                count > 0
            else { return nil }
            text[count] = 0
            return body(text)
        }
    }
}
