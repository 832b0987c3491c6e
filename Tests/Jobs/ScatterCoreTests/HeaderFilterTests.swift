// The output has a header once, and loses no row of data.
import ScatterCore
import Testing

private func joined(_ header: String, _ results: [String], stated: Int? = nil, isChecked: Bool = false) -> (
    text: String, warning: String?
) {
    var filter = HeaderFilter(inputHeader: Array(header.utf8), statedLines: stated, isChecked: isChecked)
    let output = results.map { Array($0.utf8) }.flatMap {
        $0.dropFirst(filter?.repeatedBytes(atStartOf: $0, isWhole: true) ?? 0)
    }
    return (String(decoding: output, as: UTF8.self), filter?.warning)
}

@Suite struct HeaderFilterTests {
    @Test(arguments: [
        "id,the name,country\r\n", "id,the name,country\n", "country\n", "the name\n", "country,id\n", "id\tcountry\n",
        "id country\n", "\"id\",\"the name\"\n", "id,the name,score\n", ",id,the name,country\n",
    ])
    func theInputsColumnNamesAppearOnce(header: String) {
        let output = joined("id,the name,country\r\n", ["", header + "1\n", header, "\u{FEFF}" + header + "2\n"])
        #expect(output == (header + "1\n2\n", nil))
    }

    @Test(arguments: [
        #"{"country": "DE"}"#, #"{"id": 1, "country": "DE"}"#, "country,DE", "id,1,country,DE", "id,country,0.5",
        "country DE", "country=DE", "north", "total,count",
    ])
    func equalRowsOfDataStayAndGetAWarning(row: String) {
        let results = ["\(row)\nx\n", "\(row)\ny\n", "\(row)\n"]
        let output = joined("id,country\n", results)
        #expect(output.text == results.joined())
        #expect(output.warning?.contains("--output-header") == true)
        #expect(joined("id,country\n", results, stated: 0) == (results.joined(), nil))
    }

    @Test(arguments: [["4\n", "4\n"], ["ok\n", "ok\n"], ["1,a\n2,b\n", "3,c\n"], ["[\n1\n]\n", "[\n2\n]\n"]])
    func resultsWithoutAHeaderGetNoWarning(results: [String]) {
        for header in ["id,note\n", "4\n", "3,4\n"] { #expect(joined(header, results) == (results.joined(), nil)) }
    }

    @Test func aLoneColumnNameThatRecursMayBeData() {
        let results = ["country\nid\ncountry\n", "country\n"]
        #expect(joined("id,country\n", results).warning?.contains("also occurs among their rows") == true)
        #expect(joined("id,country\n", results, stated: 1) == ("country\nid\ncountry\n", nil))
        #expect(joined("id,country\n", [results[0]]) == (results[0], nil))
        #expect(joined("id,country\n", ["country\nno country\n", "country\nDE\n"]).warning == nil)
    }

    @Test func oneKeptNameAmongNewOnesCountsOnlyAboveNumbers() {
        let kept = joined("id;note\n", ["id,length\n1,17\n", "id,length\n", "id,length\n2,4\n"])
        #expect(kept == ("id,length\n1,17\n2,4\n", nil))
        for result in ["id,abc\nrows,5\n", "id,abc\nid,xyz\n", "id,abc\n5\n", "id,abc\n"] {
            #expect(joined("id;note\n", [result, result]).text == result + result)
        }
    }

    @Test(arguments: [("name,score\n", "Ann,0.5\n"), ("mean\tsd\n", "1e-05\tNA\n"), ("id,length\n", "1,17\n")])
    func aCheckedJobHasAScriptsOwnHeaderOnce(header: String, row: String) {
        for results in [[header + row, header, header + row], [header, "", header + row, header + row]] {
            #expect(joined("id,name\n", results, isChecked: true) == (header + row + row, nil))
        }
    }

    @Test(arguments: [
        ["DE\nFR\n", "DE\nUS\nDE\n"], ["AT,5\nDE,7\n", "AT,5\nDE,9\n"],
        ["name,Ann\nrows,5\n", "name,Bob\nrows,7\n", "name,Ann\nrows,2\n"],
    ])
    func aCheckedJobKeepsEvidentDataWithoutADoubt(results: [String]) {
        #expect(joined("id,name\n", results, isChecked: true) == (results.joined(), nil))
    }

    @Test(arguments: ["total\n5\n", "word,count\nthe,5\n", "name,Ann\nid,5\n", "NA,NA\n1,2\n"])
    func aCheckedJobDoubtsWhatCouldBeEither(result: String) {
        let output = joined("id,name\n", [result, result], isChecked: true)
        #expect(output.text == result + result && output.warning?.contains("--output-header") == true)
    }

    @Test func aCheckedJobDoubtsAListOfColumnNames() {
        let warning = joined("id,name\n", ["id\nname\n", "id\nname\n"], isChecked: true).warning
        #expect(warning.map(HeaderFilter.reportsRemoval) == true)
    }

    @Test func unusualLineEndsAndQuotes() {
        let header = "\"a\nb\",c\r\n"
        #expect(joined(header, [header + "1\n", header, header + "2\n"]) == (header + "1\n2\n", nil))
        #expect(joined("h\r", ["h\r1\r", "h\r2\r", "h"]) == ("h\r1\r2\r", nil))
        #expect(joined("h\n", ["h", "h\n1\n", "h\n2\n"]) == ("h\n1\n2\n", nil))
        #expect(joined("h\0", ["h\01\0", "h\02\0"]) == ("h\01\02\0", nil))
        #expect(joined("0,1\n", ["0,1\n5,6\n", "0,1\n7,8\n"]) == ("0,1\n5,6\n7,8\n", nil))
        #expect(joined("", ["h\n", "h\n"]) == ("h\nh\n", nil))
    }

    @Test(arguments: [
        ("Sales,\n,\nid,name\n", "id,name,score\n"), ("Sales,\n,\nid,name\n", "Sales,\n,\nid,name\n"),
        ("x\ny\n", "x\ny\n"),
        ("##a\n##b\n#CHROM\tPOS\n", "##a\n##x=y\n##b\n#CHROM\tPOS\n"), ("##a\n##b\n#CHROM\tPOS\n", "#CHROM\tPOS\n"),
    ])
    func linesAboveTheColumnNamesBelongToTheHeader(input: String, output: String) {
        #expect(joined(input, [output + "1,a\n", output + "2,b\n"]) == (output + "1,a\n2,b\n", nil))
    }

    @Test func rowsAboveAHeaderThatWasSortedAmongThemStay() {
        let results = ["1\tx\n##a\n#CHROM\tPOS\n", "1\tx\n##a\n#CHROM\tPOS\n"]
        #expect(joined("##a\n#CHROM\tPOS\n", results).text == results.joined())
    }

    @Test func headersThatOnlySomeResultsHaveGetAWarning() {
        for results in [["1\n", "id\n2\n"], ["id\n1\n", "id\n2\n", "3\n"], ["id\n1\n", "note\n2\n"]] {
            #expect(joined("id,note\n", results).warning != nil, "\(results)")
        }
    }

    @Test func aStatedHeaderNeedsNoneInTheInputButMustRepeat() {
        let dated = ["# 10:00\ntotal\n1\n", "", "# 10:01\ntotal\n2\n"]
        #expect(joined("", dated, stated: 2) == ("# 10:00\ntotal\n1\n2\n", nil))
        let output = joined("", ["total\n1\n", "2\n3\n", "total\n4\n"], stated: 1)
        #expect(output.text == "total\n1\n2\n3\n4\n")
        #expect(output.warning?.hasPrefix("1 of the results") == true)
    }
}
