// Recognises the input's column names in a row that a leaf has printed, whatever its delimiter and quoting.

struct ColumnNames: Sendable {
    private static let delimiters: [UInt8] = Array(",\t;|".utf8)

    private let row: [UInt8]
    private let all: Set<[UInt8]>

    /// - Parameter row: the last line of the input's header.
    init(row: [UInt8]) {
        (self.row, all) = (row, Set(ColumnNames.fields(of: row).filter { !$0.isEmpty }))
    }

    /// Returns the fields of `other` if that row can only be a header. That is so if it equals the input's header row,
    /// if it consists only of the input's column names, or if it has two of those names side by side among new names.
    /// Nil for any other row: one known name is not enough, because `country,DE` and `{"country": "DE"}` are data.
    func names(in other: [UInt8]) -> [[UInt8]]? {
        let fields: [[UInt8]] = ColumnNames.fields(of: other)
        // A copy of the input's header row counts as a header. A row with one field gets the further checks below,
        // because a lone number may be a count, as from `wc -l`.
        if other == row, fields.count > 1 { return fields }
        guard other.contains(where: ColumnNames.isLetter) else { return nil }
        // A row without a delimiter may be one name with spaces.
        if fields.allSatisfy(all.contains) || all.contains(other.filter { $0 != UInt8(ascii: "\"") }) { return fields }
        let hasPair: Bool = zip(fields, fields.dropFirst()).contains {
            $0 != $1 && all.contains($0) && all.contains($1)
        }
        let hasOnlyNames: Bool = fields.allSatisfy {
            $0.isEmpty || all.contains($0) || $0.contains(where: ColumnNames.isLetter)
        }
        return hasPair && hasOnlyNames ? fields : nil
    }

    /// Returns the fields of `other` if it looks like a header: all fields contain letters, and one is a column name of
    /// the input with only numbers below it, as in `id,length` above `1,17`. Nil otherwise, because `country,count`
    /// above `DE,5` could be two rows of data.
    func names(in other: [UInt8], above rows: [[UInt8]]) -> [[UInt8]]? {
        let fields: [[UInt8]] = ColumnNames.fields(of: other)
        let below: [[[UInt8]]] = rows.map(ColumnNames.fields)
        guard fields.allSatisfy({ $0.contains(where: ColumnNames.isLetter) }), !below.isEmpty,
            below.allSatisfy({ $0.count == fields.count })
        else { return nil }
        let hasNamedNumbers: Bool = fields.indices.contains { column in
            all.contains(fields[column]) && below.allSatisfy { ColumnNames.isNumber($0[column]) }
        }
        return hasNamedNumbers ? fields : nil
    }

    /// Returns the fields of `other` if it is a script's own header: several different words above rows with as many
    /// fields. Either all columns have only numbers, as with `mean,sd` above `1.5,0.2`, or one has, and one word is a
    /// column name of the input, as with `name,score` above `Ann,0.5`. Nil if a column name also occurs in those rows,
    /// because they may then list a record's fields.
    func ownNames(in other: [UInt8], above rows: [[UInt8]]) -> [[UInt8]]? {
        let fields: [[UInt8]] = ColumnNames.fields(of: other)
        let below: [[[UInt8]]] = rows.map(ColumnNames.fields)
        guard fields.count > 1, Set(fields).count == fields.count, !below.isEmpty,
            fields.allSatisfy({ $0.contains(where: ColumnNames.isLetter) && !ColumnNames.isValue($0) }),
            below.allSatisfy({ $0.count == fields.count && all.isDisjoint(with: $0) })
        else { return nil }
        let numeric: Int = fields.indices.count { column in below.allSatisfy { ColumnNames.isValue($0[column]) } }
        return numeric == fields.count || numeric > 0 && !all.isDisjoint(with: fields) ? fields : nil
    }

    func contains(_ row: [UInt8]) -> Bool { all.contains(row) }

    /// Whether the row has a number and none of the column names, as no header has.
    func isData(_ row: [UInt8]) -> Bool {
        let fields: [[UInt8]] = ColumnNames.fields(of: row)
        return fields.contains { ColumnNames.isNumber($0) && $0.contains { $0 >= 48 && $0 <= 57 } }
            && all.isDisjoint(with: fields)
    }

    /// A number in any notation, or what stands for a missing one.
    private static func isValue(_ field: [UInt8]) -> Bool {
        let text: String = String(decoding: field, as: UTF8.self).lowercased()
        return isNumber(field) || Double(text) != nil || ["na", "n/a", "null", "none"].contains(text)
    }

    private static func isNumber(_ field: [UInt8]) -> Bool {
        !field.isEmpty && field.allSatisfy("0123456789+-.:/ ".utf8.contains)
    }

    static func isLetter(_ byte: UInt8) -> Bool { byte >= 128 || (97...122).contains(byte | 32) }

    /// Splits at the delimiter that gives the most fields, or else at spaces.
    static func fields(of row: [UInt8]) -> [[UInt8]] {
        let most: [[UInt8]] = delimiters.map { split(row, at: $0) }.max { $0.count < $1.count } ?? []
        return most.count > 1 ? most : split(row, at: 32).filter { !$0.isEmpty }
    }

    private static func split(_ row: [UInt8], at delimiter: UInt8) -> [[UInt8]] {
        var (fields, isQuoted): ([[UInt8]], Bool) = ([[]], false)
        for byte in row {
            if byte == UInt8(ascii: "\"") {
                isQuoted.toggle()
            } else if byte == delimiter, !isQuoted {
                fields.append([])
            } else if byte != 32 || fields.last?.isEmpty == false {
                fields[fields.count - 1].append(byte)
            }
        }
        return fields
    }
}
