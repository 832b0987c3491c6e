// Reads the values of the flags that describe a scatter job. The flags themselves are generated.
import ArgumentParser
import CommandKit
import Model

protocol JobFlags: ParsableArguments {
    func add(to options: inout JobOptions) throws(CoterieError)
}

extension JobOptions {
    init(flags groups: [any JobFlags]) throws(CoterieError) {
        self.init(of: .commandLine)
        for group in groups { try group.add(to: &self) }
    }
}

/// Reads `NAME=VALUE`, and takes the value of a bare `NAME` from the environment.
func parseVariables(_ texts: [String], for flag: String) throws(CoterieError) -> [String: String] {
    var variables: [String: String] = try parsePairs(texts.filter { $0.contains("=") }, for: flag)
    for name in texts where !name.contains("=") {
        guard let value = environment(name) else {
            throw CoterieError(
                .badInput, "\(flag) \(name): the variable is not set", hint: "export it, or write \(flag) \(name)=VALUE"
            )
        }
        variables[name] = value
    }
    return variables
}

func parseBytes(in range: ClosedRange<UInt64>) -> @Sendable (String) throws -> UInt64 {
    { text in
        let size: UInt64 = try parseSize(text)
        guard range.contains(size) else { throw ValidationError("not a size of at least \(range.lowerBound)B") }
        return size
    }
}

/// Makes the parser of a number of cores. Both `range` and the result are in thousandths of a core.
func parseCores(in range: ClosedRange<UInt64>) -> @Sendable (String) throws -> UInt64 {
    { text in
        let low: Double = Double(range.lowerBound) / 1_000
        let high: Double = Double(range.upperBound) / 1_000
        guard let cores = Double(text), (low...high).contains(cores) else {
            throw ValidationError("not a number from \(low) to \(Int(high))")
        }
        return UInt64((cores * 1_000).rounded())
    }
}

/// The value of `--ok-exit`.
struct ExitCodeList {
    static var help: ArgumentHelp {
        ArgumentHelp("Exit codes of the leaf that count as success, such as 0,1 for grep.", valueName: "codes")
    }

    let codes: [Int32]

    @Sendable init(_ text: String) throws {
        let listed: [Int32] = try text.split(separator: ",", omittingEmptySubsequences: false).map { word in
            guard let code = UInt8(word) else { throw ValidationError("expected codes from 0 to 255, such as 0,1") }
            return Int32(code)
        }
        codes = Set(listed).sorted()
    }
}

@Sendable func parseHedge(_ text: String) throws -> ScatterGatherSpec.Hedge {
    guard let hedge = ScatterGatherSpec.Hedge(text: text) else { throw ValidationError("not auto, off or a duration") }
    return hedge
}

@Sendable func parseShare(_ text: String) throws -> Double {
    guard let share = Double(text), (0...1).contains(share) else { throw ValidationError("not a share from 0 to 1") }
    return share
}

/// Parses a time limit. Zero stands for no limit.
@Sendable func parseTimeLimit(_ text: String) throws -> TimeSpan {
    text == "0" || TimeSpan(text: text) == .zero ? .zero : try parsePositiveDuration(text)
}
