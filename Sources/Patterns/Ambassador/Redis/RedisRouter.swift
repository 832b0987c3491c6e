// Decides where each command of one client goes. No I/O: the command table and the arguments go in, a route comes out.
// The router tracks the state that a connection to Redis would have (transaction, watched keys). So WATCH and MULTI pin
// the client to the master until EXEC, DISCARD or UNWATCH.

/// The arguments of a command, as ranges in `bytes`. For a large command that is streamed instead of buffered, only the
/// first arguments are present.
struct RedisArguments {
    var bytes: [UInt8]
    var ranges: [Range<Int>]
    /// True if all arguments are here.
    var isWhole: Bool
    /// Number of arguments of the whole command.
    var count: Int

    subscript(index: Int) -> ArraySlice<UInt8>? { index < ranges.count ? bytes[ranges[index]] : nil }

    func array(from first: Int) -> [[UInt8]] { ranges.dropFirst(first).map { Array(bytes[$0]) } }

    func isEqual(_ index: Int, _ lower: StaticString) -> Bool {
        guard let argument = self[index], argument.count == lower.utf8CodeUnitCount else { return false }
        return lower.withUTF8Buffer { word in
            zip(argument, word).allSatisfy { ($0 >= 65 && $0 <= 90 ? $0 | 32 : $0) == $1 }
        }
    }
}

extension RedisArguments {
    /// True for the commands that clients send on a new connection, and that leave no state to restore.
    var isStatelessHandshake: Bool {
        isEqual(0, "ping") || isEqual(0, "echo") || isEqual(0, "command")
            || isEqual(0, "client") && isEqual(1, "maint_notifications")
    }

    init(_ command: RESPRequestParser.Command, in batch: [UInt8]) {
        self.init(bytes: batch, ranges: command.arguments, isWhole: command.isWhole, count: command.count)
    }

    /// The arguments of an inline command. `bytes` is its array form.
    init(inline words: [[UInt8]]) {
        var at = "*\(words.count)\r\n".utf8.count
        var ranges: [Range<Int>] = []
        for word in words {
            at += "$\(word.count)\r\n".utf8.count
            ranges.append(at..<at + word.count)
            at += word.count + 2
        }
        self.init(bytes: RESP.command(words), ranges: ranges, isWhole: true, count: words.count)
    }
}

enum RedisRoute: Equatable {
    /// Any replica that is fit to serve reads, or the master if there is none.
    case read
    case master(mayWrite: Bool)
    /// The master. No other command of this client may run elsewhere until the reply has come.
    case blocking(mayWrite: Bool)
    /// A command that changes the connection's state, such as SELECT. It is routed like `blocking`. If the reply is not
    /// an error, the change is repeated on every other server connection that this client uses later.
    case state(RedisStateChange)
    /// The master; ends a transaction. If the reply is neither an error nor nil, the state changes queued in the
    /// transaction take effect.
    case exec
    /// From here on, the client has a ``RedisTunnel`` to the master.
    case tunnel
    case reset
    case quit

    var mayWrite: Bool {
        switch self {
        case .master(let mayWrite), .blocking(let mayWrite): mayWrite
        case .exec: true
        case .read, .state, .tunnel, .reset, .quit: false
        }
    }

    /// True if the commands that follow may run in another database or as another user, or may have to wait for long.
    var changesContext: Bool {
        switch self {
        case .blocking, .state, .exec, .tunnel, .reset: true
        case .read, .master, .quit: false
        }
    }
}

enum RedisStateChange: Equatable {
    case select([UInt8])
    /// Arguments of AUTH.
    case auth([[UInt8]])
    case hello(version: [UInt8]?, auth: [[UInt8]]?, name: [UInt8]?)
    case name([UInt8])
    case info(attribute: [UInt8], value: [UInt8])
    case readonly(Bool)
}

struct RedisRouter {
    private(set) var inMulti = false
    private(set) var isWatching = false
    /// State changes queued in the transaction.
    private var queued: [RedisStateChange] = []

    /// True while all commands must use the one connection to the master, and that connection must not be replaced.
    var isPinned: Bool { inMulti || isWatching }

    mutating func route(_ arguments: RedisArguments, table: RedisCommandTable) -> RedisRoute {
        guard let name = arguments[0].flatMap({ CommandName($0) }), let entry = table.entries[name] else {
            return .master(mayWrite: true)
        }
        if let special = entry.special { return route(special, arguments) }
        if isPinned {
            return entry.isBlocking && !inMulti
                ? .blocking(mayWrite: entry.mayWrite) : .master(mayWrite: entry.mayWrite)
        }
        // A large command is streamed and not kept, so it could not be sent again if a replica failed. Send it to the
        // master.
        guard arguments.isWhole else {
            return entry.isBlocking ? .blocking(mayWrite: true) : .master(mayWrite: entry.mayWrite)
        }
        if !entry.subcommands.isEmpty {
            guard let sub = arguments[1].flatMap({ CommandName($0) }), let subentry = entry.subcommands[sub] else {
                return .master(mayWrite: entry.mayWrite)
            }
            return subentry.isRead ? .read : .master(mayWrite: subentry.mayWrite)
        }
        if entry.isBlocking && !(entry.isRead && !asksToBlock(arguments)) { return .blocking(mayWrite: entry.mayWrite) }
        return entry.isRead ? .read : .master(mayWrite: entry.mayWrite)
    }

    /// Forgets the transaction and the watched keys, as a new connection would.
    mutating func reset() { self = RedisRouter() }

    /// Removes and returns the state changes that were queued in the transaction.
    mutating func takeQueued() -> [RedisStateChange] {
        defer { queued = [] }
        return queued
    }

