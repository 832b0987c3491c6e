import Model
import ScatterCore
import Testing

private func rows(_ axes: String...) throws -> [String] {
    let grid = try Grid(axes)
    return try (0..<grid.count).map { shard in
        try #require(grid.variables(ofShard: shard)).map(\.value).joined(separator: "|")
    }
}

@Suite struct GridTests {
    @Test func theLastAxisChangesFastest() throws {
        #expect(try rows("lr=0.1,0.01", "seed=1..3") == ["0.1|1", "0.1|2", "0.1|3", "0.01|1", "0.01|2", "0.01|3"])
        let grid = try Grid(["lr=1", "_Seed2=2"])
        #expect(grid.variables(ofShard: 0)?.map(\.name) == ["lr", "_Seed2"])
        #expect(grid.variables(ofShard: 1) == nil && grid.variables(ofShard: -1) == nil)
    }

    @Test func rangesCountAsInBash() throws {
        #expect(try rows("n=2..-1") == ["2", "1", "0", "-1"])
        #expect(try rows("n=0..10..4,x,7..7") == ["0", "4", "8", "x", "7"])
        #expect(try rows("n=08..10") == ["08", "09", "10"])
        #expect(try rows("n=\(Int64.min)..\(Int64.max)..\(Int64.max)") == ["\(Int64.min)", "-1", "\(Int64.max - 1)"])
    }

    @Test func textStaysAsTyped() throws {
        #expect(
            try rows(#"v=../a,1e-3,0.10, b ,a=b,$x,64\,32,..,é"#)
                == ["../a", "1e-3", "0.10", " b ", "a=b", "$x", "64,32", "..", "é"])
    }

    @Test(arguments: [
        "", "a", "=1", "a=", "a=1,,2", "1a=1", "a-b=1", "é=1", "a b=1", "COTERIE_SHARD=1", "a=0.1..0.5", "a=1..",
        "a=..3",
        "a=1...3", "a=1..5..0", "a=1..5..-1", "a=1..2..3..4", "a=1..99999999999999999999", "a=x\0", "a=1..2.3.",
    ])
    func mistakesAreNamed(text: String) {
        let error = #expect(throws: CoterieError.self) { try Grid([text]) }
        #expect(error?.code == .badInput && error?.message.hasPrefix("--grid \(text): ") == true)
    }

    @Test func theProductIsBounded() throws {
        let grid = try Grid(["a=1..1000", "b=1..1000"])
        #expect(grid.variables(ofShard: 999_998)?.map(\.value) == ["1000", "999"])
        for axes in [["a=1..1000", "b=0..1000"], ["a=\(Int64.min)..\(Int64.max)"], ["a=1..1000000,x"]] {
            let error = #expect(throws: CoterieError.self) { try Grid(axes) }
            #expect(error?.code == .tooLarge)
        }
        #expect(throws: CoterieError.self) { try Grid(["a=1", "a=2"]) }
    }
}
