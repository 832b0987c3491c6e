// Stores and fetches the values of a job: see ``ScatterJobs/JobValue``.
import EventLoop
import Glibc
import Model
import Protocol
import ScatterJobs

extension JobHandle {
    /// Stores the part of a value that begins at `offset`, adds it to the job, and returns its blobs.
    ///
    /// Only the client knows which values it can drop, so a lack of room is not waited out. The error is `tooLarge`, and
    /// the value's name cannot be used again.
    /// - Parameter next: returns the part's next bytes, and none at its end.
    package func store(_ value: JobValue, from offset: Int, next: () async throws(CoterieError) -> [UInt8])
        async throws(CoterieError) -> [Blob]
    {
        try requireValues(like: value)
        var (part, writes): (JobValue, [LoopFuture<Blob>]) = (value, [])
        do throws(CoterieError) {
            try await write(value, from: offset, next: next) { writes.append($0) }
            for write in writes { part.blobs.append(try await write.value()) }
        } catch {
            guard error.code == .tooLarge else { throw error }
            // Nodes would keep blobs that the record does not name until the job ends.
            part.blobs = []
            for write in writes { if let blob = try? await write.value() { part.blobs.append(blob) } }
            for i in part.blobs.indices { part.blobs[i].holders = [] }
            if !part.blobs.isEmpty { try await add(part, at: offset) }
            throw error
        }
        try await add(part, at: offset)
        return part.blobs
    }

    private func write(
        _ value: JobValue, from offset: Int, next: () async throws(CoterieError) -> [UInt8],
        onWrite: (LoopFuture<Blob>) -> Void
    ) async throws(CoterieError) {
        // On one machine, a copy on this node saves a transfer, and no link needs relief.
        let isSpread: Bool = value.size >= OutgoingBlob.spreadBytes ? await spansMachines() : false
        var storing: FIFO<LoopFuture<Blob>> = FIFO()
        var rest: ArraySlice<UInt8> = try await next()[...]
        var position: Int = offset
        while !rest.isEmpty {
            guard position < value.size else { throw CoterieError(.badInput, "the body goes beyond the value's size") }
            var bytes: [UInt8] = value.prefix(at: position)
            let full: Int = bytes.count + min(Blob.usualBytes, value.size - position)
            bytes.reserveCapacity(full)
            while !rest.isEmpty, case let count = min(rest.count, full - bytes.count), count > 0 {
                bytes += rest.prefix(count)
                rest = rest.count > count ? rest.dropFirst(count) : try await next()[...]
            }
            var put: ContentRequest = ContentRequest(.put, bytes: bytes)
            if isSpread {
                put.stripe = Int(value.name.prefix(4), radix: 16).map { $0 + 1 + position / Blob.usualBytes } ?? 0
            }
            position += bytes.count - JobValue.prefixBytes
            let write: LoopFuture<Blob> = LoopFuture(on: loop) { [self, put] () throws(CoterieError) in
                try await store(put) { () throws(CoterieError) in
                    if let blocker, blocker.code == .tooLarge { throw blocker }
                }
            }
            onWrite(write)
            storing.append(write)
            if storing.count >= uploadsInFlight { _ = try await storing.popFirst()?.value() }
        }
    }

    /// Gives the job a whole value that another job of its owner has. Throws `notFound` if a part is gone.
    package func adopt(_ value: JobValue) async throws(CoterieError) {
        try requireValues(like: value)
        let adopted: [ContentDigest: Blob] = try await adopt(value.blobs)
        var own: JobValue = value
        own.blobs = value.blobs.compactMap { adopted[$0.digest] }
        guard own.blobs.count == value.blobs.count else {
            throw CoterieError(.notFound, "none of your jobs has the value \(value.name)", hint: "send it")
        }
        try await add(own, at: 0)
    }

    /// Writes a value into a new file that nobody may change.
    package func fetch(_ value: JobValue, into path: String) async throws(CoterieError) {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o444)
        guard file >= 0 else { throw writeFailure("cannot make \(path)") }
        defer { Glibc.close(file) }
        fchmod(file, 0o444)
        var position: Int = 0
        try await fetch(inOrder: value.blobs) { bytes throws(CoterieError) in
            guard bytes.starts(with: value.prefix(at: position)) else {
                throw CoterieError(.failed, "the value \(value.name) has a part of another")
            }
            position += bytes.count - JobValue.prefixBytes
            let code: Int32? = await loop.blocking { writeAll(file, bytes.dropFirst(JobValue.prefixBytes)) }
            if let code { throw writeFailure("cannot write \(path)", code: code) }
        }
        guard position == value.size else { throw CoterieError(.failed, "the value \(value.name) is incomplete") }
    }

    private func requireValues(like value: JobValue) throws(CoterieError) {
        guard value.hasValidName else {
            throw CoterieError(.badInput, "a value's name must be \(JobValue.nameBytes) lower-case hexadecimal digits")
        }
        guard !job.takesValues else { return }
        throw CoterieError(
            .conflict, "gather \(id) takes no values",
            hint: "they need frames, no cache, and feature level \(FeatureLevel.jobValues)")
    }

    private func add(_ part: JobValue, at offset: Int) async throws(CoterieError) {
        var feed: ScatterJobCommand.Feed = .absent
        (feed.value, feed.position) = (part, offset)
        try await send(.feed(feed))
    }
}
