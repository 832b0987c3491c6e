// Says what a job has run, beyond its public document. These details are input, so they need the permission to read
// results.
import EventLoop
import Model
import ScatterClient
import ScatterJobs
import Wire

extension ClusterAPI {
    /// The members `grid`, `setup`, `variables` and `files`, as far as the job has them. None if the caller may not read
    /// the job's results.
    package func recipe(of id: String) async -> JSONMembers {
        let handle: JobHandle = handle(id)
        defer { handle.close() }
        handle.dataTimeout = .seconds(2)
        guard let job = try? await handle.outline() else { return [] }
        var members = JSONMembers()
        members.items("grid", job.spec.grid.map { .string($0) })
        members.text("setup", job.spec.setup)
        members.items("variables", job.spec.environment.keys.sorted().map { .string($0) })
        guard case let archives = [job.files, job.baseFiles].filter({ !$0.isEmpty }), !archives.isEmpty else {
            return members
        }
        var names = ShippedNames()
        for archive in archives { await names.read(archive, from: handle) }
        members.value(
            "files",
            [
                "names": .strings(names.sorted), "allNamed": .bool(names.isComplete),
                "archiveBytes": JSONValue(archives.joined().reduce(0) { $0 + $1.size }),
            ])
        return members
    }
}

/// The names at the top of the shipped files, where a folder's ends with a slash.
private struct ShippedNames {
    private static let nameLimit: Int = 50
    private static let blobLimit: Int = 12

    /// False if a limit was reached, or the archive was removed to make room or cannot be read now.
    private(set) var isComplete: Bool = true
    private var names: Set<String> = []
    private var fetched: Int = 0

    var sorted: [String] { names.sorted() }

    /// Fetches no blob that has only content.
    mutating func read(_ archive: [Blob], from handle: JobHandle) async {
        var reader = TarReader()
        // The offsets in the archive of the reader's start, of the end of the latest entry, and of the blob's end.
        var (origin, entryEnd, end): (Int, Int, Int) = (0, 0, 0)
        for blob in archive {
            let start: Int = exchange(&end, with: end + blob.size)
            guard entryEnd < end else { continue }
            fetched += 1
            guard fetched <= ShippedNames.blobLimit, !blob.isReleased,
                let bytes = try? await handle.fetch(blob, keeps: false)
            else { return isComplete = false }
            if entryEnd >= start { (reader, origin) = (TarReader(), entryEnd) }
            reader.feed(Array(bytes.dropFirst(max(0, entryEnd - start))))
            do {
                while let event = try reader.next() {
                    guard case .entry(let entry) = event else { continue }
                    add(entry)
                    entryEnd = origin + reader.position
                    if case .file(let size) = entry.kind { entryEnd += Int((min(size, 1 << 60) + 511) / 512 * 512) }
                }
            } catch { return isComplete = false }
            if reader.isComplete { return }
        }
    }

    private mutating func add(_ entry: TarEntry) {
        let parts: [Substring] = entry.path.split(separator: "/").filter { $0 != "." }
        guard let first = parts.first else { return }
        let name: String = first + (parts.count > 1 || entry.kind == .directory ? "/" : "")
        if names.count < ShippedNames.nameLimit || names.contains(name) {
            names.insert(name)
        } else {
            isComplete = false
        }
    }
}
