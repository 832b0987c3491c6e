// Log records in the JSON encoding of the OpenTelemetry protocol (OTLP/HTTP). No I/O.
import Model
import Wire

enum OTLP {
    /// Appends a record to a batch, in an intermediate form of one line: the container's name with JSON escapes, a tab,
    /// and the record as JSON. ``request(_:attributes:)`` can turn any range of such lines into a request, so a batch
    /// can be split.
    static func append(_ record: LogRecord, to out: inout [UInt8]) {
        appendJSONString(record.container.utf8, to: &out)
        let time = LogTime.nanoseconds(record.time) ?? 0
        out.append(contentsOf: "\t{\"timeUnixNano\":\"\(time)\",\"body\":{\"stringValue\":\"".utf8)
        if isASCII(record.message) {
            appendJSONString(record.message, to: &out)
        } else {
            appendJSONString(String(decoding: record.message, as: UTF8.self).utf8, to: &out)
        }
        let (key, value) =
            record.stream == "file" ? ("log.file.name", record.container) : ("log.iostream", record.stream)
        out.append(contentsOf: "\"},\"attributes\":[".utf8)
        appendAttribute(key, value, to: &out)
        out.append(contentsOf: "]}\n".utf8)
    }

    private static func appendAttribute(_ key: String, _ value: String, to out: inout [UInt8]) {
        out.append(contentsOf: "{\"key\":\"".utf8)
        appendJSONString(key.utf8, to: &out)
        out.append(contentsOf: "\",\"value\":{\"stringValue\":\"".utf8)
        appendJSONString(value.utf8, to: &out)
        out.append(contentsOf: "\"}}".utf8)
    }

    /// Builds an `ExportLogsServiceRequest` on one line. Each container becomes an OTLP resource, which has the
    /// container's name and `attributes`.
    static func request(_ lines: ArraySlice<ArraySlice<UInt8>>, attributes: [String: String]) -> [UInt8] {
        var out = Array("{\"resourceLogs\":[".utf8)
        var container: ArraySlice<UInt8>?
        for line in lines {
            let name = line.prefix { $0 != 9 }
            if name == container {
                out.append(0x2C)
            } else {
                if container != nil { out.append(contentsOf: "]}]},".utf8) }
                container = name
                out.append(contentsOf: "{\"resource\":{\"attributes\":[".utf8)
                for key in ["k8s.container.name", "service.name"] where attributes[key] == nil {
                    out += Array("{\"key\":\"\(key)\",\"value\":{\"stringValue\":\"".utf8) + name + Array("\"}},".utf8)
                }
                for (key, value) in attributes.sorted(by: { $0.key < $1.key }) {
                    appendAttribute(key, value, to: &out)
                    out.append(0x2C)
                }
                out.removeLast()
                out.append(contentsOf: "]},\"scopeLogs\":[{\"scope\":{\"name\":\"coterie\"},\"logRecords\":[".utf8)
            }
            out.append(contentsOf: line.dropFirst(name.count + 1))
        }
        out.append(contentsOf: (container == nil ? "]}\n" : "]}]}]}\n").utf8)
        return out
    }

    /// The resource attributes for a pod's workloads. `workloads` lists the pod's direct owner first, for example
    /// `job/nightly-1` and then `cronjob/nightly`.
    static func attributes(workloads: [String]) -> [String: String] {
        var attributes: [String: String] = [:]
        for workload in workloads {
            attributes["coterie.workload"] = workload
            let kind: Substring = workload.prefix { $0 != "/" }
            guard ["deployment", "statefulset", "daemonset", "job", "cronjob"].contains(kind) else { continue }
            attributes["k8s.\(kind).name"] = String(workload.dropFirst(kind.count + 1))
        }
        return attributes
    }

    /// What a successful response says about records that the server dropped; nil if it took all.
    static func rejection(in body: [UInt8]) -> String? {
        guard let partial = (try? JSONValue(parsing: body))?["partialSuccess"],
            let rejected = partial["rejectedLogRecords"],
            let count = rejected.intValue ?? rejected.stringValue.flatMap({ Int64($0) }), count > 0
        else { return nil }
        return "\(count) records: \(excerpt(Array((partial["errorMessage"]?.stringValue ?? "no reason given").utf8)))"
    }
}

/// The beginning of a server's text, fit for one line of a log.
func excerpt(_ bytes: [UInt8]) -> String {
    String(decoding: Array(bytes.prefix(200).split { $0 <= 32 || $0 == 127 }.joined(separator: [32])), as: UTF8.self)
}
