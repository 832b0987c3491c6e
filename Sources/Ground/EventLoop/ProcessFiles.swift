// Reads what /proc says about a process. All calls block.
import Glibc

/// The fields of `/proc/ID/stat`.
package struct ProcessStat: Sendable {
    package let id: Int32
    /// False for a zombie. A process whose main thread has ended looks like one, but lives as long as another thread does.
    package let isAlive: Bool
    package let parent: Int32
    package let group: Int32
    package let session: Int32
    /// The CPU time of the process and of its reaped children, in clock ticks.
    package let cpuTicks: UInt64
    /// When the process started, in clock ticks since the boot.
    package let startTicks: UInt64
    package let residentPages: UInt64

    /// Nil if the process is gone, or if /proc hides it.
    package init?(of id: Int32) {
        let bytes: [UInt8] = readPrefix(ofFile: "/proc/\(id)/stat", limit: 4_096)
        // The process name stands in parentheses and may contain any character. The fields are counted from the next one.
        guard let close = bytes.lastIndex(of: UInt8(ascii: ")")) else { return nil }
        let fields: [String] = bytes[(close + 1)...].split(separator: 32, maxSplits: 22).prefix(22).map {
            String(decoding: $0, as: UTF8.self)
        }
        guard fields.count == 22, let parent = Int32(fields[1]), let group = Int32(fields[2]),
            let session = Int32(fields[3]), let start = UInt64(fields[19]), let pages = UInt64(fields[21])
        else { return nil }
        (self.id, self.parent, self.group, self.session) = (id, parent, group, session)
        isAlive = fields[0] != "Z" && fields[0] != "X" || Int(fields[17]) ?? 0 > 1
        (startTicks, residentPages) = (start, pages)
        cpuTicks = fields[11...14].compactMap { UInt64($0) }.reduce(0, &+)
    }
}

/// The fields of `/proc/ID/status` at one moment. A process that is gone has none.
package struct ProcessStatus: Sendable {
    private let text: [UInt8]

    /// Without an id, reads the status of this process.
    package init(of id: Int32? = nil) {
        text = readPrefix(ofFile: "/proc/\(id.map(String.init) ?? "self")/status", limit: 1 << 20) + [0]
    }

    /// The value of a field such as `Umask`, without the white space before it.
    package subscript(field: String) -> String? {
        let key: String = "\n\(field):"
        return text.withUnsafeBytes { bytes -> String? in
            guard let start = bytes.bindMemory(to: CChar.self).baseAddress, let found = strstr(start, key) else {
                return nil
            }
            let line: ArraySlice<UInt8> = text[(UnsafePointer(found) - start + key.utf8.count)...].prefix { $0 != 10 }
            return String(decoding: line.drop { $0 <= 32 }, as: UTF8.self)
        }
    }

    /// A size such as `VmRSS`, in bytes. A process that has given up its memory has no sizes.
    package func bytes(_ field: String) -> Int? {
        self[field].flatMap { Int($0.prefix { $0 != " " }) }.map { $0 << 10 }
    }
}

/// The children that the first `threadLimit` threads of a process have started. The main thread comes first.
package func childProcesses(of id: Int32, threadLimit: Int = .max) -> [Int32] {
    let tasks: String = "/proc/\(id)/task"
    return (listDirectory(tasks, limit: threadLimit) ?? []).flatMap { thread in
        readPrefix(ofFile: "\(tasks)/\(thread.name)/children", limit: 1 << 16).split(separator: 32)
            .compactMap { Int32(String(decoding: $0, as: UTF8.self)) }
    }
}
