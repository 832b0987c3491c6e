// The adapter's readers against Python's csv and json modules, on seeded random files that arrive in random pieces.
import Model
import Testing
import Wire

@testable import Adapter
@testable import PatternKit

@Suite("Readers against Python")
struct ReaderPropertyTests {
    private static let prelude = #"""
        import csv, io, json, random, sys
        rng = random.Random(SEED)
        ALPHABET = list('ab Z09,;\t|"\'\\\r\n{}[]:=\x01é€中😀\u2028') + ['\r\n', '""']
        def text() -> str: return ''.join(rng.choices(ALPHABET, k=rng.choice([0, 1, 2, 5, 20])))
        def case(content: str, expected: list[object]) -> None:
            mark = '\ufeff' if rng.random() < 0.2 else ''
            print(json.dumps([mark + content, expected]))

        """#

    private static let csv = #"""
        for _ in range(300):
            delimiter, ending = rng.choice(',;\t|'), rng.choice(['\n', '\r\n', '\r'])
            names = ['c%d%s' % (i, rng.choice(['', ' x', 'é', '"', '\n', delimiter])) for i in range(rng.randint(1, 5))]
            if len(names) == 1: names, delimiter = ['only'], ','
            quoting = rng.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
            content = ''
            for row in [names] + [[text() for _ in names] for _ in range(rng.randint(1, 8))]:
                line = io.StringIO()
                csv.writer(line, delimiter=delimiter, quoting=quoting).writerow(row)
                content += line.getvalue()[:-2] + ending * rng.choice([1, 1, 1, 2])
            if rng.random() < 0.3: content = content.rstrip('\r\n')
            case(content, list(csv.DictReader(io.StringIO(content, newline=''), delimiter=delimiter, strict=True)))
        """#

    private static let json = #"""
        def value(depth: int) -> object:
            kind = rng.randrange(7 if depth < 3 else 5)
            if kind == 5: return [value(depth + 1) for _ in range(rng.randrange(3))]
            if kind == 6: return record(depth + 1)
            return [text(), rng.getrandbits(80) - 2 ** 79, rng.random() * 10.0 ** rng.randint(-30, 30), None, True][kind]
        def record(depth: int = 0) -> dict[str, object]:
            return {'%d%s' % (i, text()): value(depth) for i in range(rng.randrange(4))}
        def load(source: str) -> object:
            return json.loads(source, parse_int=lambda n: '#' + n, parse_float=lambda n: '#' + n)
        for _ in range(300):
            records = [record() for _ in range(rng.randrange(6))]
            ending, plain = rng.choice(['\n', '\r\n', '\r']), rng.random() < 0.5
            indent = rng.choice([None, None, 0, 2, '\t'])
            if rng.random() < 0.4:
                content = json.dumps(records, indent=indent, ensure_ascii=plain).replace('\n', ending)
                case(content, load(content))
                continue
            parts, expected = [], []
            for item in records:
                part = json.dumps(item, indent=indent, ensure_ascii=plain)
                # A line that a crash has cut off costs no other line.
                if indent is None and rng.random() < 0.2: part = part[:rng.randrange(1, len(part))]
                parts.append(part)
                try: expected.append(load(part))
                except ValueError: pass
            case(('\n'.join(parts) + rng.choice(['', '\n'])).replace('\n', ending), expected)
        """#

    /// Numbers as the scripts print them.
    private func tagged(_ value: JSONValue) -> JSONValue {
        switch value {
        case .numeral(let text): .string("#" + text)
        case .array(let items): .array(items.map(tagged))
        case .object(let members): .object(members.map { .init($0.key, tagged($0.value)) })
        default: value
        }
    }

    @Test(arguments: [RecordSource.csv, .json], [UInt64(1), 2])
    func recordsAreThoseThatPythonReads(source: RecordSource, seed: UInt64) throws {
        let script = "SEED = \(seed)\n" + Self.prelude + (source == .csv ? Self.csv : Self.json)
        let cases = try TestLoop().output(of: ["/usr/bin/python3", "-c", script]).split(separator: "\n")
        try #require(cases.count == 300)
        var generator = SeededGenerator(seed: seed)
        for line in cases {
            let pair = try #require(try JSONValue(parsing: String(line)).arrayValue)
            var unread = Array(try #require(pair[0].stringValue).utf8)[...]
            var reader = RecordReader(source: source, limit: 1 << 20)
            var buffer: [UInt8] = []
            var records: [JSONValue] = []
            while !unread.isEmpty {
                let count = Int.random(in: 1...40, using: &generator)
                buffer += unread.prefix(count)
                unread = unread.dropFirst(count)
                reading: while true {
                    switch reader.next(buffer, from: 0, isLast: unread.isEmpty) {
                    case .record(let record, let end):
                        records.append(tagged(.object(record.fields)))
                        buffer.removeFirst(end)
                    case .skip(let end), .bad(_, let end): buffer.removeFirst(end)
                    case .more: break reading
                    }
                }
            }
            #expect(JSONValue.array(records).text() == pair[1].text(), "\(pair[0].text())")
        }
    }
}
