// A parameter grid: one shard for each combination of values.

/// The product of axes such as `lr=0.1,0.01` and `seed=1..5`, in the order of nested loops: the last axis changes fastest.
///
/// An axis lists values between commas. `A..B` stands for the integers from A to B, in either direction, and `A..B..STEP` for
/// every STEPth of them. A leading zero pads them all, as in `01..10`. Other values are text and stay as typed, except that `\,`
/// is a comma within a value.
public struct Grid: Hashable, Sendable {
    public struct Variable: Hashable, Sendable {
        public var name: String
        public var value: String
    }

    private enum Values: Hashable {
        case text(String)
        case integers(first: Int64, step: Int64, count: Int, width: Int)

        var count: Int { if case .integers(_, _, let count, _) = self { count } else { 1 } }

        subscript(index: Int) -> String {
            switch self {
            case .text(let text): return text
            case .integers(let first, let step, _, let width):
                // Wrapping arithmetic is safe here: the product may overflow, but the final number lies within the
                // range, so it is exact.
                let number: Int64 = first &+ step &* Int64(index)
                let digits = String(number.magnitude)
                return (number < 0 ? "-" : "") + String(repeating: "0", count: max(0, width - digits.count)) + digits
            }
        }
    }

    private struct Axis: Hashable {
        var name: String
        var values: [Values] = []
        /// Cumulative counts: for each element of `values`, how many values the axis has up to and including that
        /// element.
        var ends: [Int] = []

        var count: Int { ends.last ?? 0 }
    }

    private var axes: [Axis] = []
    /// The number of combinations, at least 1.
    public private(set) var count = 1

    /// - Parameters:
    ///   - axes: each is `NAME=VALUES`.
    ///   - limit: the maximum number of combinations.
    public init(_ axes: [String], limit: Int = ScatterGatherSpec.shardLimit) throws(CoterieError) {
        for text in axes {
            let axis: Axis = try Grid.axis(text, limit: limit)
            guard !self.axes.contains(where: { $0.name == axis.name }) else {
                throw Grid.invalid(text, "\(axis.name) is given twice", hint: "list all its values in one --grid")
            }
            guard axis.count <= limit / count else { throw Grid.tooLarge(text, limit: limit) }
            count *= axis.count
            self.axes.append(axis)
        }
    }

    /// The variables of a shard, in the order of the axes. Nil unless `shard` is in `0..<count`.
    public func variables(ofShard shard: Int) -> [Variable]? {
        guard (0..<count).contains(shard) else { return nil }
        var stride: Int = count
        return axes.map { axis in
            stride /= axis.count
            let index: Int = shard / stride % axis.count
            let part: Int = axis.ends.partitioningIndex { $0 > index }
            return Variable(name: axis.name, value: axis.values[part][index - (part > 0 ? axis.ends[part - 1] : 0)])
        }
    }

    /// The variables of a shard when the whole grid is repeated for each input file, folder or row.
    public func repeatingVariables(ofShard shard: Int) -> [Variable] { variables(ofShard: shard % count) ?? [] }

    // MARK: - Parsing

    private static func axis(_ text: String, limit: Int) throws(CoterieError) -> Axis {
        let sides = Array(text.utf8).split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
        guard sides.count == 2 else {
            throw invalid(text, "NAME=VALUES is expected", hint: "such as lr=0.1,0.01 or seed=1..5")
        }
        var axis = Axis(name: String(decoding: sides[0], as: UTF8.self))
        let isName: Bool = sides[0].allSatisfy { isDigit($0) || (97...122).contains($0 | 32) || $0 == 95 }
        guard isName, let initial = sides[0].first, !isDigit(initial) else {
            throw invalid(
                text, "the name cannot be an environment variable",
                hint: "use letters, digits and underscores, and do not start with a digit")
        }
        guard !axis.name.hasPrefix("COTERIE_") else {
            throw invalid(text, "names that start with COTERIE_ are reserved", hint: "choose another name")
        }
        for item in items(sides[1]) {
            guard !item.isEmpty, !item.contains(0) else {
                throw invalid(text, "a value is empty or holds a NUL byte", hint: "separate values by single commas")
            }
            let values: Values = try range(item, in: text, limit: limit) ?? .text(String(decoding: item, as: UTF8.self))
            guard values.count <= limit - axis.count else { throw tooLarge(text, limit: limit) }
            axis.values.append(values)
            axis.ends.append(axis.count + values.count)
        }
        return axis
    }

    private static func items(_ bytes: ArraySlice<UInt8>) -> [[UInt8]] {
        var items: [[UInt8]] = [[]]
        for byte in bytes {
            if byte == UInt8(ascii: ",") {
                guard items[items.count - 1].last == UInt8(ascii: "\\") else {
                    items.append([])
                    continue
                }
                items[items.count - 1].removeLast()
            }
            items[items.count - 1].append(byte)
        }
        return items
    }

    /// Nil if the item is not meant as a range, such as `../data`.
    private static func range(_ item: [UInt8], in text: String, limit: Int) throws(CoterieError) -> Values? {
        guard item.contains(where: isDigit), item.allSatisfy({ isDigit($0) || "+-.".utf8.contains($0) }),
            zip(item, item.dropFirst()).contains(where: { $0 == 46 && $1 == 46 })
        else { return nil }
        // Splitting `1..9..2` at single dots gives an empty part between each two numbers.
        let parts: [ArraySlice<UInt8>] = item.split(separator: 46, omittingEmptySubsequences: false)
        let numbers: [Int64] = parts.compactMap { Int64(String(decoding: $0, as: UTF8.self)) }
        guard parts.count == 2 * numbers.count - 1, numbers.count <= 3, parts[1].isEmpty,
            numbers.count == 2 || parts[3].isEmpty && numbers[2] > 0
        else {
            throw invalid(
                text, "a range is FIRST..LAST or FIRST..LAST..STEP, in integers and with a positive step",
                hint: "list other numbers between commas")
        }
        let first = numbers[0]
        let last = numbers[1]
        let step = numbers.count == 3 ? numbers[2] : 1
        let steps: UInt64 = UInt64(bitPattern: max(first, last) &- min(first, last)) / UInt64(step)
        guard steps < UInt64(clamping: limit) else { throw tooLarge(text, limit: limit) }
        let ends: [[UInt8]] = [parts[0].filter(isDigit), parts[2].filter(isDigit)]
        let isPadded: Bool = ends.contains { $0.count > 1 && $0[0] == 48 }
        return .integers(
            first: first, step: first <= last ? step : -step, count: Int(steps) + 1,
            width: isPadded ? max(ends[0].count, ends[1].count) : 0)
    }

    private static func isDigit(_ byte: UInt8) -> Bool { (48...57).contains(byte) }

    private static func invalid(_ text: String, _ reason: String, hint: String) -> CoterieError {
        CoterieError(.badInput, "--grid \(text): \(reason)", hint: hint).caused(by: .invalidGrid)
    }

    private static func tooLarge(_ text: String, limit: Int) -> CoterieError {
        CoterieError(
            .tooLarge, "--grid \(text): the grid has more than \(limit) combinations",
            hint: "split it into several jobs"
        ).caused(by: .invalidGrid)
    }
}
