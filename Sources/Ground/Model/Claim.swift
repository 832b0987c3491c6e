// A claim is a permission in plain text. Credentials and pods have lists of them:
//
//     queue:pages              put, take and read the jobs of the queue pages
//     queue:crawl-*:put        only put jobs, into every queue whose name begins with crawl-
//     election:boss            take part in the election boss
//     read                     see what the console shows
//
// The same type says what a request needs. A request is allowed if the client's claims cover all that it needs.

/// A permission. Only the last character of a name may be `*`, which stands for any suffix.
public enum Claim: Hashable, Sendable, CustomStringConvertible {
    case queue(String, QueueUse)
    case election(String, ElectionUse)
    /// Access to one scatter-gather job. Only the job's own pods have this claim, and it cannot be parsed from text.
    case gather(String, reports: Bool)
    /// The names and addresses of the nodes, so that a client finds another node when its own is gone.
    case members
    /// Everything that the console shows: status, pods, logs, events and statistics, but no contents of jobs.
    case read
    /// Run scatter-gather jobs whose pods have no special access to the host or the cluster, and use the jobs that this
    /// client has submitted.
    case jobs
    /// Apply and delete pods, run scatter-gather jobs, and connect to the services of pods.
    case pods
    /// Cordon, drain, stop and remove nodes, and hand over leadership.
    case nodes
    /// Everything, including credentials and snapshots.
    case admin

    public enum QueueUse: String, Sendable, CaseIterable {
        /// See the counts of jobs, but not the jobs themselves.
        case stats
        case put
        /// Reserve, release, bury, touch, kick and delete jobs.
        case work
        /// Look at jobs without taking them.
        case read
        /// All of the above. This is the default, so a claim's text omits `:use`.
        case use
        /// All of the above; also pause, purge and set.
        case manage

        public func includes(_ other: QueueUse) -> Bool {
            switch self {
            case .stats: other == .stats
            case .put, .work, .read: other == self || other == .stats
            case .use: other != .manage
            case .manage: true
            }
        }
    }

    public enum ElectionUse: String, Sendable, CaseIterable {
        case observe
        /// Campaign, lead, resign and observe. This is the default, so a claim's text omits `:lead`.
        case lead
    }

    /// Whether a client with this claim may do everything that the other claim stands for.
    public func covers(_ other: Claim) -> Bool {
        switch self {
        case .admin: return true
        case .queue(let names, let use):
            guard case .queue(let name, let wanted) = other else { return false }
            return use.includes(wanted) && Claim.pattern(names, covers: name)
        case .election(let names, let use):
            guard case .election(let name, let wanted) = other else { return false }
            return (use == .lead || wanted == .observe) && Claim.pattern(names, covers: name)
        case .read:
            switch other {
            case .read, .members, .queue(_, .stats), .election(_, .observe), .gather(_, reports: false): return true
            case .queue, .election, .gather, .jobs, .pods, .nodes, .admin: return false
            }
        case .pods:
            if case .gather = other { return true }
            return other == self || other == .jobs
        case .gather(let id, let reports):
            guard case .gather(let wanted, let mustReport) = other else { return false }
            return id == wanted && (reports || !mustReport)
        case .members, .jobs, .nodes: return other == self
        }
    }

    private static func pattern(_ pattern: String, covers name: String) -> Bool {
        guard pattern.utf8.last == UInt8(ascii: "*") else { return pattern == name }
        // Compare bytes: `hasPrefix` compares characters, and would fail if a combining character follows the prefix.
        return name.utf8.starts(with: pattern.utf8.dropLast())
    }

    public var description: String {
        switch self {
        case .queue(let name, let use): "queue:\(name)" + (use == .use ? "" : ":\(use.rawValue)")
        case .election(let name, .observe): "election:\(name):observe"
        // A name with a colon needs an explicit `:lead`, or its last part would be parsed as the kind of use.
        case .election(let name, .lead): "election:\(name)" + (name.contains(":") ? ":lead" : "")
        case .gather(let id, _): "gather:\(id)"
        case .members: "members"
        case .read: "read"
        case .jobs: "jobs"
        case .pods: "pods"
        case .nodes: "nodes"
        case .admin: "admin"
        }
    }
}

// MARK: - Text

extension Claim {
    /// Maximum length of the text of one claim, and number of claims of one client.
    public static let textBytes = 256
    public static let limit: Int = Limit.permissions.maximum

