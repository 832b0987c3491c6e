// Tells another node's cache in which state files of this host are. A job's own processes have named those files, so the
// answer covers only what that job could see for itself. Confined to the content store's event loop.
import EventLoop
import Glibc
import JobFiles
import Model
import Pods
import ScatterCore
import Wire

struct HostFileQuestion: TaggedRecord, Sendable {
    var files: [HostFile] = []
    /// Whether the job runs without a sandbox, as the agent's user.
    var isPlain: Bool = false
    var isGuests: Bool = false

    static var absent: HostFileQuestion { HostFileQuestion() }

    mutating func fields(_ field: inout FieldCoder) {
        field(1, &files)
        field(2, &isPlain)
        field(3, &isGuests)
    }
}

/// What a node shows its guests: see `GuestView`.
package struct GuestFolders: Sendable {
    var sharedDirectories: [String]
    var homes: [String]

    package init(sharedDirectories: [String], homes: [String]) {
        (self.sharedDirectories, self.homes) = (sharedDirectories, homes)
    }
}

final class HostFileChecker {
    /// An answer leaves out the files that were not reached in this time.
    private static let answerTime: Duration = .seconds(3)

    /// Nil if guests see what the owner does.
    var guestFolders: GuestFolders?
    private let loop: EventLoop
    /// Nil during a check. There is one at a time, so that a mount that hangs takes only one of the store's threads.
    private var reader: HostFileReader? = HostFileReader()

    init(loop: EventLoop) { self.loop = loop }

    /// The states of the first files of a ``HostFileQuestion``; at least one.
    func answer(_ bytes: [UInt8], on node: String) async throws(CoterieError) -> [UInt8] {
        guard let question = try? HostFileQuestion(encoded: bytes) else {
            throw CoterieError(.badInput, "malformed list of the host's files")
        }
        let until: MonotonicTime = loop.now + .seconds(10)
        while reader == nil, loop.now < until { await loop.sleep(.milliseconds(2)) }
        guard let idle = reader.take() else {
            throw CoterieError(.unavailable, "node \(node) is still reading one of its files; a mount may hang there")
        }
        let (states, used): ([HostFile.State], HostFileReader) = await loop.blocking { [guestFolders] in
            var reader: HostFileReader = idle
            reader.isStranger = geteuid() == 0 && !question.isPlain
            reader.view = nil
            if question.isGuests, let guestFolders {
                let view = GuestView(sharedDirectories: guestFolders.sharedDirectories, homes: guestFolders.homes)
                let keys: [String] = guestFolders.homes.compactMap { realPath($0 + "/.ssh") }
                reader.view = { path, status in !keys.contains(path) && view.leadsTo(path, isLink: status.isLink) }
            }
            let end: ContinuousClock.Instant = .now + HostFileChecker.answerTime
            var states: [HostFile.State] = []
            for file in question.files where states.isEmpty || .now < end {
                states.append(reader.read(file).file.state)
            }
            return (states, reader)
        }
        reader = used
        return states.encoded
    }
}
