// The command-line program that runs simulations: many seeds, or one seed again with its trace.
import Glibc
import Model
import Simulator

let usage = """
    usage: coterie-simulate [--seeds N] [--from S] [--seconds T] [--keep-going]
           coterie-simulate --replay SEED [--trace]
           coterie-simulate --replay SEED [--levels N,...] --journal FILE

    Whole nodes on virtual time, network and disks, with faults; rules are checked at every step. The first seed that breaks
    one is printed and ends the run with exit code 1; --replay runs it again, and --trace prints each step.

      --seeds N      how many seeds to run (default 100)
      --from S       the first seed (default 0)
      --seconds T    stop after so many seconds, even before N seeds
      --keep-going   do not stop at the first broken rule
      --verbose      name each seed before it runs
      --short        faults for 1.2 s only, as in the everyday tests; with --replay too
      --theme NAME   worlds about one kind of fault: \(WorldTheme.allCases.map(\.rawValue).joined(separator: ", "))
      --quiet        three nodes at rest for ten minutes each: no clients, no faults
      --replay SEED  run one seed and print its figures
      --trace        with --replay: print every step
      --levels N,... all nodes run the releases of these feature levels in turn, and this release after the faults
      --journal FILE with --replay: write the committed entries, with hashes of the states that they lead to
    """

struct Options {
    var seeds: UInt64 = 100
    var from: UInt64 = 0
    var seconds = UInt64.max
    var replay: UInt64?
    var verbose = false
    var quiet = false
    var short = false
    var theme: WorldTheme?
    var levels: [Int] = []

    func settings(_ seed: UInt64) -> WorldSettings {
        var settings: WorldSettings =
            theme.map { WorldSettings(seed: seed, theme: $0) }
            ?? (quiet ? .quiet(seed: seed) : short ? .short(seed: seed) : WorldSettings(seed: seed))
        guard !levels.isEmpty else { return settings }
        (settings.levels, settings.upgrade) = (levels, nil)
        // After each change of release, the nodes need time to elect a leader and do some work.
        settings.chaos = max(settings.chaos, .seconds(3) * levels.count)
        return settings
    }
    var trace = false
    var keepGoing = false
    var journal: String?

    init(_ arguments: [String]) {
        var rest = arguments[...]
        func fail(_ why: String) -> Never {
            write(2, "coterie-simulate: \(why) (see --help)\n")
            exit(2)
        }
        while let argument = rest.popFirst() {
            func number() -> UInt64 {
                guard let text = rest.popFirst(), let value = UInt64(text) else { fail("\(argument) needs a number") }
                return value
            }
            func text() -> String {
                guard let text = rest.popFirst() else { fail("\(argument) needs a value") }
                return text
            }
            switch argument {
            case "--seeds": seeds = number()
            case "--from": from = number()
            case "--seconds": seconds = number()
            case "--replay": replay = number()
            case "--trace": trace = true
            case "--levels":
                levels = text().split(separator: ",").map { Int($0) ?? -1 }
                guard levels == levels.sorted(),
                    levels.allSatisfy((FeatureLevel.oldest...FeatureLevel.highest).contains)
                else {
                    fail("--levels needs rising numbers from \(FeatureLevel.oldest) to \(FeatureLevel.highest)")
                }
            case "--journal": journal = text()
            case "--keep-going": keepGoing = true
            case "--verbose": verbose = true
            case "--quiet": quiet = true
            case "--short": short = true
            case "--theme":
                guard let named = WorldTheme(rawValue: text()) else { fail("there is no such theme") }
                theme = named
            case "-h", "--help":
                print(usage)
                exit(0)
            default: fail("unknown argument \(argument)")
            }
        }
    }
}

/// Writes the whole text, or ends the program.
func write(_ descriptor: Int32, _ text: String) {
    guard let file = fdopen(dup(descriptor), "w") else { exit(3) }
    let isWritten = fputs(text, file) >= 0
    guard fclose(file) == 0, isWritten else { exit(3) }
}

func monotonicNanoseconds() -> UInt64 {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
}

func monotonicSeconds() -> UInt64 { monotonicNanoseconds() / 1_000_000_000 }

func runOne(_ seed: UInt64, _ options: Options) -> Int32 {
    let world = World(seed: seed, settings: options.settings(seed))
    if options.journal != nil { world.recordedJournal = RecordedJournal() }
    var lines = ""
    if options.trace {
        world.onTrace = { line in
            lines += line + "\n"
            if lines.utf8.count > 1 << 16 {
                write(1, lines)
                lines = ""
            }
        }
    }
    write(1, "seed \(seed): \(world.settings)\n")
    do {
        try world.run()
        write(1, lines)
    } catch {
        write(1, lines + "\(error)\n")
        return 1
    }
    write(
        1,
        "trace \(String(world.traceDigest, radix: 16)) after \(world.steps) steps, \(world.now)\n\(world.statistics)\n")
    if let path = options.journal, let journal = world.recordedJournal, !writeFile(journal.encoded, to: path) {
        return 3
    }
    return 0
}

func runMany(_ options: Options) -> Int32 {
    let start = monotonicSeconds()
    let startNanoseconds = monotonicNanoseconds()
    var total = World.Statistics()
    var ran: UInt64 = 0
    var failures = 0
    while ran < options.seeds, monotonicSeconds() - start < options.seconds {
        let seed = options.from + ran
        if options.verbose { write(1, "seed \(seed)\n") }
        let world = World(seed: seed, settings: options.settings(seed))
        ran += 1
        do {
            try world.run()
        } catch {
            write(1, "\(error)\n")
            failures += 1
            if !options.keepGoing { break }
        }
        total += world.statistics
    }
    let took = Double(monotonicNanoseconds() - startNanoseconds) / 1e9
    let speed = Int(Double(total.simulated.nanoseconds) / 1e9 / max(took, 1e-9))
    write(1, "\(total.simulated.milliseconds / 1_000) s of simulated time, \(speed) times real time\n")
    write(1, "\(ran) seeds from \(options.from), \(failures) failed, \(monotonicSeconds() - start) s\n\(total)\n")
    return failures == 0 ? 0 : 1
}

let options = Options(Array(CommandLine.arguments.dropFirst()))
exit(options.replay.map { runOne($0, options) } ?? runMany(options))
