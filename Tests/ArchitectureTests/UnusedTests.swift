import Foundation
import Testing

/// The compiler says nothing about an unused function or property that is not private. This test does: a declaration
/// counts as unused if its name occurs nowhere else where the declaration can be seen. Tests do not count as use.
struct UnusedTests {
    /// Names that look unused, and why each stays.
    static let exceptions = [
        "hash": "Hashable calls it",
        "_rawHashValue": "Set and Dictionary call it",
        "callAsFunction": "Swift calls it for a call of the value",
        "validate": "ArgumentParser calls it",
        "configuration": "ArgumentParser reads it",
        "global": "ArgumentParser lists these options in the help; GlobalOptions parses them",
        "fields": "TaggedRecord calls it",
        "checkIsolated": "the Swift runtime calls it",
        "isIsolatingCurrentContext": "the Swift runtime calls it",
        "customMirror": "keeps the cluster key out of logs",
        "syncMilliseconds": "an option of beanstalkd that has no effect here",
        "neverSync": "an option of beanstalkd that has no effect here",
        "segmentBytes": "an option of beanstalkd that has no effect here",
        "compaction": "an option of beanstalkd that has no effect here",
        "noCompaction": "an option of beanstalkd that has no effect here",
        "fitReplicas": "tests wait until the ambassador has found the replicas",
        "knownCommands": "tests wait until the ambassador has learnt the commands",
        "initializeFuzzer": "libFuzzer calls it",
        "readInput": "libFuzzer calls it",
        "startIndex": "Collection needs it",
        "endIndex": "Collection needs it",
    ]

    /// What this target declares as public is for other programs.
    static let library = "Sources/Operations/CoterieClient/"

    struct Finding: Hashable {
        var place: String
        var name: String
    }

    /// The unused declarations of some files, given by their paths `Sources/FOLDER/TARGET/…`.
    static func unused(in files: [String: [UInt8]]) -> [Finding] {
        let scans = files.mapValues { SourceScan($0) }
        /// How often a name occurs other than as a declared name, by file, target and in all.
        var uses: [String: [UInt64: Int]] = [:]
        func regions(_ path: String) -> [String] {
            [path, path.split(separator: "/").prefix(3).joined(separator: "/"), "Sources"]
        }
        for (path, scan) in scans {
            var own = scan.names
            for declaration in scan.declarations { own[declaration.key, default: 0] -= 1 }
            for region in regions(path) { uses[region, default: [:]].merge(own, uniquingKeysWith: +) }
        }
        var findings: [Finding] = []
        for (path, scan) in scans.sorted(by: { $0.key < $1.key }) {
            let regions = regions(path)
            for declaration in scan.declarations {
                let region =
                    switch declaration.reach {
                    case .file: regions[0]
                    case .target: regions[1]
                    case .everywhere: regions[2]
                    }
                guard uses[region]?[declaration.key] == 0 else { continue }
                if declaration.reach == .everywhere, path.hasPrefix(library) { continue }
                findings.append(Finding(place: "\(path):\(declaration.line)", name: declaration.name))
            }
        }
        return findings
    }

    static func sources() throws -> [String: [UInt8]] {
        var files: [String: [UInt8]] = [:]
        let folder = LayerTests.root.appendingPathComponent("Sources").path
        for path in try FileManager.default.subpathsOfDirectory(atPath: folder) where path.hasSuffix(".swift") {
            files["Sources/" + path] = [UInt8](try Data(contentsOf: URL(fileURLWithPath: "\(folder)/\(path)")))
        }
        return files
    }

    @Test func everyDeclarationIsUsed() throws {
        let files = try UnusedTests.sources()
        #expect(files.count > 300)
        let findings = UnusedTests.unused(in: files)
        for finding in findings where UnusedTests.exceptions[finding.name] == nil {
            Issue.record("\(finding.place): nothing in Sources uses \(finding.name)")
        }
        let names = Set(findings.map(\.name))
        for name in UnusedTests.exceptions.keys {
            #expect(names.contains(name), "\(name) is used, so it is no exception any more")
        }
    }

    @Test func theScanFindsWhatIsUnusedAndNothingElse() {
        let first = ##"""
            // func inComment() calls usedByComment
            public struct Shown { private var hidden = 0; var told = "usedByText \(shared(1, "\(deep)")) "; }
            func shared(_ a: Int, _ b: String) {} /* shown */ let deep = 1
            private enum Colour: Int { case red = 1, green(Int, of: String), `blue`; static func < (a: Self, b: Self) {} }
            func paint(_ colour: Colour) { switch colour { case .red: break; case blue: break } }
            public private(set) var elsewhere = #"paint \(no) \#(paint(red))"#
            func usedByComment() {}
            func usedByText() {}
            """##
        let second = "private let hidden = Shown().told\npublic func other() { elsewhere }"
        let found = UnusedTests.unused(in: [
            "Sources/A/One/first.swift": Array(first.utf8), "Sources/A/Two/second.swift": Array(second.utf8),
        ])
        #expect(
            found.map { "\($0.place) \($0.name)" } == [
                "Sources/A/One/first.swift:2 hidden", "Sources/A/One/first.swift:2 told",
                "Sources/A/One/first.swift:4 green", "Sources/A/One/first.swift:7 usedByComment",
                "Sources/A/One/first.swift:8 usedByText",
                "Sources/A/Two/second.swift:1 hidden", "Sources/A/Two/second.swift:2 other",
            ])
    }
}
