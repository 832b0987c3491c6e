import Foundation
import Testing

/// SwiftPM lets a target import every module that was built. These tests compare three things: the imports in Sources,
/// the dependencies that Package.swift declares, and the table of docs/internals/architecture.md.
struct LayerTests {
    /// The package's own directory, also when it was built through a link to it.
    static let root = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath().deletingLastPathComponent()
        .deletingLastPathComponent().deletingLastPathComponent()

    /// One target in the table of docs/internals/architecture.md.
    struct Row: Hashable {
        var folder: String
        /// The position of the folder in the table. A folder builds on those with a smaller position.
        var position: Int
        var isPure: Bool
    }

    /// The rows `| **`FOLDER`** or empty | `TARGET`, `TARGET` | duty | yes or empty |`.
    static func table() throws -> [String: Row] {
        let text = try String(
            contentsOf: root.appendingPathComponent("docs/internals/architecture.md"), encoding: .utf8)
        var rows: [String: Row] = [:]
        var folder = ""
        var position = 0
        for line in text.split(separator: "\n") where line.hasPrefix("| ") {
            let cells = line.split(separator: "|", omittingEmptySubsequences: false).dropFirst().map {
                $0.trimmingCharacters(in: .whitespaces)
            }
            if let name = cells[0].wholeMatch(of: /\*\*`(\w+)`\*\*/) {
                folder = String(name.1)
                position += 1
            } else if !cells[0].isEmpty {
                continue
            }
            for name in cells[1].matches(of: /`([A-Za-z-]+)`/) {
                rows[String(name.1)] = Row(folder: folder, position: position, isPure: cells[3] == "yes")
            }
        }
        return rows
    }

    /// Target to its folder below Sources.
    static func targets() throws -> [String: String] {
        let sources = root.appendingPathComponent("Sources").path
        var targets: [String: String] = [:]
        for folder in try FileManager.default.contentsOfDirectory(atPath: sources) {
            for target in try FileManager.default.contentsOfDirectory(atPath: "\(sources)/\(folder)") {
                targets[target] = folder
            }
        }
        return targets
    }

    /// A regular expression takes a minute to search all sources, so it gets only the lines that can match.
    private static func lines(of file: URL, withOneOf words: [String]) throws -> String {
        let stream = try #require(fopen(file.path, "r"))
        var (line, capacity, found): (UnsafeMutablePointer<CChar>?, Int, String) = (nil, 0, "")
        defer {
            free(line)
            fclose(stream)
        }
        while getline(&line, &capacity, stream) > 0, let line {
            if words.contains(where: { strstr(line, $0) != nil }) { found += String(cString: line) }
        }
        return found
    }

    /// Modules that the Swift files of a target import, with one file as the witness of each.
    static func imports(of target: String) throws -> [String: String] {
        let folder = root.appendingPathComponent("Sources/\(try targets()[target] ?? "")/\(target)")
        var found: [String: String] = [:]
        let files = FileManager.default.enumerator(at: folder, includingPropertiesForKeys: nil)
        while let file = files?.nextObject() as? URL {
            guard ["swift", "c"].contains(file.pathExtension) else { continue }
            let text = try lines(of: file, withOneOf: ["import ", "#include "])
            // The header of a C target has the target's name.
            for match in text.matches(of: /(?m)^#include "(C\w+)\.h"/) where match.1 != target {
                found[String(match.1)] = file.lastPathComponent
            }
            for match in text.matches(
                of:
                    /(?m)^\s*(?:@\w+\s+)*(?:public |internal |package |private )?import (?:struct |class |enum |func )?(\w+)/
            ) {
                found[String(match.1)] = file.lastPathComponent
            }
        }
        return found
    }

