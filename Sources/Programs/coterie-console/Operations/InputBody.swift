// The body of `PUT /v1/gathers/ID/input` as the job's input: without its Content-Encoding, and decompressed if the job wants that.
import Model
import ScatterClient
import ScatterCore
import Wire

struct InputBody {
    private let stream: DecodedStream
    private let ownWarnings: [String]

    /// - Parameter source: returns the next piece of the body as it was sent; empty at the end.
    init(
        _ call: Call, _ request: JobRequest, for handle: JobHandle,
        source: @escaping () async throws(CoterieError) -> [UInt8]
    ) throws(CoterieError) {
        let body: () async throws(CoterieError) -> [UInt8] = try call.upload(to: handle, source: source)
        let spec: ScatterGatherSpec = request.spec
        let decompresses: Bool = !spec.shardsAreFiles && spec.decompressesInput(isStrict: handle.job.rules == .checked)
        let isDecompressed: Bool = call.parameters.string("pieces") == "decompressed"
        guard decompresses || !isDecompressed else {
            throw CoterieError(.badInput, "pieces=decompressed, but this job takes its input as it is")
        }
        stream = DecodedStream(
            decompresses && !isDecompressed ? .ifCompressed : .never, name: "the input", loop: call.loop, source: body)
        ownWarnings = request.warnings
    }

    /// The next piece; empty at the end.
    func read() async throws(CoterieError) -> [UInt8] { try await stream.read() }

    /// The JSON response to the upload, with the number of shards and all warnings.
    func answer(shards: Int, warnings: [String]) -> JSONValue {
        let texts: [String] = ownWarnings + warnings
        var members: JSONMembers = .pairs(["shards": JSONValue(shards), "warnings": .strings(texts)])
        if let format = stream.remainingCompression { members.text("compression", format.rawValue) }
        return .object(members)
    }
}

extension Call {
    /// Nil if the body is not encoded. Throws for an encoding that cannot be decoded.
    func contentEncoding() throws(CoterieError) -> Compression? {
        let text: String = exchange.request.header("content-encoding") ?? ""
        // Ignore `utf-8`, because some clients wrongly name their character set in this header.
        let names: [Substring] = text.lowercased().split { $0 == "," || $0.isWhitespace }.filter {
            !["identity", "utf-8", "utf8"].contains($0)
        }
        guard let name = names.first else { return nil }
        guard names.count == 1, let format = Compression(rawValue: name == "x-gzip" ? "gzip" : String(name)) else {
            throw CoterieError(
                .badInput, "Content-Encoding \(String(text.prefix(80)).debugDescription) is not supported",
                hint: "send the body without one; the input of a job may also be gzip or zstd")
        }
        return format
    }
}
