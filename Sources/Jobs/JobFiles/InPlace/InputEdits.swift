// Finds out which results of an interrupted in-place job are outdated, because somebody has changed its files since their
// upload. People often interrupt a job in order to do that.
import Model

/// Inputs are named by their paths relative to the root, and files by absolute ones. The initializer blocks.
package struct InputEdits: Sendable {
    /// An edited file; nil if there is none.
    package private(set) var first: String?

    private let inputs: [[UInt8]]
    private let outdatesAll: Bool
    /// An edited file that belongs to no input, and so counts for all of them.
    private var shipped: String?
    private var edited: [[UInt8]: String] = [:]
    private var files: [[UInt8]: [String]] = [:]

    /// - Parameter isCached: whether the next job finds this one's results in the cache. The cache then decides about all of
    ///   them, because it also knows the hosts' files.
    package init(of command: CommandRecord, _ record: PlaceRecord, isCached: Bool, in folder: String)
        throws(CoterieError)
    {
        let uploads: UploadedFiles? = UploadedFiles(readingFrom: folder + "/" + command.id, submitted: nil)
        (inputs, outdatesAll) = (command.inputs, isCached || uploads == nil)
        guard var uploads else { return }
        let written: [[UInt8]] = try DeliveredFiles(below: record.root, in: folder).files
            .filter { $0.value.job == record.tag }.map(\.key)
        let own: Set<[UInt8]> = Set(written.flatMap { UploadedFiles.places(of: $0, below: record.root) })
        var owners: [[UInt8]: [[UInt8]]] = [:]
        for input in command.inputs + command.earlier.repeatable {
            for place in UploadedFiles.places(of: input, below: record.root) {
                owners[place, default: []].append(input)
            }
        }
        for place in uploads.places.sorted(by: { $0.lexicographicallyPrecedes($1) }) where !own.contains(place) {
            let path: String = String(decoding: place, as: UTF8.self)
            let ends: [Int] = place.indices.filter { place[$0] == 47 } + [place.count]
            let users: [[UInt8]] = ends.flatMap { owners[Array(place[..<$0])] ?? [] }
            for input in users { files[input, default: []].append(path) }
            guard uploads.change(of: path) != nil else { continue }
            first = first ?? path
            if users.isEmpty { shipped = shipped ?? path }
            for input in users { edited[input] = edited[input] ?? path }
        }
    }

    package func outdates(shard: Int) -> Bool { inputs.indices.contains(shard) && outdates(inputs[shard]) }

    func outdates(_ input: [UInt8]) -> Bool { outdatesAll || edit(of: input) != nil }

    func edit(of input: [UInt8]) -> String? { edited[input] ?? shipped }

    func files(of inputs: Set<[UInt8]>) -> [String] { inputs.flatMap { files[$0] ?? [] } }
}