    /// Reads one claim. The error names the part that is wrong and what may stand there.
    public init(text: String) throws(CoterieError) {
        func wrong(_ why: String, _ hint: String) -> CoterieError {
            CoterieError(.badInput, "\(text.prefix(80)): \(why)", hint: hint)
        }
        guard text.utf8.count <= Claim.textBytes else { throw wrong("too long", "at most \(Claim.textBytes) bytes") }
        guard let colon = text.firstIndex(of: ":") else {
            switch text {
            case "members": self = .members
            case "read": self = .read
            case "jobs": self = .jobs
            case "pods": self = .pods
            case "nodes": self = .nodes
            case "admin": self = .admin
            case "queue", "election": throw wrong("the name is missing", "\(text):NAME")
            default: throw wrong("unknown permission", Claim.forms)
            }
            return
        }
        var name = String(text[text.index(after: colon)...])
        var word: String?
        if let last = name.lastIndex(of: ":") {
            word = String(name[name.index(after: last)...])
            name = String(name[..<last])
        }
        guard !name.isEmpty, name.dropLast().allSatisfy({ $0 != "*" }), !name.contains(where: \.isWhitespace) else {
            throw wrong("not a name", "a name, or the beginning of names with * as its last character")
        }
        switch text[..<colon] {
        case "queue":
            guard let use = word.map(QueueUse.init) ?? .use else {
                throw wrong("a queue cannot be used so", QueueUse.allCases.map(\.rawValue).joined(separator: ", "))
            }
            self = .queue(name, use)
        case "election":
            guard let use = word.map(ElectionUse.init) ?? .lead else {
                throw wrong("an election has no such use", ElectionUse.allCases.map(\.rawValue).joined(separator: ", "))
            }
            self = .election(name, use)
        default: throw wrong("unknown permission", Claim.forms)
        }
    }

    private static let forms = "queue:NAME, election:NAME, members, read, jobs, pods, nodes or admin"

    /// Reads claims separated by commas.
    public static func list(_ text: String) throws(CoterieError) -> [Claim] {
        var claims: [Claim] = []
        for part in text.split(separator: ",", omittingEmptySubsequences: false) {
            let claim = try Claim(text: String(part.drop { $0 == " " }))
            if !claims.contains(claim) { claims.append(claim) }
        }
        guard claims.count <= limit else {
            throw CoterieError(.badInput, "more than \(limit) permissions", hint: "end names with * to cover several")
        }
        return claims
    }
}

/// A set of claims with a name.
public enum Role: String, Sendable, CaseIterable {
    /// Sees everything, but changes nothing.
    case reader
    /// Has a reader's permissions, and puts jobs into every queue.
    case submitter
    /// Sees what the console shows, and runs scatter jobs.
    case runner
    /// Sees everything, manages all queues, takes part in all elections, and runs pods and nodes.
    case `operator`
    case admin

    public var claims: [Claim] {
        switch self {
        case .reader: [.read, .queue("*", .read)]
        case .submitter: Role.reader.claims + [.queue("*", .put)]
        case .runner: [.read, .jobs]
        case .operator: [.read, .queue("*", .manage), .election("*", .lead), .pods, .nodes]
        case .admin: [.admin]
        }
    }
}

// MARK: - Pods

extension PodSpec {
    /// Name of the annotation that says what the processes of the pod may do in the cluster, as claims separated by
    /// commas: `coterie.internal/allow: "queue:pages:put,election:boss"`.
    public static let allowAnnotation = "coterie.internal/allow"

    /// What the processes of the pod may do. Besides the claims in the annotation, a container that runs
    /// `coterie worker`, `elector`, `root` or `leaf` gives the pod a claim for the queue, election or scatter job that
    /// its command names.
    public var claims: [Claim] {
        // The annotation was checked when the manifest was read. If it is invalid nevertheless, it grants no claims.
        var claims = annotations[PodSpec.allowAnnotation].flatMap { try? Claim.list($0) } ?? []
        for container in allContainers {
            let words = container.command + container.arguments
            guard words.count > 2, words[0].split(separator: "/").last == "coterie" else { continue }
            let options = words.dropFirst(2).prefix { $0 != "--" }
            if words[1] == "worker", let tube = PodSpec.name(after: "--tube", in: options) {
                claims += tubeNames(in: tube).map { .queue($0, .work) }
            } else if words[1] == "elector", let election = PodSpec.name(after: "--election", in: options) {
                claims.append(.election(election, .lead))
            } else if ["root", "leaf"].contains(words[1]), let job = PodSpec.name(after: "--gather", in: options) {
                claims.append(.gather(job, reports: true))
            }
        }
        return claims
    }

    private static func name(after option: String, in words: ArraySlice<String>) -> String? {
        // Refuse a name with `*`: the command takes it literally, but in a claim it would be a wildcard.
        words.value(of: option).flatMap { $0.isEmpty || $0.contains("*") ? nil : expandReferences($0, [:]) }
    }
}

/// Splits a worker's comma-separated list of tubes (queues). A tube's name cannot contain a comma.
public func tubeNames(in list: String) -> [String] {
    list.split(separator: ",", omittingEmptySubsequences: false).map(String.init)
}

extension Collection<String> {
    /// The value of an option in the words of a command: `--option VALUE` or `--option=VALUE`.
    public func value(of option: String) -> String? {
        if let at = firstIndex(of: option) {
            let next = index(after: at)
            return next == endIndex ? nil : self[next]
        }
        return first { $0.hasPrefix(option + "=") }.map { String($0.dropFirst(option.utf8.count + 1)) }
    }
}
