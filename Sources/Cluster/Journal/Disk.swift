// The interface between the journal and storage: one directory of plain files with blocking calls, meant for a
// thread of its own. `Node` implements it with the operating system, `Simulator` with a disk that loses, tears and
// damages data.
import Wire

/// A directory of files. Names contain no slashes. Calls block, and only one thread at a time uses the directory.
///
/// The content of a file is on stable storage after `sync(file)` has returned. Creating, renaming and removing
/// files is on stable storage after `syncDirectory()` has returned. A crash before that may keep any part of the
/// changes, or none.
public protocol Disk: AnyObject, Sendable {
    /// The names of all files, in any order.
    func list() throws(DiskError) -> [String]
    func open(_ name: String, _ mode: DiskOpenMode) throws(DiskError) -> DiskFile
    func close(_ file: DiskFile)
    func size(_ file: DiskFile) throws(DiskError) -> UInt64
    /// Reads up to `count` bytes. Returns fewer only at the end of the file.
    func read(_ file: DiskFile, at offset: UInt64, count: Int) throws(DiskError) -> [UInt8]
    /// Writes all bytes, and extends the file if necessary. If it throws, any part may have been written.
    func write(_ file: DiskFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) throws(DiskError)
    /// Makes the content of a file durable, with the metadata needed to read it (fdatasync).
    func sync(_ file: DiskFile) throws(DiskError)
    /// Does the same as ``write(_:at:_:)`` and ``sync(_:)``, in a single system call where possible.
    func writeDurably(_ file: DiskFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) throws(DiskError)
    /// Renames a file. An existing file `new` is replaced.
    func rename(_ old: String, to new: String) throws(DiskError)
    /// Removes a file. Does nothing if there is no such file.
    func remove(_ name: String) throws(DiskError)
    func syncDirectory() throws(DiskError)
}

/// An open file of a ``Disk``.
public struct DiskFile: Hashable, Sendable {
    public var descriptor: Int32
    public init(descriptor: Int32) { self.descriptor = descriptor }
}

public enum DiskOpenMode: Hashable, Sendable {
    case readOnly
    case readWrite
    /// For reading and writing. Creates the file if it does not exist, otherwise empties it.
    case create
}

/// A failed disk operation.
public struct DiskError: Error, Hashable, Sendable, CustomStringConvertible {
    public enum Kind: Hashable, Sendable {
        case notFound
        /// The disk is full, or the quota is exceeded.
        case noSpace
        /// The process or the host has too many open files.
        case noDescriptors
        case readOnly
        case io
        /// Any other error, as errno.
        case other(Int32)
    }

    public var kind: Kind
    /// Name of the system call: `open`, `write`, `fdatasync`, …
    public var operation: String
    public var name: String

    public init(_ kind: Kind, operation: String, name: String) {
        self.kind = kind
        self.operation = operation
        self.name = name
    }

    public var description: String {
        let why =
            switch kind {
            case .notFound: "no such file"
            case .noSpace: "no space left"
            case .noDescriptors: "too many open files"
            case .readOnly: "read-only file system"
            case .io: "input/output error"
            case .other(let errno): "errno \(errno)"
            }
        return "\(operation) \(name): \(why)"
    }
}

extension Disk {
    public func writeDurably(_ file: DiskFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) throws(DiskError) {
        try write(file, at: offset, bytes)
        try sync(file)
    }

    func write(_ file: DiskFile, at offset: UInt64, _ bytes: [UInt8]) throws(DiskError) {
        try carry(bytes) { bytes throws(DiskError) in try write(file, at: offset, bytes) }
    }

    func writeDurably(_ file: DiskFile, at offset: UInt64, _ bytes: [UInt8]) throws(DiskError) {
        try carry(bytes) { bytes throws(DiskError) in try writeDurably(file, at: offset, bytes) }
    }

    private func carry(_ bytes: [UInt8], _ body: (UnsafeRawBufferPointer) throws(DiskError) -> Void) throws(DiskError) {
        // `withUnsafeBytes` cannot rethrow typed errors, so the closure returns a `Result`.
        let result = bytes.withUnsafeBytes { buffer -> Result<Void, DiskError> in
            do throws(DiskError) {
                try body(buffer)
                return .success(())
            } catch {
                return .failure(error)
            }
        }
        try result.get()
    }

    /// Reads a whole file of at most `limit` bytes.
    func readWhole(_ file: DiskFile, limit: Int) throws(DiskError) -> [UInt8] {
        let size = try size(file)
        guard size <= UInt64(limit) else {
            throw DiskError(.other(27), operation: "read over the limit", name: "#\(file.descriptor)")
        }
        return try read(file, at: 0, count: Int(size))
    }
}
