// The commands of containers that Coterie supplies to pods: log sidecar, adapter and elector. Inside a pod they reach the
// cluster through the pod's own socket.
import ArgumentParser
import Client
import CommandKit
import PatternKit
import Sidecar
import Adapter
import LeaderElection
import Model

package struct SidecarGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "sidecar", abstract: "Containers beside an application: `logs` sends on what it prints.",
        subcommands: [SidecarLogs.self])

    package init() {}
}

package struct SidecarLogs: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "logs", abstract: "Send the logs of the pod's other containers somewhere.",
        discussion: "coterie sidecar logs --to tcp://10.0.0.9:5170 --spool /spool")
    @Option(
        help: ArgumentHelp(
            "coterie: (the cluster's log store), syslog+tcp://HOST:PORT, tcp://HOST:PORT, http[s]://HOST:PORT/PATH or otlp+http[s]://HOST:PORT; may be repeated.",
            valueName: "url"),
        transform: { try LogTarget(text: $0) })
    var to: [LogTarget]
    @Option(help: ArgumentHelp("Only the logs of this container; may be repeated.", valueName: "name"))
    var container: [String] = []
    @Option(
        help: ArgumentHelp("Also these plain text files; may be repeated.", valueName: "glob"), completion: .file())
    var file: [String] = []
    @Option(
        help: ArgumentHelp(
            "Where to remember what was sent. Without it, a restart outside a pod of a Coterie node sends everything again.",
            valueName: "directory"),
        completion: .directory)
    var spool: String?
    @Option(
        help: ArgumentHelp(
            "How much of deleted logs is held for a target that is down (default 256MiB).", valueName: "size"),
        transform: parseSize)
    var spoolLimit: UInt64?
    @Option(
        help: ArgumentHelp(
            "At the stop, how long to wait for a failing target while nothing arrives (default 5s).",
            valueName: "duration"),
        transform: parseDuration)
    var grace: TimeSpan?
    @Option(
        help: ArgumentHelp("A header for HTTP targets, as 'NAME: VALUE'; may be repeated.", valueName: "header"),
        transform: { try LogHeader(text: $0) })
    var header: [LogHeader] = []
    @Option(
        help: ArgumentHelp("A file with a header on each line, read again for each request.", valueName: "file"),
        completion: .file())
    var headerFile: String?
    @Option(help: ArgumentHelp("A resource attribute for OTLP targets; may be repeated.", valueName: "key=value"))
    var attribute: [String] = []
    @Option(
        help: ArgumentHelp(
            "Begin a record only at a line that matches; other lines continue the one before.", valueName: "regex"))
    var multiline: String?
    @OptionGroup(title: "TLS") var security: TLSFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> LogSidecarOptions {
        var options = LogSidecarOptions(targets: to)
        options.containers = container
        options.files = file
        options.spool = spool
        if let spoolLimit { options.spoolLimit = spoolLimit }
        if let grace { options.grace = grace }
        options.multiline = multiline
        options.headers = header
        options.headerFile = headerFile
        options.tls = try security.options() ?? ClientTLSOptions()
        for text in attribute {
            let parts = text.split(separator: "=", maxSplits: 1)
            guard parts.count == 2 else { throw CoterieError(.badInput, "--attribute \(text): not KEY=VALUE") }
            guard to.contains(where: \.isOTLP) else {
                throw CoterieError(.badInput, "--attribute needs an OTLP target")
            }
            options.attributes[String(parts[0])] = String(parts[1])
        }
        try options.check()
        return options
    }

    package func run() throws {
        let options = try options()
        try SuppliedRun.run { client, loop in
            SuppliedRun(LogSidecar(loop: loop, options: options, client: client))
        }
    }
}

