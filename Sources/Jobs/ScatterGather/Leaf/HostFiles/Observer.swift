// Starts the process that observes a leaf's commands (`CObserver`), and reads what it has seen.
import CObserver
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterCore

final class Observer {
    struct Event: Sendable {
        enum Access: UInt8, Sendable { case probe, read, list, follow, update, write, blind, overflow }

        let access: Access
        let isLasting: Bool
        let path: [UInt8]
        /// The path without symbolic links; empty if it is the same.
        let realPath: [UInt8]
        let status: HostFileStatus
    }

    /// Called once if the commands cannot go on under observation, with the process that is stopped for that.
    var onConflict: ((HostFileRecord.Unobserved, _ process: Int32?) -> Void)?
    private let loop: EventLoop
    private var child: ChildProcess?
    private var socket: Int32 = -1
    private let events: Int32 = openMemoryFile(named: "accesses")
    private var position: off_t = 0

    /// Nil if this host does not let a process trace another, or filter its system calls.
    init?(loop: EventLoop) {
        self.loop = loop
        var pair: [Int32] = [-1, -1]
        guard events >= 0, coterie_observer_socket(&pair) == 0 else { return nil }
        socket = pair[0]
        var options = ChildProcess.Options(program: "/proc/self/exe", directory: "/")
        (options.name, options.extraDescriptors) = (COTERIE_OBSERVER_NAME, [pair[1], events])
        (options.output, options.newSession) = (.pipe, true)
        child = try? ChildProcess(loop: loop, options: options) { [weak self] _ in
            self?.onConflict.take()?(.forbidden, nil)
        }
        Glibc.close(pair[1])
        guard let child, coterie_observer_try(socket, child.pid) == 0 else { return nil }
        child.output?.onBytes = { [weak self] in self?.reportConflict($0) }
        child.output?.onClose = { _ in }
        child.output?.resumeReading()
    }

    /// The observer ends when its socket does, and takes the observed processes along.
    deinit {
        child?.output?.close()
        for descriptor in [socket, events] where descriptor >= 0 { Glibc.close(descriptor) }
    }

    /// Observes the processes that `start` starts.
    /// - Parameter isLasting: whether they and their descendants may serve later shards.
    func observe<Value>(isLasting: Bool, _ start: () throws(CoterieError) -> Value) throws(CoterieError) -> Value {
        coterie_observe_children(isLasting ? 1 : 0)
        defer { coterie_stop_observing() }
        // The observer kills a command whose own program is in conflict. That must be known before the command's end.
        defer { child?.output?.readRemaining { reportConflict($0) } }
        return try start()
    }

    private func reportConflict(_ line: UnsafeRawBufferPointer) {
        let numbers: [Int32] = String(decoding: line, as: UTF8.self).split(whereSeparator: \.isWhitespace)
            .compactMap { Int32($0) }
        guard numbers.count >= 2, let report = onConflict.take() else { return }
        loop.beforeWaiting { report(numbers[0] == COTERIE_TRACES.rawValue ? .traces : .gainsRights, numbers[1]) }
    }

    /// The events since the last call.
    func takeEvents() -> [Event] {
        var file = stat()
        guard fstat(events, &file) == 0, file.st_size > position,
            let bytes = readChunk(events, at: position, limit: file.st_size - position)
        else { return [] }
        let headBytes: Int = MemoryLayout<coterie_event>.stride
        var (found, at): ([Event], Int) = ([], 0)
        while at + headBytes <= bytes.count {
            let head: coterie_event = bytes.withUnsafeBytes {
                $0.loadUnaligned(fromByteOffset: at, as: coterie_event.self)
            }
            let middle: Int = at + headBytes + Int(head.path_bytes)
            let end: Int = middle + Int(head.real_bytes)
            guard end <= bytes.count else { break }
            var status = HostFileStatus()
            (status.mode, status.size, status.inode) = (head.mode, head.size, head.inode)
            (status.modified, status.changed) = (head.modified, head.changed)
            found.append(
                Event(
                    access: Event.Access(rawValue: head.access) ?? .overflow, isLasting: head.is_lasting != 0,
                    path: Array(bytes[(at + headBytes)..<middle]), realPath: Array(bytes[middle..<end]), status: status)
            )
            at = end
        }
        position += at
        coterie_forget_events(events, Int64(position))
        return found
    }
}
