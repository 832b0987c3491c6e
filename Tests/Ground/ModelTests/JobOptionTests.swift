import Model
import Testing

@Suite struct JobOptionTests {
    private func options(_ client: JobClient, _ change: (inout JobOptions) -> Void) -> JobOptions {
        var options = JobOptions(of: client)
        (options.leaf, options.index) = ("cat", 2)
        change(&options)
        return options
    }

    @Test func optionsWithoutEffectAreNamedAsTheClientNamesThem() throws {
        func subjects(_ client: JobClient) throws -> [Substring] {
            let stream = options(client) { ($0.streamLeaf, $0.okExit, $0.strict) = (true, [0, 1], false) }
            let grid = options(client) {
                ($0.index, $0.grid, $0.env) = (nil, ["n=1,2"], ["n": "3", "m": "4"])
                ($0.shardTimeout, $0.deadline) = (.seconds(9), .seconds(1))
            }
            return try (stream.check() + grid.check()).map { $0.prefix { $0 != " " } }
        }
        #expect(try subjects(.commandLine) == ["--ok-exit", "--shard-timeout", "--env"])
        #expect(try subjects(.manifest) == ["okExit", "shardTimeout", "env"])
        #expect(try subjects(.swift) == ["okExit", "shardTimeout", "environment"])
        #expect(try options(.http) { $0.shardTimeout = .seconds(9) }.check() == [])
    }

    @Test func whatAReleasedClientAcceptedIsOnlyAWarningThereWithoutStrict() {
        func refusing(_ change: (inout JobOptions) -> Void) -> [JobClient] {
            [.commandLine, .manifest, .http, .swift].filter { client in
                var given = options(client, change)
                #expect(given.findings.map(\.isWarning) == [false])
                given.strict = false
                let findings = given.findings
                #expect(findings.count == 1)
                return findings.contains { !$0.isWarning }
            }
        }
        #expect(refusing { $0.leaf = " " } == [.manifest])
        #expect(refusing { $0.image = "No Image" } == [.http])
        #expect(refusing { $0.env = ["a=b": "c"] } == [.http])
        #expect(refusing { $0.csv = true } == [.commandLine, .manifest, .swift])
        #expect(refusing { $0.shell = "" }.count == 4)
    }
}
