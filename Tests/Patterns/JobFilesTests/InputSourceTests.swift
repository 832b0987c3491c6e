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
    ])
    func inputArrivesAsTheToolsWroteIt(command: String) throws {
        let box = try Sandbox(
            "{ seq 50000; head -c 400000 /dev/urandom; } >a; head -c 900000 /dev/zero >b; (\(command)) >in")
        let source = try InputSource(path: box.path + "/in", decompress: true)
        let isPlain: Bool = try readAll(source) == box.bytes("a") + box.bytes("b")
        let isUntouched: Bool = try readAll(InputSource(path: box.path + "/in", decompress: false)) == box.bytes("in")
        #expect(isPlain && isUntouched)
        #expect(source.compression?.rawValue == ["gzip", "zstd"].first { command.contains($0) })
        #expect(try source.read().isEmpty)
    }

    @Test(arguments: ["gzip", "zstd"]) func everyTruncationAndDamageIsAnError(tool: String) throws {
        let box = try Sandbox("seq 100 >plain; \(tool) <plain >in")
        let whole: [UInt8] = try box.bytes("in")
        func read(_ bytes: [UInt8]) throws -> [UInt8] {
            try box.write("cut", bytes)
            return try readAll(InputSource(path: box.path + "/cut", decompress: true), limit: 7)
        }
        #expect(try read(whole) == box.bytes("plain"))
        for count in 4..<whole.count {
            for members in [[], whole] {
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
