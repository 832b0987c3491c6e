// Learns from the master's reply to `COMMAND` what each Redis command does, so new versions and modules of Redis work
// without a new release of Coterie. (Proxies with a fixed table send reads and writes to the wrong servers as Redis
// grows.) Only the commands that concern the connection itself are built in, because the proxy must handle them.

/// A command's name in lower case, at most 24 bytes, packed into three integers.
struct CommandName: Hashable {
    private var a: UInt64 = 0
    private var b: UInt64 = 0
    private var c: UInt64 = 0

    init?(_ bytes: ArraySlice<UInt8>) {
        guard !bytes.isEmpty, bytes.count <= 24 else { return nil }
        var i = 0
        for byte in bytes {
            let lower = UInt64(byte >= 65 && byte <= 90 ? byte | 32 : byte) << UInt64(8 * (i & 7))
            switch i >> 3 {
            case 0: a |= lower
            case 1: b |= lower
            default: c |= lower
            }
            i += 1
        }
    }

    init?(_ text: String) { self.init(Array(text.utf8)[...]) }
}

struct RedisCommandTable {
    /// Commands that change or end the connection, so that the proxy must handle them.
    enum Special {
        case select, auth, hello, client, readonly, readwrite
        case multi, exec, discard, watch, unwatch
        /// From this command on, replies no longer match requests one to one (pub/sub, MONITOR).
        case stream
        case quit, reset
    }

    struct Entry {
        var special: Special?
        /// The command may run on a replica.
        var isRead = false
        /// The command may wait until something happens.
        var isBlocking = false
        /// The command may change data.
        var mayWrite = false
        /// The command may block the whole server for a long time, as a script or KEYS does.
        var isSlow: Bool = false
        /// The entries of subcommands, for commands such as OBJECT and XINFO.
        var subcommands: [CommandName: Entry] = [:]
    }

    private(set) var entries: [CommandName: Entry] = [:]
    /// Number of commands in the server's reply to `COMMAND`. Until that reply, it is 0 and all commands go to the
    /// master.
    private(set) var learnt = 0

    static let builtIn: [(String, Special)] = [
        ("select", .select), ("auth", .auth), ("hello", .hello), ("client", .client), ("readonly", .readonly),
        ("readwrite", .readwrite),
        ("multi", .multi), ("exec", .exec), ("discard", .discard), ("watch", .watch), ("unwatch", .unwatch),
        ("subscribe", .stream), ("psubscribe", .stream), ("ssubscribe", .stream), ("unsubscribe", .stream),
        ("punsubscribe", .stream),
        ("sunsubscribe", .stream), ("monitor", .stream), ("sync", .stream), ("psync", .stream), ("quit", .quit),
        ("reset", .reset),
    ]

    init() {
        for (name, special) in RedisCommandTable.builtIn {
            if let key = CommandName(name) { entries[key] = Entry(special: special) }
        }
    }

    /// Reads the reply to `COMMAND`. Malformed entries are left out, so those commands go to the master.
    init(reply: RESPValue) {
        self.init()
        for item in (reply.items ?? []).prefix(10_000) {
            guard let (name, entry) = RedisCommandTable.entry(item), let key = CommandName(name) else { continue }
            learnt += 1
            if entries[key]?.special == nil { entries[key] = entry }
        }
    }

    private static func entry(_ item: RESPValue) -> (String, Entry)? {
        guard let fields = item.items, fields.count >= 3, let name = fields[0].text?.lowercased(),
            let flags = fields[2].items
        else { return nil }
        let words = Set(flags.compactMap(\.text))
        let categories = Set((fields.count > 6 ? fields[6].items ?? [] : []).compactMap(\.text))
        var entry = Entry()
        // The cursor of SCAN and its relatives is a position in one server's hash table, which means nothing to other
        // servers. So these commands always go to the master.
        let isCursor = name.hasSuffix("scan")
        entry.isRead = words.contains("readonly") && !words.contains("write") && !words.contains("admin") && !isCursor
        entry.isBlocking = words.contains("blocking")
        entry.mayWrite = words.contains("write") || words.contains("may_replicate") || categories.contains("@scripting")
        entry.isSlow = !categories.isDisjoint(with: ["@scripting", "@dangerous"])
        if fields.count > 9, let subcommands = fields[9].items {
            for sub in subcommands.prefix(1_000) {
                guard let (full, subentry) = RedisCommandTable.entry(sub), let bar = full.firstIndex(of: "|"),
                    let key = CommandName(String(full[full.index(after: bar)...]))
                else { continue }
                entry.subcommands[key] = subentry
            }
        }
        return (name, entry)
    }
}
