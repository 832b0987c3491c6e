// Feeds arbitrary bytes to the parts of Coterie that parse input from other programs.
//
// Built by scripts/fuzz, this is a libFuzzer program: libFuzzer sees which code an input reaches, and keeps the inputs
// that reach new code. Built like the rest of the package, it reads given files once, which reproduces the fuzzer's
// findings.
import Glibc

#if !FUZZER
    @main
#endif
enum CoterieFuzz {
    private static let usage = """
        usage: coterie-fuzz list
               coterie-fuzz examples NAME DIR     writes valid inputs
               coterie-fuzz NAME FILE...          reads the files; scripts/fuzz finds new ones
               coterie-fuzz mutate NAME SEED COUNT FILE
                                                  reads seeded mutations of the examples; FILE keeps the last one

        """

    private static func fail(_ text: String) -> Never {
        write(2, text, text.utf8.count)
        exit(2)
    }

    static func main() {
        let words = Array(CommandLine.arguments.dropFirst())
        if words == ["list"] {
            for entrance in Entrance.all { print("\(entrance.name)\t\(entrance.longest)\t\(entrance.sender)") }
        } else if words.count == 3, words[0] == "examples" {
            writeExamples(of: entrance(words[1]), to: words[2])
        } else if words.count == 5, words[0] == "mutate", let seed = UInt64(words[2]), let count = UInt(words[3]) {
            mutate(entrance(words[1]), seed: seed, count: count, keepingIn: words[4])
        } else {
            read(entrance(words.first ?? ""), Array(words.dropFirst()))
        }
    }

    private static func entrance(_ name: String) -> Entrance {
        guard let found = Entrance.all.first(where: { $0.name == name }) else { fail(usage) }
        return found
    }

    private static func writeExamples(of entrance: Entrance, to directory: String) {
        for (number, example) in entrance.examples.enumerated() {
            guard let file = fopen("\(directory)/example-\(number)", "wb") else {
                fail("coterie-fuzz: cannot write to \(directory)\n")
            }
            fwrite(example, 1, example.count, file)
            fclose(file)
        }
    }

    /// Runs seeded mutations of the examples. Each input is written to the file before it is parsed, so that an input
    /// that crashes the process is preserved.
    private static func mutate(_ entrance: Entrance, seed: UInt64, count: UInt, keepingIn path: String) {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o644)
        defer { close(file) }
        var mutator = Mutator(examples: entrance.examples, longest: entrance.longest, seed: seed)
        for _ in 0..<count {
            let input: [UInt8] = mutator.next()
            guard pwrite(file, input, input.count, 0) == input.count, ftruncate(file, input.count) == 0 else {
                fail("coterie-fuzz: cannot write \(path): \(String(cString: strerror(errno)))\n")
            }
            entrance.read(input)
        }
    }

    private static func read(_ entrance: Entrance, _ files: [String]) {
        for path in files { entrance.read(contents(of: path)) }
    }

    private static func contents(of path: String) -> [UInt8] {
        guard let file = fopen(path, "rb") else {
            fail("coterie-fuzz: cannot read \(path): \(String(cString: strerror(errno)))\n")
        }
        defer { fclose(file) }
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 65_536)
        while true {
            let count = fread(&buffer, 1, buffer.count, file)
            if count == 0 { return bytes }
            bytes += buffer[..<count]
        }
    }
}

#if FUZZER
    /// The fuzz target. An environment variable names it, because libFuzzer consumes all command-line arguments.
    private let fuzzed = Entrance.all.first { $0.name == getenv("COTERIE_FUZZ").map { String(cString: $0) } }

    /// libFuzzer has the `main` of this program, and calls this function first.
    @_cdecl("LLVMFuzzerInitialize")
    public func initializeFuzzer(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> Int32 {
        if fuzzed == nil {
            CoterieFuzz.main()
            exit(0)
        }
        return 0
    }

    @_cdecl("LLVMFuzzerTestOneInput")
    public func readInput(_ bytes: UnsafePointer<UInt8>?, _ length: Int) -> Int32 {
        fuzzed?.read(Array(UnsafeBufferPointer(start: bytes, count: length)))
        return 0
    }
#endif
