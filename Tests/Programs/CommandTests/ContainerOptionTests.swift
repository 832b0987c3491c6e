// The options of containers and similar commands, from the words of a command line to the options of the container.
import ArgumentParser
import Model
import Testing

@testable import ContainerCommands
@testable import JobCommands
@testable import CommandTree

struct ContainerOptionTests {
    private func parse<Command: ParsableCommand>(_ words: String..., as type: Command.Type) throws -> Command {
        try #require(try Coterie.command(words) as? Command)
    }

    /// The error for a command line with bad usage.
    private func refusal(_ words: String...) -> String {
        do {
            switch try Coterie.command(words) {
            case let command as AmbassadorRedis: _ = try command.options()
            case let command as AmbassadorTCP: _ = try command.options()
            case let command as SidecarLogs: _ = try command.options()
            case let command as AdapterCommand: _ = try command.options()
            case let command as ElectorCommand: _ = try command.options()
            case let command as ElectCommand: _ = try command.options()
            case let command as WorkCommand: _ = try command.flags.options(tube: command.tube, command: command.command)
            case let command as WorkerCommand:
                _ = try command.flags.options(tube: command.tube, command: command.command)
            case let command as RootCommand: _ = try command.options()
            case let command as LeafCommand: _ = try command.options()
            default: break
            }
        } catch let error as CoterieError {
            return error.code == .badInput ? error.description : "not bad input: \(error)"
        } catch { return "\(error)" }
        return "accepted"
    }

    @Test func redisTakesFlagsInBothForms() throws {
        let options = try parse(
            "ambassador", "redis", "--listen=127.0.0.1:7000", "--master", "db:6379", "--replica", "10.0.0.2:6379",
            "--replica=10.0.0.3:6379", "--read-your-writes", "--reads=master", as: AmbassadorRedis.self
        ).options()
        #expect(options.listen.port == 7_000 && options.readYourWrites && options.policy.reads == .master)
        guard case .fixed(let master, let replicas) = options.servers else {
            Issue.record("\(options.servers)")
            return
        }
        #expect(master.host == "db" && replicas.count == 2)
        #expect(refusal("ambassador", "redis").contains("--master"))
        #expect(refusal("ambassador", "redis", "--master", "x").contains("not an address"))
        #expect(refusal("ambassador", "redis", "--master", "a:1", "--discover", "a:1").contains("exclude each other"))
        #expect(refusal("ambassador", "redis", "--discover", "a:1", "--replica", "a:1").contains("--master"))
        #expect(refusal("ambassador", "redis", "--sentinel", "a:1").contains("--master-name"))
        #expect(refusal("ambassador", "redis", "--master", "a:1", "--deny", "@admin").contains("ACLs"))
        #expect(refusal("ambassador", "redis", "--master", "a:1", "--tls-key", "k").contains("--tls-cert"))
    }

