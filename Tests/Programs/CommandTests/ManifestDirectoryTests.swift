import Foundation
import Model
import Testing

@testable import PodCommands

struct ManifestDirectoryTests {
    @Test func aDirectoryStandsForItsManifests() throws {
        let directory = NSTemporaryDirectory() + "coterie-test-" + UUID().uuidString
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        func write(_ name: String) throws { try Data().write(to: URL(fileURLWithPath: "\(directory)/\(name)")) }
        try write("README.md")
        #expect(throws: CoterieError.self) { try ManifestFiles.read([directory]) }
        for name in ["b.yml", "a.yaml", "c.json", ".hidden.yaml"] { try write(name) }
        let names = try ManifestFiles.read([directory]).map(\.name)
        #expect(names == ["a.yaml", "b.yml", "c.json"].map { "\(directory)/\($0)" })
        try write("kustomization.yaml")
        #expect(throws: CoterieError.self) { try ManifestFiles.read([directory]) }
    }
}
