// Tables as spreadsheets export them give the plain table's result, or a message that names the cause.
import Model
import ScatterCore
import Testing

@Suite struct SpreadsheetTests {
    private static let table = "id,name,note,amount\n1,Ng,\"ring twice,\nthen wait\",7.25\n2,Lee,none,8\n"

    private func complaint(_ bytes: some Sequence<UInt8>, isHeaderAssumed: Bool = true) -> String? {
        var format = RecordFormat.csv
        format.isHeaderAssumed = isHeaderAssumed
        do { try format.check(beginning: Array(bytes)) } catch { return "\(error)" }
        return nil
    }

    @Test(arguments: [
        ("Sales report,,,\n,,,\n", 3), ("\u{FEFF}sep=,\r\n", 2), ("# Exported: 2024-06-04\n# Source: shop\n", 3),
        ("Details,,,Values\n", 2), ("\n", 2), ("\"Sales, by day\",\"\",\"\",\"\"\n", 2),
    ])
    func rowsAboveTheColumnNamesAreRefusedWithTheRemedy(above: String, header: Int) {
        let input: String = above + SpreadsheetTests.table
        #expect(complaint(input.utf8)?.contains("use --header \(header),") == true)
        #expect(complaint(input.utf8, isHeaderAssumed: false) == nil)
    }

    @Test(arguments: [
        table, ",name\nx,y\n", "name\nNg\nLee\n", "price\n1,5\n2,5\n", "id,name,\nx,y,\n", "text\n\"a, b, c\"\n",
        "id,na", "",
    ])
    func plainTablesPass(input: String) { #expect(complaint(input.utf8) == nil) }

    @Test func utf16IsRefusedAsCSVAndWarnedAboutAsLines() {
        let bytes: [UInt8] = [0xFF, 0xFE] + SpreadsheetTests.table.utf8.flatMap { [$0, 0] }
        #expect(complaint(bytes, isHeaderAssumed: false)?.contains("iconv -f UTF-16") == true)
        var sharder = Sharder(.lines(1))
        sharder.feed(bytes) { _ in }
        #expect(sharder.warnings == [.foreign(.encoding("UTF-16"))])
    }

    @Test func barsSeparateFields() {
        var (sharder, rows): (Sharder, [ShardRange]) = (Sharder(.lines(1), format: .csv), [])
        sharder.feed(Array("id|note\n1|\"a\nb\"\n2|c\n".utf8)) { rows.append($0) }
        #expect(rows == [ShardRange(8, 16), ShardRange(16, 20)])
    }
}