package struct AdapterCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "adapter", abstract: "Turn what the pod's application writes into what others read.",
        usage: "coterie adapter --watch GLOB… --out DIR (--from F --to F | --filter CMD | --convert CMD) [OPTIONS]",
        discussion: """
            Inputs are logs that grow, or with --report whole documents. The exit code is 1 if an input is left unconverted at the stop.

            coterie adapter --watch '/data/*.csv' --from csv --to prometheus --out /metrics
            coterie adapter --report --watch /new --out /old --from json --records rows --to csv --field id --field name=customer.name
            """)
    @Option(help: ArgumentHelp("The input files; may be repeated.", valueName: "glob"), completion: .file())
    var watch: [String]
    @Option(
        help: ArgumentHelp("Where the outputs go, which have the names of their inputs.", valueName: "directory"),
        completion: .directory)
    var out: String
    @Option(
        help: ArgumentHelp(
            "Another file name for each output, in which {name} is its input's, and {stem} that without the extension.",
            valueName: "name"),
        transform: { try OutputName(text: $0) })
    var outName: OutputName?
    @Option(
        help: ArgumentHelp(
            "The delimiter of CSV outputs, such as ';' or tab (default: comma).", valueName: "character"),
        transform: { try ReadingOptions.delimiter(text: $0) })
    var outDelimiter: UInt8?
    @Option(
        help: ArgumentHelp("The inputs' form: json, csv, logfmt, lines or multiline:REGEX.", valueName: "form"),
        transform: { try RecordSource(text: $0) })
    var from: RecordSource?
    @Option(
        help: ArgumentHelp(
            "The outputs' form: json, json-array, csv, logfmt, prometheus or template:TEXT.", valueName: "form"),
        transform: { try RecordForm(text: $0) })
    var to: RecordForm?
    @Flag(help: "Each input is a whole document, which replaces its output. Subdirectories are kept.")
    var report: Bool = false
    @Flag(help: "Convert a report without its bad records, instead of keeping its last output.")
    var skipBadRecords: Bool = false
    @Flag(help: "Keep a report's last output if none of its records has a field that the options name.")
    var requireFields: Bool = false
    @Option(
        help: ArgumentHelp("Where the records are in a JSON document, such as data.rows.", valueName: "path"))
    var records: String?
    @Option(
        help: ArgumentHelp(
            "An output field, as FIELD or NAME=FIELD, with :number to make text a number; may be repeated (default: all).",
            valueName: "field"),
        transform: { try RecordShape.Field(text: $0) })
    var field: [RecordShape.Field] = []
    @Option(
        parsing: .unconditional,
        help: ArgumentHelp(
            "A command that gets the lines of a log, and prints those of its output.", valueName: "command"))
    var filter: String?
    @Option(
        parsing: .unconditional, help: ArgumentHelp("A command that turns one whole file.", valueName: "command"))
    var convert: String?
    @Option(
        help: ArgumentHelp(
            "After so long without a change, a file counts as whole (default 1s).", valueName: "duration"),
        transform: parseDuration)
    var settle: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "How long a filter that has all its input, or --convert at the stop, may print nothing (default 30s).",
            valueName: "duration"),
        transform: parseDuration)
    var grace: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "The delimiter of CSV inputs, such as ';' or tab (default: detected in each file).", valueName: "character"),
        transform: { try ReadingOptions.delimiter(text: $0) })
    var delimiter: UInt8?
    @Option(
        help: ArgumentHelp("Lines before the header of CSV inputs, such as a title.", valueName: "number"),
        transform: parseNumber(in: 0...10_000))
    var skipLines: Int?
    @Option(
        help: ArgumentHelp("The inputs' encoding: utf-8 (default), windows-1252 or latin1.", valueName: "name"),
        transform: { try TextEncoding(text: $0) })
    var encoding: TextEncoding?
    @Option(
        help: ArgumentHelp(
            "A Prometheus label, as FIELD or NAME=FIELD; may be repeated (default: every text field).",
            valueName: "field"),
        transform: { try SeriesOptions.Label(text: $0) })
    var label: [SeriesOptions.Label] = []
    @Flag(help: "Read 12,5 as a number for Prometheus.") var decimalComma = false
    @OptionGroup var checks: StrictFlag
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> RecordAdapterOptions {
        guard !out.isEmpty else { throw CoterieError(.badInput, "--out is empty", hint: "name a directory") }
        guard [from != nil || to != nil, filter != nil, convert != nil].count(where: { $0 }) == 1 else {
            throw CoterieError(.badInput, "exactly one of --from with --to, --filter and --convert is needed")
        }
        let work: RecordAdapterOptions.Work
        if let filter {
            work = .filter(command: filter)
        } else if let convert {
            work = .convert(command: convert)
        } else if let from, let to {
            work = .records(from: from, to: to)
        } else {
            throw CoterieError(.badInput, "--from and --to belong together")
        }
        var options = RecordAdapterOptions(watch: watch, out: out, work: work)
        if let settle { options.settle = settle }
        guard from == .csv || (delimiter == nil && skipLines == nil) else {
            throw CoterieError(.badInput, "--delimiter and --skip-lines need --from csv")
        }
        guard to == .prometheus || (label.isEmpty && !decimalComma) else {
            throw CoterieError(.badInput, "--label and --decimal-comma need --to prometheus")
        }
        guard from != nil || encoding == nil else { throw CoterieError(.badInput, "--encoding needs --from") }
        guard to == .csv || outDelimiter == nil else { throw CoterieError(.badInput, "--out-delimiter needs --to csv") }
        options.outName = outName
        options.outDelimiter = outDelimiter
        options.requiresFields = requireFields
        options.reading.delimiter = delimiter
        options.reading.skipLines = skipLines ?? 0
        options.reading.encoding = encoding ?? .utf8
        options.series.labels = label
        options.series.hasDecimalComma = decimalComma
        options.isReport = report
        options.isStrict = checks.isStrict
        options.skipsBadRecords = skipBadRecords
        if let records { options.shape.path = try RecordShape.path(text: records) }
        options.shape.fields = field
        if let grace { options.grace = grace }
        try options.check()
        return options
    }

    package func run() throws {
        let options = try options()
        try SuppliedRun.run { _, loop in SuppliedRun(RecordAdapter(loop: loop, options: options)) }
    }
}

