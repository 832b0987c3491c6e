// The Swift client of the differential test: differential-driver submit|output|results|files|retry|wait|spec ID [NAME=VALUE…]
// Exits with 1 if the job has failed, and with 2 after any other error. Warnings go to standard error.
import CoterieClient
import Glibc

extension Arguments {
    func input() throws -> ScatterInput {
        let count: Int = self["count"].flatMap { Int($0) } ?? 0
        let split: ScatterInput.Split
        switch self["sharder"] {
        case "args": return .arguments(all("item"))
        case "files": return .files(all("item"))
        case "index": return .count(count)
        case "lines": split = .lines(count)
        case "shards": split = .shards(count)
        default: split = .bytes(count)
        }
        let format: ScatterInput.Format = self["format"] == "csv" ? .csv : .lines
        if let path = self["path"] { return .file(path, split, format: format) }
        return .data(try contents(of: self["data"] ?? ""), split, format: format)
    }
}

struct UnreadableFile: Error { let path: String }

func contents(of path: String) throws -> [UInt8] {
    var info = stat()
    guard stat(path, &info) == 0, let file = fopen(path, "r") else { throw UnreadableFile(path: path) }
    defer { fclose(file) }
    var bytes = [UInt8](repeating: 0, count: Int(info.st_size))
    guard fread(&bytes, 1, bytes.count, file) == bytes.count else { throw UnreadableFile(path: path) }
    return bytes
}

func send(_ bytes: [UInt8], to descriptor: Int32) {
    var rest: ArraySlice<UInt8> = bytes[...]
    while !rest.isEmpty {
        let count: Int = rest.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        guard count > 0 else { exit(2) }
        rest = rest.dropFirst(count)
    }
}

func say(_ text: String) { send(Array((text + "\n").utf8), to: 2) }

func run(_ verb: String, id: String, _ arguments: Arguments) async throws {
    let cluster = try await Cluster.connect()
    switch verb {
    case "submit" where arguments["from"] != nil:
        let (leaf, source): (String, String) = (arguments["leaf"] ?? "", arguments["from"] ?? "")
        let (patterns, options): ([String], ScatterOptions) = (arguments.all("item"), try ScatterOptions(arguments))
        let job: Gather =
            if patterns.isEmpty {
                try await cluster.scatter(
                    leaf, from: source, .lines(arguments["count"].flatMap { Int($0) } ?? 0),
                    format: arguments["format"] == "csv" ? .csv : .lines, options: options)
            } else {
                try await cluster.scatter(leaf, from: source, files: patterns, options: options)
            }
        job.warnings.forEach(say)
    case "submit" where arguments["each"] != nil:
        let job = try await cluster.scatter(
            arguments["leaf"] ?? "", each: arguments.all("each"), options: ScatterOptions(arguments))
        job.warnings.forEach(say)
    case "submit" where arguments["sharder"] == "grid":
        let job = try await cluster.scatter(
            arguments["leaf"] ?? "", grid: arguments.all("item"), options: ScatterOptions(arguments))
        job.warnings.forEach(say)
    case "submit" where arguments["sharder"] == "rows":
        let job = try await cluster.scatter(
            arguments["leaf"] ?? "", rows: arguments["path"] ?? "", grid: arguments.all("axis"),
            options: ScatterOptions(arguments))
        job.warnings.forEach(say)
    case "submit" where arguments["axis"] != nil:
        let job = try await cluster.scatter(
            arguments["leaf"] ?? "", files: arguments.all("item"), grid: arguments.all("axis"),
            options: ScatterOptions(arguments))
        job.warnings.forEach(say)
    case "submit":
        let job = try await cluster.scatter(
            arguments["leaf"] ?? "", over: try arguments.input(), options: ScatterOptions(arguments))
        job.warnings.forEach(say)
    case "retry": try await cluster.gather(id).retry(leaf: arguments["leaf"])
    case "files": try await cluster.gather(id).saveFiles(to: arguments["out"] ?? "")
    case "output": send(try await cluster.gather(id).output(), to: 1)
    case "wait":
        let status: GatherStatus = try await cluster.gather(id).wait()
        send(Array("\(status.state.rawValue) \(status.total) \(status.reused)".utf8), to: 1)
    case "spec":
        for (name, value) in Mirror(reflecting: try await cluster.gather(id).specification()).children {
            let sorted: Any = (value as? [String: String]).map { $0.sorted { $0.key < $1.key } } ?? value
            send(Array("\(name ?? "")=\(String(reflecting: sorted))\n".utf8), to: 1)
        }
    default: for try await result in try await cluster.gather(id).results { send(result.output, to: 1) }
    }
    await cluster.close()
}

let words: [String] = CommandLine.arguments
guard words.count >= 3 else {
    say("usage: differential-driver submit|output|results|files|retry|wait|spec ID [NAME=VALUE…]")
    exit(2)
}
do { try await run(words[1], id: words[2], Arguments(pairs: Array(words.dropFirst(3)))) } catch {
    say("\(error)")
    let code = (error as? CoterieError)?.code
    exit(code == .failed || code == .partial ? 1 : 2)
}
