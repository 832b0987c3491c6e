import Model
import Testing
import Wire

@Suite struct PodExpansionTests {
    private let large = String(repeating: "x", count: 100_000)

    private func pod(containers: Int = 1, _ values: [EnvironmentVariable.Source], arguments: [String] = []) -> PodSpec {
        var container = ContainerSpec(name: "c", image: "i", command: arguments)
        container.environment = values.enumerated().map { EnvironmentVariable(name: "V\($0)", value: $1) }
        var pod = PodSpec(name: "p", containers: Array(repeating: container, count: containers))
        pod.annotations["a"] = large
        return pod
    }

    private func refusal(_ pod: PodSpec) -> String {
        do { try pod.checkExpansion() } catch { return error.message }
        return ""
    }

    @Test(arguments: [
        ("$(A)-$(B)", "1-ü"), ("$$(A) $(C) $A $", "$(A) $(C) $A $"), ("$(cat $(A))", "$(cat 1)"),
        ("$$$(A)$(A", "$1$(A"),
        ("$($$)$()", "$($)$()"),
    ])
    func theLengthIsThatOfTheExpandedText(text: String, expected: String) {
        #expect(expandReferences(text, ["A": "1", "B": "ü"]) == expected)
        #expect(expandedLength(of: text, ["A": 1, "B": 2]) == expected.utf8.count)
    }

    @Test func aVariableOrArgumentMustFitLinux() {
        let longest = String(repeating: "x", count: 131_072 - "V0=".count - 1)
        #expect(refusal(pod([.literal(longest)], arguments: ["$(V0)abc"])) == "")
        #expect(refusal(pod([.literal(longest + "x")])).contains("the variable V0"))
        #expect(refusal(pod([.literal(longest)], arguments: ["$(V0)abcd"])).contains("an argument"))
        let doubled = (0..<1_000).map { EnvironmentVariable.Source.literal("$(V\($0))$(V\($0))") }
        #expect(refusal(pod([.literal("x")] + doubled)).contains("the variable V17 "))
    }

    @Test func allContainersAndFilesOfAPodCountTogether() {
        let copies: [EnvironmentVariable.Source] = [.literal(large), .literal("$(V0)"), .field("metadata.annotations")]
        #expect(refusal(pod(containers: 6, copies)) == "")
        #expect(refusal(pod(containers: 7, copies)).contains("more than 2 MiB"))
        var files = pod([])
        let fields = (0..<21).map { ("f\($0)", EnvironmentVariable.Source.field("metadata.annotations['a']")) }
        files.volumes = [Volume(name: "v", source: .projected([.fields(Dictionary(uniqueKeysWithValues: fields))]))]
        #expect(refusal(files).contains("more than 2 MiB"))
    }
}