package struct ElectorCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "elector",
        abstract: "Take part in an election and answer the pod's application at localhost:4040.",
        discussion: """
            With --lease kubernetes it needs no Coterie cluster: the API server of Kubernetes keeps the election in a Lease. Electors that \
            client-go wrote can take part.

            coterie elector --election billing
            coterie elector --election billing --lease kubernetes --ttl 5s
            """)
    @Option(help: ArgumentHelp("The election.", valueName: "name")) var election: String
    @Option(help: ArgumentHelp("Where to answer (default 127.0.0.1:4040).", valueName: "address")) var listen: String?
    @Option(
        help: ArgumentHelp("How long the lease lasts without a renewal (default 10s).", valueName: "duration"),
        transform: parseDuration)
    var ttl: TimeSpan?
    @Option(help: "Who keeps the lease: coterie (default) or kubernetes.") var lease = Platform.coterie
    @Option(
        help: ArgumentHelp(
            "The token, ca.crt and namespace of the pod's account in Kubernetes (default: where Kubernetes puts them).",
            valueName: "directory"), completion: .directory)
    var account: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> ElectorOptions {
        var options = ElectorOptions()
        options.election = election
        if let ttl { options.ttl = ttl }
        try checkElection(election, ttl: options.ttl)
        if let listen { options.listen = try resolveAddress(listen, for: "--listen") }
        return options
    }

    package func run() throws {
        let options = try options()
        let access = try kubernetesAccess(ttl: options.ttl)
        try SuppliedRun.run { client, loop in
            let elector: Elector
            if let access {
                var system = SystemRandomNumberGenerator()
                let unique = environment("COTERIE_POD_UID") ?? hexadecimal(system.next())
                let campaign = KubernetesCampaign(
                    loop: loop, access: access, name: options.election, identity: .current, unique: unique,
                    ttl: options.ttl, seed: system.next())
                elector = Elector(loop: loop, options: options, candidate: campaign)
            } else {
                // The elector can query the state of its pod's containers only if a Coterie node runs the pod. Only
                // such a node gives the container a holder id (its identity for leases), so that id serves as the test.
                let ownPod: OwnPodQuery = { client.query(.ownPod, then: $0) }
                elector = Elector(
                    loop: loop, options: options, service: ClusterAccess(client),
                    ownPod: ProgramIdentity.current.holder == nil ? nil : ownPod)
            }
            return SuppliedRun(elector)
        }
    }

    /// Nil if the Coterie cluster keeps the lease.
    private func kubernetesAccess(ttl: TimeSpan) throws(CoterieError) -> KubernetesAccess? {
        guard lease == .kubernetes else {
            guard account == nil else { throw CoterieError(.badInput, "--account needs --lease kubernetes") }
            return nil
        }
        guard ttl >= .seconds(1) else {
            throw CoterieError(.badInput, "--ttl \(ttl): too short for a Lease of Kubernetes", hint: "at least 1s")
        }
        return try .inPod(directory: account ?? KubernetesAccess.usualDirectory)
    }
}
