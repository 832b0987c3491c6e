// The root of the command line: lists all commands, and suggests one if a command does not exist.
import ArgumentParser
import ClusterCommands
import CommandKit
import ContainerCommands
import JobCommands
import Manifests
import Model
import NodeCommands
import PodCommands
import QueueCommands
import SSHHosts

struct Coterie: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "coterie",
        abstract: "Identical nodes that gossip, agree, share work and run pods.",
        discussion: """
            Start a cluster on this machine with `coterie up`, and give it work with `coterie scatter` or `coterie queue`. Look at it \
            with `coterie status`, and stop it with Ctrl-C or `coterie down`.

            Exit codes: 0 done, 1 failed, 2 bad usage or input, 3 no cluster or no leader, 4 not found, 5 not allowed, \
            6 deadline passed or outcome unknown, 7 partial result, 130 interrupted.
            """,
        version: versionText,
        subcommands: [
            HostSessionCommand.self, HostKeeperCommand.self, HostRelayCommand.self, RelayCommand.self,
            TunnelCommand.self,
        ],
        groupedSubcommands: [
            CommandGroup(
                name: "First steps:",
                subcommands: [UpCommand.self, ScatterCommand.self, GatherGroup.self, QueueGroup.self]),
            CommandGroup(name: "Work:", subcommands: [WorkCommand.self, BeanstalkdCommand.self]),
            CommandGroup(name: "Nodes:", subcommands: [AgentCommand.self, ClustersCommand.self, DownCommand.self]),
            CommandGroup(
                name: "Hosts and logins:",
                subcommands: [
                    InitCommand.self, JoinCommand.self, TokenGroup.self, LoginCommand.self, LogoutCommand.self,
                    UseCommand.self, ConsoleCommand.self,
                ]),
            CommandGroup(
                name: "Cluster:",
                subcommands: [
                    StatusCommand.self, MembersCommand.self, LeaderCommand.self, EventsCommand.self, RttCommand.self,
                    TopCommand.self,
                    LeaveCommand.self, HostsRemoveCommand.self, TransferCommand.self, CordonCommand.self,
                    UncordonCommand.self,
                    DrainCommand.self, LogLevelCommand.self,
                ]),
            CommandGroup(
                name: "Pods:",
                subcommands: [
                    ApplyCommand.self, DeleteCommand.self, GetCommand.self, DescribeCommand.self, LogsCommand.self,
                    ExecCommand.self, AttachCommand.self, PortForwardCommand.self, CopyCommand.self,
                    ScaleCommand.self, RolloutGroup.self, RunCommand.self, ValidateCommand.self, ExpandCommand.self,
                    ExplainCommand.self, WaitCommand.self, CreateGroup.self,
                ]),
            CommandGroup(name: "Elections:", subcommands: [ElectCommand.self, ElectionGroup.self]),
            CommandGroup(
                name: "Containers that Coterie supplies to pods:",
                subcommands: [
                    SidecarGroup.self, AmbassadorGroup.self, AdapterCommand.self, ElectorCommand.self,
                    WorkerCommand.self,
                    RootCommand.self, LeafCommand.self, ServiceRootCommand.self, ServiceLeafCommand.self,
                    ProbeCommand.self, SupplyCommand.self,
                ]),
            CommandGroup(
                name: "Operations:",
                subcommands: [
                    KeygenCommand.self, KeyGroup.self, CredentialGroup.self, JournalGroup.self, SnapshotGroup.self,
                    RecoverCommand.self, ResetCommand.self, UpgradeGroup.self, ImageGroup.self,
                    DoctorCommand.self,
                    VersionCommand.self,
                ]),
        ])

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlagsButKey
}

/// Looks commands up by name, for the error message about an unknown one.
enum CommandNames {
    /// Throws if the first words name no command. The error suggests the command that was probably meant.
    static func check(_ words: [String]) throws(CoterieError) {
        // `coterie help` accepts exactly the names of commands.
        let isHelp = words.first == "help"
        var parent: any ParsableCommand.Type = Coterie.self
        var path = "coterie"
        for word in isHelp ? words.dropFirst() : words[...] {
            // Stop checking at the first option. Command groups have no options of their own, so the command's name has
            // ended there.
            if word.hasPrefix("-") || word == "help" { return }
            let children = parent.configuration.subcommands
            if children.isEmpty && !isHelp { return }
            if let next = children.first(where: { name(of: $0) == word }) {
                parent = next
                path += " " + word
                continue
            }
            let shown = children.filter { $0.configuration.shouldDisplay }
            throw unknown(word, path: path, among: shown.map { name(of: $0) })
        }
    }

    private static func unknown(_ word: String, path: String, among names: [String]) -> CoterieError {
        var meant = path == "coterie" ? elsewhere[word] ?? [] : []
        if meant.isEmpty { meant = (alike[word] ?? []).filter { names.contains($0) } }
        if meant.isEmpty, let near = Suggestion.nearest(to: word, among: names) { meant = [near] }
        let commands = meant.map { "\(path) \($0)" }
        let hint = commands.isEmpty ? "see \(path) --help" : "did you mean \(commands.joined(separator: ", or "))?"
        return CoterieError(.badInput, "\(path) has no command \(word)", hint: hint)
    }

    /// Maps the names that other programs use for similar commands to Coterie's commands.
    private static let elsewhere: [String: [String]] = [
        "ps": ["get pods"], "pods": ["get pods"], "ls": ["clusters", "get pods"], "list": ["clusters", "get pods"],
        "nodes": ["members"], "node": ["members"], "peers": ["members"], "start": ["up"],
        "stop": ["down"], "kill": ["down"], "info": ["status"], "health": ["status"],
        "cluster": ["clusters", "status"], "watch": ["top"], "server": ["agent"], "serve": ["agent"],
        "put": ["queue put"], "push": ["queue put"], "enqueue": ["queue put"],
        "tubes": ["queue list"], "queues": ["queue list"], "jobs": ["gather list"], "map": ["scatter"],
        "lock": ["elect"], "rm": ["delete"], "check": ["doctor"], "backup": ["snapshot save"],
        "restore": ["snapshot restore"],
    ]

    /// Likewise, names that other programs use for similar subcommands. One is suggested only if the group has that
    /// subcommand.
    private static let alike: [String: [String]] = [
        "ls": ["list"], "all": ["list"], "rm": ["delete", "remove"], "del": ["delete"], "add": ["put"],
        "push": ["put"], "enqueue": ["put"], "pop": ["reserve"], "take": ["reserve"], "get": ["reserve", "show"],
        "info": ["show", "stats"], "status": ["show", "stats"], "stop": ["cancel"], "kill": ["cancel"],
        "create": ["save"], "load": ["restore"], "check": ["verify"],
    ]

    /// The command that the first words name, and its path, such as `coterie queue put`.
    static func find(_ words: [String]) -> (type: any ParsableCommand.Type, path: String) {
        var found: any ParsableCommand.Type = Coterie.self
        var path = "coterie"
        for word in words {
            guard let next = found.configuration.subcommands.first(where: { name(of: $0) == word }) else { break }
            found = next
            path += " " + word
        }
        return (found, path)
    }

    static func path(_ words: [String]) -> String { find(words).path }

    private static func name(of command: any ParsableCommand.Type) -> String { command.configuration.commandName ?? "" }
}
