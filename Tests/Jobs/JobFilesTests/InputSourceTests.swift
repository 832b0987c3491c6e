import Foundation
import JobFiles
import Model
import Testing

private func readAll(_ source: InputSource, limit: Int = 70_000) throws(CoterieError) -> [UInt8] {
    var bytes: [UInt8] = []
    while case let chunk = try source.read(limit: limit), !chunk.isEmpty {
        #expect(chunk.count <= limit)
        bytes += chunk
    }
    return bytes
}

@Suite struct InputSourceTests {
    @Test(arguments: [
        "cat a b", "cat a b | gzip", "gzip -c a /dev/null b", "gzip -c a b; head -c 300000 /dev/zero", "cat a b | zstd",
        "zstd -c a; zstd </dev/null; zstd -19 -c b", "printf 'P*M\\x18\\2\\0\\0\\0hi'; zstd -c a b",
        "cat a b | xz -1", "xz -1c a; head -c 8 /dev/zero; xz </dev/null; xz -9c b",
        "cat a b | xz -0 -T2 --block-size=200K",
        "cat a b | bzip2", "bzip2 </dev/null; bzip2 -1c a b",
    ])
    func inputArrivesAsTheToolsWroteIt(command: String) throws {
        let box = try Sandbox(
            "{ seq 50000; head -c 400000 /dev/urandom; } >a; head -c 900000 /dev/zero >b; (\(command)) >in")
        let source = try InputSource(path: box.path + "/in", decompress: true)
        let isPlain: Bool = try readAll(source) == box.bytes("a") + box.bytes("b")
        let isUntouched: Bool = try readAll(InputSource(path: box.path + "/in", decompress: false)) == box.bytes("in")
        #expect(isPlain && isUntouched)
        #expect(source.compression?.rawValue == ["gzip", "zstd", "xz", "bzip2"].first { command.contains($0) })
        #expect(try source.read().isEmpty)
    }

    @Test(arguments: [("gzip", 4), ("zstd", 4), ("xz", 6), ("bzip2", 15)])
    func everyTruncationAndDamageIsAnError(tool: String, signatureBytes: Int) throws {
        let box = try Sandbox("seq 100 >plain; \(tool) <plain >in")
        let whole: [UInt8] = try box.bytes("in")
        func read(_ bytes: [UInt8]) throws -> [UInt8] {
            try box.write("cut", bytes)
            return try readAll(InputSource(path: box.path + "/cut", decompress: true), limit: 7)
        }
        #expect(try read(whole) == box.bytes("plain"))
        for count in 1..<whole.count {
            for members in count < signatureBytes ? [whole] : [[], whole] {
                let error = #expect(throws: CoterieError.self) { try read(members + whole.prefix(count)) }
                #expect(error?.message.contains("/cut is truncated") == true)
            }
        }
        var damaged: [UInt8] = whole
        damaged[whole.count - 2] ^= 1
        for bytes in [damaged, whole + "trailing text".utf8] {
            let error = #expect(throws: CoterieError.self) { try read(bytes) }
            #expect(error?.message.hasPrefix("cannot decompress") == true)
        }
    }

    @Test func bgzfNeedsItsEndBlock() throws {
        func block(_ text: String) throws -> [UInt8] {
            let body: ArraySlice<UInt8> = try Sandbox("printf '\(text)' | gzip >in").bytes("in").dropFirst(10)
            return [0x1F, 0x8B, 8, 4, 0, 0, 0, 0, 0, 0xFF, 6, 0, 0x42, 0x43, 2, 0, UInt8(body.count + 17), 0] + body
        }
        let (a, b, end) = (try block("a\\n"), try block("b\\n"), try block(""))
        #expect(try readAll(InputSource(bytes: a + end + b + end, decompress: true), limit: 1) == Array("a\nb\n".utf8))
        for cut in [a + b, a + end + b] {
            let error = #expect(throws: CoterieError.self) { try readAll(InputSource(bytes: cut, decompress: true)) }
            #expect(error?.message.contains("BGZF") == true)
        }
    }

    @Test func anXZDictionaryBeyondTheLimitIsRefused() throws {
        let box = try Sandbox("echo a | xz -T1 --lzma2=dict=192MiB,mf=hc3 >in")
        let error = #expect(throws: CoterieError.self) {
            try InputSource(path: box.path + "/in", decompress: true).read()
        }
        #expect(error?.hint == "decompress it with: xz -dc")
    }

    @Test func aPipeIsNotWaitedForLongerThanNeeded() throws {
        let packed: [UInt8] = try Sandbox("echo hello | gzip >in").bytes("in")
        for (begun, rest, expected) in [([], [49, 10], "1\n"), ([packed[0]], Array(packed[1...]), "hello\n")] {
            let pipe = Pipe()
            pipe.fileHandleForWriting.write(Data(rest))
            let source = InputSource(
                descriptor: pipe.fileHandleForReading.fileDescriptor, name: "stdin", begun: begun, decompress: true)
            #expect(try source.read() == Array(expected.utf8))
            try pipe.fileHandleForWriting.close()
            #expect(try source.read().isEmpty)
            try pipe.fileHandleForReading.close()
        }
    }

    @Test func shortAndUnreadableInput() throws {
        let box = try Sandbox(": >empty; printf '(' >short")
        #expect(try readAll(InputSource(path: box.path + "/empty", decompress: true)) == [])
        #expect(try readAll(InputSource(path: box.path + "/short", decompress: true)) == [40])
        for (path, reason) in [(box.path, "Is a directory"), (box.path + "/no", "No such file or directory")] {
            let error = #expect(throws: CoterieError.self) { try InputSource(path: path, decompress: true).read() }
            #expect(error?.message == "cannot read \(path): \(reason)")
        }
    }
}
