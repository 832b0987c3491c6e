// The options of a scatter job and of its input, as requests have them. The fields of the body are generated.
import API
import Model
import Wire

/// The body of `POST /v1/gathers`, or the parameters of `PUT /v1/gathers/ID/input`.
struct JobRequest {
    private static let recordFields: [APIField] = [
        APIField(
            name: "records", schema: .string, isRequired: false, text: "lines, nul, csv, lines:N or start:PREFIX."),
        APIField(
            name: "header", schema: .integer(JobOptions.headerRange), isRequired: false,
            text: "Number of lines that every shard gets as its header."),
    ]
    private static let identityField: APIField = APIField(
        name: "hereIdentity", schema: .string, isRequired: false,
        text: "INODE:CTIME of the directory here, in nanoseconds. Only nodes that see this directory run the job.")
    private static let umaskField: APIField = APIField(
        name: "hereUmask", schema: .integer(0...0o777), isRequired: false,
        text: "With here or inPlace: the umask of the job's commands, as a number. Default 18, which is 022.")
    private static let decompressField: APIField = APIField(
        name: "decompress", schema: .boolean, isRequired: false,
        text: "With fromJob: whether its output is decompressed.")
    static let schema = APISchema.object(
        JobOptions.fields + recordFields + [identityField, umaskField, decompressField])
    static let inputParameters: [APIField] =
        recordFields + [.optional("decompress", .flag), .optional("folders", .flag)]

    /// Identifies the jobs of pools and maps of 0.7.0's Python client, which does not say that they must be lenient.
    private static let pythonWorkerSetup: String = #"cd "${COTERIE_FILES:-.}" && sh .coterie/setup"#

    private(set) var spec: ScatterGatherSpec
    private(set) var template: ManifestFile?
    private(set) var directoryIdentity: DirectoryIdentity?
    private(set) var umask: UInt16?
    let warnings: [String]

    /// - Parameters:
    ///   - body: checked by ``schema``.
    ///   - id: used if the body has no name.
    init(body: JSONValue, id: String, in support: ScatterSupport) throws(CoterieError) {
        var options = JobOptions(body: body)
        if options.strict == nil, options.setup == JobRequest.pythonWorkerSetup { options.strict = false }
        let aboutRules: [String] = support.chooseRules(for: &options)
        try JobRequest.addRecords(of: body, to: &options)
        options.decompress = body["decompress"].map { $0 == true }
        guard options.decompress == nil || options.fromJob != nil else {
            throw CoterieError(.badInput, "decompress needs fromJob")
        }
        if options.open, options.fromJob == nil,
            let field = JobRequest.recordFields.first(where: { body[$0.name] != nil })
        {
            throw CoterieError(.badInput, "\(field.name) does not go with open", hint: "give it with the input")
        }
        let aboutOptions: [String] = try options.check()
        spec = try options.spec(id: id)
        spec.files = (body["files"]?.stringMap ?? [:]).mapValues { Array($0.utf8) }
        spec.input = body.string("input").map { Array($0.utf8) }
        if let path = spec.files.keys.first(where: { !$0.isPlainRelativePath }) {
            throw CoterieError(.badInput, "files: \(path.debugDescription) is not a plain relative path")
        }
        if let text = body.string("hereIdentity") {
            directoryIdentity = DirectoryIdentity(text: text)
            guard directoryIdentity != nil, spec.here != nil else {
                throw CoterieError(.badInput, "hereIdentity needs here, and two numbers as INODE:CTIME")
            }
        }
        umask = body["hereUmask"]?.intValue.map { UInt16(clamping: $0) }
        guard umask == nil || spec.here != nil || spec.inPlace else {
            throw CoterieError(.badInput, "hereUmask needs here or inPlace")
        }
        template = body["template"].map {
            ManifestFile(name: "template", text: $0.stringValue.map { Array($0.utf8) } ?? $0.utf8)
        }
        warnings = JobRequest.repeated(in: body) + aboutRules + spec.commandWarnings + aboutOptions
    }

    /// Reads the parameters of an input upload. In the resulting `spec`, only the sharder and the options for records
    /// are meaningful.
    init(inputParameters parameters: JSONValue, for job: ScatterGatherSpec) throws(CoterieError) {
        if job.takesInputFromJob, let field = JobRequest.inputParameters.first(where: { parameters[$0.name] != nil }) {
            guard job.eachJobs.isEmpty else { throw CoterieError(.badInput, "\(field.name) does not go with each") }
            throw CoterieError(.badInput, "\(field.name) does not go with fromJob here", hint: "give it with the job")
        }
        var options = JobOptions(of: .http)
        options.open = true
        options.strict = job.strict
        options.streamLeaf = job.streamLeaf
        options.frames = job.streamFrames
        options.hasShardFiles = job.shardsAreFiles
        options.grid = job.grid
        options.args = job.sharder == .arguments && !job.shardsAreFiles
        if case .index(let count) = job.sharder, job.grid.isEmpty { options.index = count }
        options.decompress = parameters["decompress"] == nil ? nil : parameters.isSet("decompress")
        try JobRequest.addRecords(of: parameters, to: &options)
        if parameters.isSet("folders"), !job.shardsAreFiles || job.shardsAreRows {
            throw CoterieError(.badInput, "folders needs a job with shardFiles")
        }
        warnings = JobRequest.repeated(in: parameters) + (try options.check())
        spec = try options.spec(id: job.name)
        spec.sharder = job.sharder
    }

    private static func addRecords(of values: JSONValue, to options: inout JobOptions) throws(CoterieError) {
        options.header = values.count("header")
        let text: String = values.string("records") ?? "lines"
        let argument = String(decoding: text.utf8.drop { $0 != UInt8(ascii: ":") }.dropFirst(), as: UTF8.self)
        if text == "nul" {
            options.nulTerminated = true
        } else if text == "csv" {
            options.csv = true
        } else if text.hasPrefix("lines:"), let count = Int(argument), JobOptions.recordLinesRange.contains(count) {
            options.recordLines = count
        } else if text.hasPrefix("start:"), !argument.isEmpty {
            options.recordStart = argument
        } else if text != "lines" {
            throw CoterieError(.badInput, "records must be lines, nul, csv, lines:N or start:PREFIX")
        }
    }

    /// A warning for each option that is given with several values.
    private static func repeated(in options: JSONValue) -> [String] {
        var (first, names): ([String: JSONValue], Set<String>) = ([:], [])
        for member in options.objectValue ?? [] {
            if let value = first[member.key] {
                if value != member.value { names.insert(member.key) }
            } else {
                first[member.key] = member.value
            }
        }
        return names.sorted().map { "\($0) is given more than once, and only its first value counts" }
    }
}
