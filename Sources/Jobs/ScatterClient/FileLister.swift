// Makes the ``FileList`` of a tar archive while the archive passes by.
import Model
import ScatterCore
import Security
import Wire

/// A lister is `Sendable` so that a leaf can hash off the event loop. It has no lock: finish each call before the next.
package final class FileLister: @unchecked Sendable {
    private var list: FileList = FileList()
    private var reader: TarReader = TarReader()
    /// Hashes the content of the last item, if that is a file.
    private var hasher: ContentHasher?

    package init() {}

    package func take(_ bytes: [UInt8]) throws(CoterieError) {
        reader.feed(bytes)
        do {
            while let event = try reader.next() {
                switch event {
                case .content(let content): try content.withUnsafeBytes { try hasher?.update($0) }
                case .entry(let entry):
                    try endFile()
                    list.items.append(FileList.Item(entry, offset: reader.position))
                    if case .file = entry.kind { hasher = try ContentHasher() }
                }
            }
            if reader.isComplete { try endFile() }
        } catch { throw CoterieError(.failed, "cannot list the returned files: \(error)") }
    }

    private func endFile() throws(SecurityError) {
        guard let hasher = hasher.take() else { return }
        list.items[list.items.count - 1].digest = try hasher.finish()
    }

    package func finish() throws(CoterieError) -> FileList {
        guard reader.isComplete else { throw CoterieError(.failed, "the archive of the returned files is incomplete") }
        return list
    }
}
