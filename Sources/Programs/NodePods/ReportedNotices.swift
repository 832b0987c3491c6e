// The notices that the containers of one pod report, or that the agent raises for them. Each change of what is shown becomes an entry
// of the Raft log, so this type limits how often that happens, whatever a container sends. Times are in milliseconds since 1970.
import Model

struct ReportedNotices {
    /// A notice ends unless it is repeated within this time.
    static let life: UInt64 = 45_000
    /// A notice that has ended is not shown again sooner than this.
    static let pauseAfterEnd: UInt64 = 10_000
    /// The shown text of a notice does not change more often than this.
    static let textLife: UInt64 = 60_000

    private struct Key: Hashable {
        var container: String
        var kind: ContainerNotice.Kind
    }

    private struct Entry {
        /// The last report; empty if it withdrew the notice.
        var text: String = ""
        var reportedAt: UInt64 = 0
        var shown: ContainerNotice?
        var changedAt: UInt64?
    }

    private var entries: [Key: Entry] = [:]

    var isEmpty: Bool { entries.isEmpty }
    var shown: [ContainerNotice] { entries.values.compactMap(\.shown) }

    /// An empty `text` withdraws the notice. It takes effect with the next ``update(_:now:)``.
    mutating func note(_ kind: ContainerNotice.Kind, of container: String, text: String, now: UInt64) {
        let key = Key(container: container, kind: kind)
        entries[key, default: Entry()].text = text
        entries[key]?.reportedAt = now
    }

    mutating func update(_ status: PodStatus, now: UInt64) {
        for (key, var entry) in entries {
            let isCurrent: Bool =
                !entry.text.isEmpty && now < entry.reportedAt + ReportedNotices.life
                && status.containers.contains {
                    $0.name == key.container && $0.state == .running && $0.startedAt ?? 0 <= entry.reportedAt
                }
            let wanted: ContainerNotice? =
                isCurrent
                ? ContainerNotice(container: key.container, key.kind, entry.text, since: entry.shown?.since ?? now)
                : nil
            let pause: UInt64 = entry.shown == nil ? ReportedNotices.pauseAfterEnd : ReportedNotices.textLife
            // Allow a change once the pause is over, or if the wall clock has been set back. A clock that was set back
            // would otherwise prolong the pause.
            let isRested: Bool = entry.changedAt.map { now >= $0 + pause || now < $0 } ?? true
            if wanted != entry.shown, wanted == nil || isRested {
                entry.shown = wanted
                entry.changedAt = now
            } else if wanted == nil, isRested {
                entries[key] = nil
                continue
            }
            entries[key] = entry
        }
    }
}
