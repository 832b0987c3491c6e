// Helpers for the tests of the event loop: a loop that an event ends and a time-out fails, small servers, and the count
// of open descriptors.
import CPlatform
import EventLoop
import Glibc
import Model
import Testing

/// All tests of this target run one after another, because some of them count the process's descriptors.
@Suite(.serialized) struct EventLoopTests {}

/// Calls `body`, runs the loop until something stops it, and closes it. Fails if nothing stops the loop in time.
func withLoop(
    timeout: TimeSpan = .seconds(10), location: SourceLocation = #_sourceLocation, _ body: (EventLoop) throws -> Void
) throws {
    let loop = try EventLoop()
    defer { loop.close() }
    let limit = LoopTimer(loop: loop)
    limit.start(after: timeout) {
        Issue.record("nothing stopped the loop within \(timeout)", sourceLocation: location)
        loop.stop()
    }
    try body(loop)
    loop.run()
}

/// Runs an asynchronous body on the loop's thread. An error that it throws fails the test.
func withLoopTask(
    timeout: TimeSpan = .seconds(10), location: SourceLocation = #_sourceLocation,
    _ body: @escaping @Sendable (EventLoop) async throws -> Void
) throws {
    try withLoop(timeout: timeout, location: location) { loop in
        let box = Unchecked(loop)
        Task(executorPreference: loop.taskExecutor) {
            do { try await body(box.value) } catch { Issue.record("\(error)", sourceLocation: location) }
            box.value.stop()
        }
    }
}

/// Carries values of the loop through a sendable closure that runs on the loop's thread.
struct Unchecked<Value>: @unchecked Sendable {
    let value: Value
    init(_ value: Value) { self.value = value }
}

/// A variable that callbacks share.
final class Cell<Value> {
    var value: Value
    init(_ value: Value) { self.value = value }
}

/// Calls `done` after it was called `count` times.
final class Countdown {
    private var left: Int
    private let done: () -> Void
    init(_ count: Int, _ done: @escaping () -> Void) {
        left = count
        self.done = done
    }
    func callAsFunction() {
        left -= 1
        if left == 0 { done() }
    }
}

/// The open descriptors, each with the file, socket or pipe behind it. Tests compare them one by one instead of counting
/// them, because descriptors of an earlier target's test may be closed meanwhile, and would hide one that stays open.
func openDescriptors() -> Set<String> {
    guard let directory = opendir("/proc/self/fd") else { return [] }
    defer { closedir(directory) }
    var found: Set<String> = []
    while let entry = readdir(directory) {
        let name = withUnsafeBytes(of: &entry.pointee.d_name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
        guard let number = Int32(name), number != dirfd(directory) else { continue }
        var target = [CChar](repeating: 0, count: 4_096)
        let length = max(0, readlink("/proc/self/fd/" + name, &target, target.count))
        found.insert(name + " " + String(decoding: target[..<length].map { UInt8(bitPattern: $0) }, as: UTF8.self))
    }
    return found
}

/// The child processes of this one, with those that have ended and were not waited for. Tests that ran before may have
/// left some.
func childProcesses() -> Set<pid_t> {
    guard let directory = opendir("/proc") else { return [] }
    defer { closedir(directory) }
    var children: Set<pid_t> = []
    while let entry = readdir(directory) {
        let name = withUnsafeBytes(of: &entry.pointee.d_name) {
            String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
        }
        guard let id = pid_t(name), let file = fopen("/proc/\(name)/stat", "re") else { continue }
        defer { fclose(file) }
        var text = [UInt8](repeating: 0, count: 512)
        let count = fread(&text, 1, text.count, file)
        // The name of the program, in parentheses, may contain anything. State and parent follow.
        let fields = text[..<count].split(separator: UInt8(ascii: ")")).last?.split(separator: UInt8(ascii: " ")) ?? []
        if fields.count > 1, pid_t(String(decoding: fields[1], as: UTF8.self)) == getpid() { children.insert(id) }
    }
    return children
}

func isOpen(_ descriptor: Int32) -> Bool { fcntl(descriptor, F_GETFD) >= 0 }

/// A new directory, which is removed afterwards.
func withDirectory<T>(_ body: (String) throws -> T) throws -> T {
    var template = Array("/tmp/coterie-loop-XXXXXX".utf8CString)
    let made = template.withUnsafeMutableBufferPointer { buffer in
        buffer.baseAddress.flatMap { mkdtemp($0) }.map { String(cString: $0) }
    }
    let path = try #require(made)
    defer { removeAll(path) }
    return try body(path)
}

private func removeAll(_ path: String) {
    if let directory = opendir(path) {
        while let entry = readdir(directory) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) {
                $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            if name != "." && name != ".." { unlink(path + "/" + name) }
        }
        closedir(directory)
    }
    rmdir(path)
}

func unix(_ path: String) -> SocketAddress { SocketAddress(host: .unix(path: path), port: 0) }
let anyV4 = SocketAddress.loopback(port: 0)
let anyV6 = SocketAddress(host: .v6(high: 0, low: 1), port: 0)

extension ByteStream {
    /// Collects all bytes up to the end of the stream.
    func collect(_ done: @escaping ([UInt8]) -> Void) {
        let all = Cell<[UInt8]>([])
        onBytes = { all.value.append(contentsOf: $0) }
        onEnd = { done(all.value) }
        resumeReading()
    }
}

/// Connects two streams over a listener. `body` gets the one that dialled and the one that was accepted.
func connectPair(
    _ loop: EventLoop, at address: SocketAddress, _ body: @escaping (ByteStream, ByteStream) -> Void
) throws {
    let listener = try Listener(loop: loop, bind: address)
    let (near, far) = (Cell<ByteStream?>(nil), Cell<ByteStream?>(nil))
    let both = Countdown(2) {
        listener.close()
        if let a = near.value, let b = far.value { body(a, b) }
    }
    listener.onConnection = {
        far.value = $0
        both()
    }
    ByteStream.connect(loop: loop, to: try #require(listener.localAddress), timeout: .seconds(5)) { result in
        switch result {
        case .success(let stream):
            near.value = stream
            both()
        case .failure(let error): Issue.record("connect: \(error)")
        }
    }
}

/// Two ends of a Unix socket pair.
func socketPair() throws -> (Int32, Int32) {
    var pair: [Int32] = [-1, -1]
    try #require(coterie_socket_pair(&pair) == 0)
    return (pair[0], pair[1])
}

/// A pipe: (reads, writes).
func pipePair() throws -> (Int32, Int32) {
    var pair: [Int32] = [-1, -1]
    try #require(coterie_pipe(&pair) == 0)
    return (pair[0], pair[1])
}

/// A plain loop: without optimisation, `map` takes seconds for some megabytes, which count against the time limit of a test.
func pattern(_ count: Int) -> [UInt8] {
    [UInt8](unsafeUninitializedCapacity: count) { bytes, made in
        while made < count {
            bytes[made] = UInt8(((made &* 2_654_435_761) >> 11) & 255)
            made += 1
        }
    }
}