    /// Target to declared dependencies, read out of Package.swift.
    static func declared() throws -> [String: Set<String>] {
        let text = try String(contentsOf: root.appendingPathComponent("Package.swift"), encoding: .utf8)
        var result: [String: Set<String>] = [:]
        for match in text.matches(
            of:
                /\.(?:target|executableTarget|systemLibrary)\(\s*name: "([\w-]+)"(?:,\s*dependencies: \[((?:[^\]]|\n)*)\])?/
        ) {
            var names: Set<String> = []
            if let list = match.2?.replacing(/, package: "[^"]*"/, with: "") {
                for name in list.matches(of: /(?:name: )?"([\w-]+)"/) { names.insert(String(name.1)) }
            }
            result[String(match.1)] = names
        }
        return result
    }

    @Test func theTableNamesEveryTargetInItsFolder() throws {
        let table = try LayerTests.table()
        let targets = try LayerTests.targets()
        try #require(!table.isEmpty && !targets.isEmpty)
        for (target, folder) in targets {
            #expect(table[target]?.folder == folder, "\(folder)/\(target) is missing in docs/internals/architecture.md")
        }
        for target in table.keys { #expect(targets[target] != nil, "\(target) is in the table but not in Sources") }
    }

    @Test func everyTargetIsDeclared() throws {
        let declared = try LayerTests.declared()
        for target in try LayerTests.targets().keys {
            #expect(declared[target] != nil, "\(target) is missing in Package.swift")
        }
    }

    /// The other tests see what they should: a scan that finds nothing would pass them all.
    @Test func theScanSeesImportsAndDependencies() throws {
        #expect(
            Set(try LayerTests.imports(of: "EventLoop").keys).isSuperset(of: ["CUV", "CPlatform", "Model", "Glibc"]))
        #expect(try LayerTests.declared()["EventLoop"] == ["Model", "CUV", "CPlatform"])
        #expect(try LayerTests.table()["Scheduling"] == Row(folder: "Services", position: 2, isPure: true))
    }

    @Test func foldersBuildOnlyOnThoseAboveThemInTheTable() throws {
        let table = try LayerTests.table()
        for target in try LayerTests.targets().keys {
            guard let own = table[target] else { continue }
            for (module, file) in try LayerTests.imports(of: target) {
                guard let other = table[module] else { continue }
                // Within a folder, Package.swift declares which target uses which, and SwiftPM refuses circles.
                #expect(
                    other.position <= own.position,
                    "\(own.folder)/\(target)/\(file) imports \(module) of \(other.folder)")
            }
        }
    }

    @Test func importsAreDeclared() throws {
        let ours = try LayerTests.targets().keys
        let declared = try LayerTests.declared()
        for target in ours {
            for (module, file) in try LayerTests.imports(of: target) where ours.contains(module) {
                #expect(
                    declared[target]?.contains(module) == true,
                    "\(target)/\(file) imports \(module) without declaring it")
            }
        }
    }

    @Test func declaredDependenciesAreUsed() throws {
        let ours = try LayerTests.targets().keys
        for (target, names) in try LayerTests.declared() where ours.contains(target) {
            let used = Set(try LayerTests.imports(of: target).keys)
            for name in names {
                #expect(used.contains(name), "\(target) declares \(name) and never imports it")
            }
        }
    }

    @Test func declaredPackagesAreUsed() throws {
        let text = try String(contentsOf: LayerTests.root.appendingPathComponent("Package.swift"), encoding: .utf8)
        let packages = text.matches(of: /\.package\(url: "[^"]*\/([\w-]+)\.git"/).map { String($0.1) }
        #expect(!packages.isEmpty)
        for package in packages {
            #expect(text.contains("package: \"\(package)\""), "no target uses the package \(package)")
        }
    }

    @Test func pureTargetsTouchNoWorld() throws {
        // Whole libraries bring clocks and files along. CPure has the C library's pure functions.
        let forbidden: Set = [
            "Foundation", "FoundationEssentials", "Glibc", "Dispatch", "CUV", "Darwin", "Musl", "EventLoop",
        ]
        let pure = try LayerTests.table().filter { $0.value.isPure }.keys
        #expect(pure.count >= 12)
        for target in pure {
            for (module, file) in try LayerTests.imports(of: target) {
                #expect(
                    !forbidden.contains(module),
                    "\(target)/\(file) imports \(module): pure targets have no input, output, clock or threads")
            }
        }
    }

    @Test func thePureHeaderShowsNothingElseOfTheCLibrary() throws {
        let header = LayerTests.root.appendingPathComponent("Sources/Ground/CPure/include/CPure.h")
        let includes = try LayerTests.lines(of: header, withOneOf: ["#include"])
        #expect(includes == "#include <stdbool.h>\n#include <stddef.h>\n#include <stdint.h>\n")
    }

    @Test func theSimulatorLinksNoLoop() throws {
        #expect(try LayerTests.imports(of: "Simulator")["EventLoop"] == nil)
        #expect(try LayerTests.imports(of: "Simulator")["CUV"] == nil)
    }

    /// Programs that only speak to a cluster contain neither Raft nor gossip.
    @Test func theClientLibraryLinksNoConsensus() throws {
        let declared = try LayerTests.declared()
        var linked: Set = ["Client", "CoterieClient", "coterie-console"]
        var open = linked
        while let target = open.popFirst() {
            open.formUnion((declared[target] ?? []).subtracting(linked))
            linked.formUnion(declared[target] ?? [])
        }
        #expect(linked.contains("Protocol"))
        #expect(linked.isDisjoint(with: ["Consensus", "Membership", "NodeCore"]))
    }
}