    /// XREAD blocks only if BLOCK stands before STREAMS.
    private func asksToBlock(_ arguments: RedisArguments) -> Bool {
        for i in 1..<max(arguments.count, 1) {
            if arguments.isEqual(i, "streams") { return false }
            if arguments.isEqual(i, "block") { return true }
        }
        return false
    }

    private mutating func route(_ special: RedisCommandTable.Special, _ arguments: RedisArguments) -> RedisRoute {
        if special == .stream { return .tunnel }
        // The command is too large to be examined. The server will refuse it.
        guard arguments.isWhole else { return .blocking(mayWrite: true) }
        switch special {
        case .select: return change(arguments.count == 2 ? arguments[1].map { .select(Array($0)) } : nil)
        case .auth: return change(arguments.count == 2 || arguments.count == 3 ? .auth(arguments.array(from: 1)) : nil)
        case .hello: return change(hello(arguments))
        case .readonly: return change(.readonly(true))
        case .readwrite: return change(.readonly(false))
        case .client:
            if arguments.isEqual(1, "setname"), arguments.count == 3 {
                return change(arguments[2].map { .name(Array($0)) })
            }
            if arguments.isEqual(1, "setinfo"), arguments.count == 4, let attribute = arguments[2],
                let value = arguments[3]
            {
                return change(
                    .info(attribute: attribute.map { $0 >= 65 && $0 <= 90 ? $0 | 32 : $0 }, value: Array(value)))
            }
            // After these commands, replies are missing or come without a request.
            if arguments.isEqual(1, "reply") || arguments.isEqual(1, "tracking") { return .tunnel }
            return .master(mayWrite: false)
        case .multi:
            inMulti = true
            return .master(mayWrite: false)
        case .exec:
            // Without MULTI, EXEC is an error, which leaves watched keys as they are.
            guard inMulti else { return .master(mayWrite: false) }
            inMulti = false
            isWatching = false
            return .exec
        case .discard:
            // Without MULTI, DISCARD is an error, which leaves watched keys as they are.
            if inMulti {
                inMulti = false
                isWatching = false
                queued = []
            }
            return .master(mayWrite: false)
        case .watch:
            if !inMulti { isWatching = true }
            return .master(mayWrite: false)
        case .unwatch:
            // Unpin the client without waiting for the reply. The earlier commands went to the master's connection,
            // which keeps their order.
            if !inMulti { isWatching = false }
            return .master(mayWrite: false)
        case .stream: return .tunnel
        case .quit: return .quit
        case .reset:
            reset()
            return .reset
        }
    }

    private mutating func change(_ change: RedisStateChange?) -> RedisRoute {
        guard let change else { return .blocking(mayWrite: false) }
        if inMulti {
            if queued.count < 64 { queued.append(change) }
            return .master(mayWrite: false)
        }
        return .state(change)
    }

    /// Reads HELLO [version [AUTH user password] [SETNAME name]]. Nil if malformed; the server will answer with the
    /// error.
    private func hello(_ arguments: RedisArguments) -> RedisStateChange? {
        var auth: [[UInt8]]?
        var name: [UInt8]?
        var i = 2
        while i < arguments.count {
            if arguments.isEqual(i, "auth"), let user = arguments[i + 1], let password = arguments[i + 2] {
                auth = [Array(user), Array(password)]
                i += 3
            } else if arguments.isEqual(i, "setname"), let value = arguments[i + 1] {
                name = Array(value)
                i += 2
            } else {
                return nil
            }
        }
        return .hello(version: arguments[1].map { Array($0) }, auth: auth, name: name)
    }
}

/// The state that Redis keeps for a client's connection (user, database, name, …), and how to restore it on a new
/// connection.
struct RedisConnectionState: Equatable {
    /// Grows with each change. Each connection remembers the version that it has; a fresh connection has version 0.
    private(set) var version = 0
    private(set) var auth: [[UInt8]]?
    private var helloVersion: [UInt8]?
    private var database: [UInt8]?
    private var name: [UInt8]?
    private var info: [(attribute: [UInt8], value: [UInt8])] = []
    private var isReadonly: Bool?

    static func == (a: Self, b: Self) -> Bool { a.version == b.version && a.replay == b.replay }

    mutating func apply(_ change: RedisStateChange) {
        version += 1
        switch change {
        case .select(let database): self.database = database
        case .auth(let arguments): auth = arguments
        case .hello(let version, let auth, let name):
            if let version { helloVersion = version }
            if let auth { self.auth = auth }
            if let name { self.name = name }
        case .name(let name): self.name = name
        case .info(let attribute, let value):
            info.removeAll { $0.attribute == attribute }
            if info.count < 8 { info.append((attribute, value)) }
        case .readonly(let value): isReadonly = value
        }
    }

    /// Forgets all state, as RESET does. The version still increases, so that no existing connection counts as up to
    /// date.
    mutating func clear() {
        let version = self.version + 1
        self = RedisConnectionState()
        self.version = version
    }

    /// The commands that bring a fresh connection to this state. AUTH comes first, because a server with a password
    /// refuses everything else before it.
    var replay: [[UInt8]] {
        var commands: [[UInt8]] = []
        func add(_ words: [String], _ rest: [[UInt8]]) {
            commands.append(RESP.command(words.map { Array($0.utf8) } + rest))
        }
        if let auth { add(["AUTH"], auth) }
        if let helloVersion { add(["HELLO"], [helloVersion]) }
        if let name { add(["CLIENT", "SETNAME"], [name]) }
        for entry in info { add(["CLIENT", "SETINFO"], [entry.attribute, entry.value]) }
        if let isReadonly { add([isReadonly ? "READONLY" : "READWRITE"], []) }
        if let database { add(["SELECT"], [database]) }
        return commands
    }
}
