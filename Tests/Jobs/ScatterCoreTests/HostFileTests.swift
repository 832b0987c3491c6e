import Model
import Testing
import Wire

@testable import ScatterCore

private func files(_ name: String, _ count: Int) -> [HostFile] {
    (0..<count).map { HostFile(Array("/usr/lib/\(name)/\($0)".utf8), use: .content, state: HostFile.State(.file)) }
}

private func newPacker() -> HostFilePacker {
    HostFilePacker { bytes in
        let hash = String(UInt(bitPattern: bytes.hashValue), radix: 16)
        return ContentDigest(digits: String(repeating: "0", count: 64 - hash.count) + hash) ?? .absent
    }
}

private func unpacked(_ packed: (record: HostFileRecord, lists: [HostFileList])) throws -> Set<HostFile> {
    #expect(HostFileRecord(text: packed.record.text) == packed.record)
    #expect(packed.record.text.utf8.count <= HostFileRecord.textBytes)
    return Set(try (packed.lists.map(\.bytes) + [packed.record.inline]).flatMap { try [HostFile](list: $0) })
}

@Suite struct HostFileTests {
    @Test func shardsWithCommonFilesShareLists() throws {
        var (packer, stored) = (newPacker(), Set<ContentDigest>())
        for shard in 0..<200 {
            let used = Set(files("all", 100) + files(shard % 2 == 0 ? "even" : "odd", 50) + files("own\(shard)", 2))
            let packed = packer.pack(used)
            #expect(try unpacked(packed) == used)
            stored.formUnion(packed.record.lists)
        }
        #expect(stored.count <= 8)
    }

    @Test func aGrowingListKeepsFewParts() throws {
        var packer = newPacker()
        let all = files("stream", 500)
        for (number, file) in all.enumerated() {
            packer.addLasting([file])
            let packed = packer.pack([])
            #expect(packed.lists.count <= 6)
            if number % 50 == 49 { #expect(try unpacked(packed) == Set(all[...number])) }
        }
    }

    @Test(arguments: [
        ("/usr/bin/awk", true), ("/data//./ref", true), ("/tmpfiles/x", true), ("/usr/lib/libcrypto.so.3", true),
        ("/", false), ("/tmp/x", false), ("/etc/ld.so.cache", false), ("/home/a/.cache/model", false),
        ("/lib/x86_64-linux-gnu/libc.so.6", false), ("/scratch/pod/tmp/f", false), ("/etc/tool/conf", true),
    ])
    func onlySomePathsCount(path: String, counts: Bool) {
        let paths = HostPaths(scratch: ["/scratch/pod/", "/"], sharesTemporary: true)
        #expect(paths.counts(HostPaths.tidied(Array(path.utf8))) == counts)
    }

    @Test(arguments: [("/tmp/x", true), ("/var/tmp/a/x", true), ("/tmp/pod/x", false), ("/tmp/.cache/x", false)])
    func filesInTheHostsTemporaryFoldersCount(path: String, counts: Bool) {
        for isShared in [true, false] {
            let paths = HostPaths(scratch: ["/tmp/pod", "/tmp"], sharesTemporary: isShared)
            #expect(paths.countsAsFile(Array(path.utf8)) == (counts && isShared))
        }
    }

    @Test func textsNameModulesAndPaths() {
        let source = "import a.b, c as d\nfrom e.f import g\nreimport h\npython3 -m i"
        #expect(HostPaths.importedModules(in: Array(source.utf8)) == ["a", "c", "e", "g", "i"])
        let names = ["a", "a-1.0.dist-info", "c.cpython-311.so", "other.py", "x.pth"]
        #expect(HostPaths.entries(names, providing: ["a", "c"]) == ["a", "c.cpython-311.so", "x.pth"])
        let words = HostPaths.words(in: #"bwa --ref="${R}/g.fa" ~/x a/b|sort"#, variables: ["R": "/r", "HOME": "/h"])
        #expect(words == ["bwa", "--ref", "/r/g.fa", "/h/x", "sort"])
    }

    @Test func aHeadKeepsItsRecord() throws {
        var facts = AttemptFacts()
        facts.hostFiles = String(repeating: "x", count: HostFileRecord.textBytes)
        let head = ShardResult(shard: 1, state: .done, node: "n", attempts: 1, label: "", facts: facts)
        var writer = ByteWriter()
        head.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect(try ShardResult(decoding: &reader) == head)
    }
}
