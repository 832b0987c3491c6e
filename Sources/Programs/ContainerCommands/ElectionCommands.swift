// `coterie elect` runs a command only while this process holds a lease. `coterie election …` shows and changes
// elections.
import ArgumentParser
import Client
import CommandKit
import PatternKit
import LeaderElection
import EventLoop
import Model
import Wire

package struct ElectCommand: UserProgramCommand {
    package static let configuration = CommandConfiguration(
        commandName: "elect", abstract: "Run a command only while this process holds an election.",
        usage: "coterie elect NAME [--ttl D] [--grace D] [--try | --wait D] [--once] -- COMMAND…",
        discussion: """
            The command finds its fencing token in COTERIE_FENCING_TOKEN. Its whole process tree is stopped before the lease can pass on. \
            One word is a line for /bin/sh -c. Exits with the command's code; 125 for Coterie's own failures. Waiters are served \
            in order of arrival.

            coterie elect billing --ttl 10s -- ./bill --token-from-env
            coterie elect backup --try --once -- ./backup.sh
            """)
    @Argument(help: "The election.") var name: String
    @Argument(parsing: .postTerminator, help: "The command, behind --.") package var command: [String] = []
    @Option(
        help: ArgumentHelp("How long the lease lasts without a renewal (default 10s).", valueName: "duration"),
        transform: parseDuration)
    var ttl: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "How long the command may take to end when it is asked to (default 10s).", valueName: "duration"),
        transform: parseDuration)
    var grace: TimeSpan?
    @Flag(name: .customLong("try"), help: "Give up at once if another process holds the election.") var isTry = false
    @Option(
        help: ArgumentHelp("Give up if another process still holds it after this long.", valueName: "duration"),
        transform: parseDuration)
    var wait: TimeSpan?
    @Option(
        help: ArgumentHelp("The exit code for giving up (default 6).", valueName: "code"),
        transform: parseNumber(in: 0...255))
    var busyExit: Int?
    @Flag(help: "If the lease is lost, exit with 125 instead of running the command again.") var once = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> ElectedCommandOptions {
        var options = ElectedCommandOptions(election: name, command: command)
        if let ttl { options.ttl = ttl }
        if let grace { options.grace = grace }
        try checkElection(name, ttl: options.ttl)
        guard !isTry || wait == nil else { throw CoterieError(.badInput, "--try and --wait exclude each other") }
        options.waitLimit = isTry ? .zero : wait
        if let busyExit {
            guard options.waitLimit != nil else { throw CoterieError(.badInput, "--busy-exit needs --try or --wait") }
            options.busyCode = Int32(busyExit)
        }
        if Invocation.options.timeoutGiven { options.answerTimeout = Invocation.options.timeout }
        options.runsOnce = once
        return options
    }

    package func run() throws {
        let options = try options()
        try SuppliedRun.run(ownFailure: true) { client, loop in
            try await client.checkReachable()
            var options = options
            options.ifKilled = try Invocation.returnCommand()
            let engine = ElectedCommand(loop: loop, options: options, service: ClusterAccess(client))
            var run = SuppliedRun(engine)
            run.noteSignal = { engine.stopSignal = $0 }
            return run
        }
    }
}

package struct ElectionGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "election", abstract: "Look at elections.",
        discussion: "coterie election list\ncoterie election observe billing --json",
        subcommands: [ElectionShow.self, ElectionObserve.self, ElectionResign.self, ElectionList.self])

    package init() {}
}

private func electionText(_ election: JSONValue) -> String {
    guard let holder = election["holder"], !holder.isNull else {
        return "\(election.cell("name"))  nobody holds it; last token \(election.cell("token"))\n"
    }
    let who = holder["name"]?.stringValue ?? holder["pod"]?.stringValue ?? holder.cell("id")
    let note = holder["revoked"] == nil ? "" : "  revoked"
    let left = TimeSpan.milliseconds(election.int("expiresInMilliseconds"))
    return
        "\(election.cell("name"))  \(who)  node \(holder.cell("node"))  token \(election.cell("token"))  for \(left) more\(note)\n"
}

package struct ElectionShow: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show who holds an election.", discussion: "coterie election show billing")
    @Argument(help: "The election.") var name: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let name = name
        try Invocation.withClient { client in
            Invocation.show(try await client.query(.election(name)), human: electionText)
        }
    }
}

package struct ElectionObserve: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "observe", abstract: "Show each change of an election, until Ctrl-C.",
        discussion: "coterie election observe billing --json")
    @Argument(help: "The election.") var name: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let name = name
        try Invocation.withClientAndLoop { client, loop in
            let last = LastSeen()
            while true {
                do {
                    return try await client.watch(.election(name), onMissed: writeWarning) { item in
                        // Print only a change of the holder or the fencing token. A renewal of the lease changes only
                        // the remaining time.
                        let key = [item["holder"] ?? .null, item["token"] ?? .null]
                        guard key != last.key else { return }
                        last.key = key
                        Invocation.showItem(item, human: electionText)
                    }
                } catch let error as CoterieError where error.code == .unavailable {
                    await loop.sleep(.milliseconds(200))
                }
            }
        }
    }

    private final class LastSeen { var key: [JSONValue] = [] }
}

package struct ElectionList: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List all elections.", discussion: "coterie election list --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        try Invocation.withClient { client in
            Invocation.show(try await client.query(.elections)) { document in
                var table = Table("NAME", "HOLDER", "NODE", "TOKEN", "TTL")
                for election in document.list("elections") {
                    let holder = election["holder"] ?? .null
                    table.add(
                        election.cell("name"), holder.isNull ? "-" : holder["name"]?.stringValue ?? holder.cell("id"),
                        holder.cell("node"),
                        election.cell("token"), TimeSpan.milliseconds(election.int("ttlMilliseconds")).description)
                }
                return table.text()
            }
        }
    }
}