    @Test func redisReadsItsOwnWritesUnlessToldOtherwise() throws {
        let usual = try parse("ambassador", "redis", "--master", "a:1", as: AmbassadorRedis.self).options()
        #expect(usual.readYourWrites && usual.maxLag == .seconds(10))
        let stale = try parse(
            "ambassador", "redis", "--master", "a:1", "--no-read-your-writes", "--max-lag", "1m",
            as: AmbassadorRedis.self
        ).options()
        #expect(!stale.readYourWrites && stale.maxLag == .seconds(60))
        #expect(refusal("ambassador", "redis", "--master", "a:1", "--max-lag", "10ms").contains("at least 1s"))
        #expect(
            refusal("ambassador", "redis", "--master", "a:1", "--read-your-writes", "--no-read-your-writes").contains(
                "exclude"))
    }

    @Test func theRedisConfigurationAddsToTheFlags() throws {
        let flags = try parse(
            "ambassador", "redis", "--master", "a:1", "--deny", "KEYS,debug", as: AmbassadorRedis.self
        )
        .options().policy
        let text = "deny: [FLUSHALL, CONFIG SET]\nallow-scripts: true\nreads: master\n"
        let policy = try AmbassadorRedis.policy(flags, file: "f", text: Array(text.utf8))
        #expect(
            policy.denied == ["keys", "debug", "flushall", "config|set"] && policy.allowsScripts
                && policy.reads == .master)
        for bad in ["", "denny: KEYS", "deny: [KEYS", "deny:", "deny: a b c", "reads: all"] {
            #expect(throws: CoterieError.self) { try AmbassadorRedis.policy(flags, file: "f", text: Array(bad.utf8)) }
        }
    }

    @Test func optionsWithoutEffectAreRefused() {
        #expect(refusal("sidecar", "logs", "--to", "otlp+https://a", "--header", "A: b", "--tls-ca", "c") == "accepted")
        #expect(
            refusal("sidecar", "logs", "--to", "http://a", "--to", "http://b", "--header", "A: b").contains(
                "exactly one"))
        #expect(refusal("sidecar", "logs", "--to", "http://a", "--header", "A: b\r\nC: d").contains("not a header"))
        #expect(refusal("sidecar", "logs", "--to", "http://a", "--tls-ca", "c").contains("https://"))
        #expect(
            refusal("adapter", "--watch", "a", "--out", "b", "--from", "csv", "--to", "json", "--label", "x")
                .contains("--to prometheus"))
    }

    @Test func tcpNeedsOneWayToItsService() throws {
        let command = try parse(
            "ambassador", "tcp", "--listen", "127.0.0.1:0", "--to", "a:1", "--to", "b:2", "--connect-timeout", "250ms",
            "--retries", "5", as: AmbassadorTCP.self)
        let options = try command.options()
        #expect(command.to.count == 2 && options.retries == 5 && options.connectTimeout == .milliseconds(250))
        #expect(refusal("ambassador", "tcp", "--listen", "127.0.0.1:0").contains("--service"))
        #expect(refusal("ambassador", "tcp", "--to", "a:1").contains("--listen"))
    }

    @Test func theAdapterNeedsExactlyOneKindOfWork() throws {
        let options = try parse(
            "adapter", "--watch", "/a/*.log", "--out", "/b", "--from", "csv", "--to", "template:{x}",
            as: AdapterCommand.self
        ).options()
        #expect(options.watch == ["/a/*.log"] && options.out == "/b")
        #expect(refusal("adapter", "--watch", "a", "--out", "b").contains("exactly one"))
        #expect(refusal("adapter", "--watch", "a", "--out", "b", "--from", "json").contains("--to"))
        #expect(refusal("adapter", "--watch", "a", "--out", "b", "--from", "xml", "--to", "json").contains("xml"))
        #expect(
            refusal("adapter", "--watch", "a", "--out", "b", "--filter", "cat", "--convert", "cat")
                .contains("exactly one"))
        #expect(refusal("adapter", "--watch", "a", "--out", "b", "--filter", "cat", "--report").contains("--convert"))
        #expect(refusal("adapter", "--watch", "a", "--out", "b", "--convert", "cat", "--field", "x").contains("--from"))
        #expect(
            refusal("adapter", "--watch", "a", "--out", "b", "--from", "csv", "--to", "json-array").contains("--report")
        )
    }

    @Test func theWorkerNeedsTubeAndCommand() throws {
        let worker = try parse(
            "worker", "--tube", "mail", "--concurrency", "4", "--", "sh", "-c", "true", "--help", as: WorkerCommand.self
        )
        let options = try worker.flags.options(tube: worker.tube, command: worker.command)
        #expect(options.concurrency == 4 && options.command == ["sh", "-c", "true", "--help"])
        #expect(try parse("work", "mail", "--", "true", as: WorkCommand.self).tube == "mail")
        #expect(refusal("worker", "--tube", "mail").contains("after --"))
        #expect(refusal("worker", "--tube", "a b", "--", "x").contains("tube"))
        #expect(refusal("worker", "--tube", "a", "--concurrency", "0", "--", "x").contains("at most 1024"))
    }

    @Test func unknownAndRepeatedOptionsAreNamed() throws {
        #expect(refusal("elector", "--election", "a", "--nme", "b").contains("--nme"))
        #expect(refusal("elector", "--electon", "a").contains("did you mean --election?"))
        #expect(refusal("elector", "--election", "a", "--election", "b").contains("--election is given twice"))
        #expect(
            refusal("worker", "--tube", "a", "--grace", "1s", "--grace=2s", "--", "x").contains(
                "--grace is given twice"))
        #expect(refusal("elector", "--election", "a", "--ttl", "1ms").contains("500ms"))
        #expect(refusal("sidecar", "logs", "--to", "ftp://x").contains("ftp"))
        #expect(refusal("elect", "name").contains("after --"))
        // The user's command may repeat what it likes.
        #expect(refusal("worker", "--tube", "a", "--", "x", "--tube", "b", "--tube", "c") == "accepted")
    }

    @Test func whatIsMissingIsExplained() {
        let logs = refusal("sidecar", "logs")
        #expect(logs.contains("--to") && logs.contains("syslog+tcp://") && logs.contains("--help"), "\(logs)")
        #expect(refusal("elect", "--", "true").contains("name"))
        let work = refusal("work", "t", "--concurrency", "2", "cat", "-v")
        #expect(work.contains("coterie work t --concurrency 2 -- cat -v"), "\(work)")
    }

    @Test(arguments: [
        ["sidecar", "logs"], ["ambassador", "redis"], ["ambassador", "tcp"], ["ambassador", "queue"], ["adapter"],
        ["elector"], ["worker"], ["work"], ["elect"], ["root"], ["leaf"],
    ])
    func badWordsAreRefused(command: [String]) {
        #expect { try Coterie.command(command + ["--nonsense", "1"]) } throws: { error in
            (error as? CoterieError)?.code == .badInput && "\(error)".contains("--nonsense")
        }
    }

    @Test func theFlagsThatExpandPrintsAreUnderstood() throws {
        let root = try parse(
            "root", "--gather", "g1", "--leaf", "- wc -l", "--merge", "sort", "--merge-files", "--bytes", "1MiB",
            "--parallel", "4", "--shard-timeout", "10s", "--deadline", "5m", "--retries", "2", "--hedge", "250ms",
            "--min-success", "0.95", "--input", "/var/coterie/input/input", as: RootCommand.self
        ).options()
        let spec = try #require(root.spec)
        #expect(root.gather == "g1" && spec.merge == "sort" && spec.mergeFiles && spec.sharder == .bytes(1 << 20))
        #expect(spec.shardTimeout == .seconds(10) && spec.deadline == .seconds(300) && spec.retries == 2)
        #expect(spec.hedge == .after(.milliseconds(250)) && spec.minSuccess == 0.95)
        #expect(root.input == "/var/coterie/input/input")
        let leaf = try parse(
            "leaf", "--gather", "g1", "--root", "gather-g1-root", "--leaf", "-x", "--args", "--shard-timeout", "1s",
            "--files", "/f", as: LeafCommand.self
        ).options()
        #expect(leaf.root == "gather-g1-root" && leaf.files == "/f")
    }

    @Test func aManifestWithALeafPoolIsRefused() {
        #expect(refusal("root", "--pool", "0.0.0.0:7630").contains("--pool"))
        #expect(refusal("leaf", "--pool").contains("--pool"))
    }

    @Test func whatDoesNotGoTogetherIsRefused() {
        #expect(refusal("root", "--gather", "g", "--leaf", "x").contains("sharder"))
        #expect(refusal("root", "--gather", "g", "--leaf", "x", "--lines", "1", "--args").contains("only one"))
        #expect(
            refusal("root", "--gather", "g", "--leaf", "x", "--lines", "1", "--merge", "x", "--unordered").contains(
                "--unordered"))
        #expect(
            refusal("root", "--gather", "g", "--leaf", "x", "--lines", "1", "--merge-files").contains("--merge-files"))
        #expect(refusal("root", "--gather", "g", "--lines", "1").contains("--leaf"))
        #expect(refusal("leaf", "--gather", "g").contains("--root"))
    }
}
