// The registry of the clusters that this user started with `coterie up`: their names, data directories and the order of
// their starts. Everything else is read from the clusters themselves, so that little can become outdated. Outdated
// entries disappear by themselves.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Transport
import Wire

extension ClusterRegistry {
    /// Changes the registry under a lock, so that no other command changes it at the same time.
    package static func update<Value>(
        _ change: (inout [ClusterRecord]) throws(CoterieError) -> Value
    ) throws(CoterieError) -> Value {
        let hint: String = "set XDG_STATE_HOME to a folder that you can write"
        do { try makeDirectory(DefaultPaths.stateDirectory, mode: 0o700) } catch {
            throw CoterieError(error.code, error.message, hint: hint)
        }
        let lock = open(path + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0 else { throw CoterieError(.failed, "cannot open \(path).lock: \(errnoMessage())", hint: hint) }
        defer { close(lock) }
        while flock(lock, LOCK_EX) != 0 {
            guard errno == EINTR else { throw CoterieError(.failed, "cannot lock \(path).lock: \(errnoMessage())") }
        }
        let before = read()
        var records = before
        let value = try change(&records)
        if records != before {
            let items = records.map { record -> JSONValue in
                [
                    "name": .string(record.name), "data": .string(record.data),
                    "starter": JSONValue(Int(record.starter)),
                ]
            }
            let document: JSONValue = ["clusters": .array(items)]
            try writeFileDurably(path, Array((document.text() + "\n").utf8), mode: 0o600)
        }
        return value
    }

    /// Removes a cluster whose nodes have ended. Its directory is left to ``StoppedCluster``.
    package static func forget(_ data: String) throws(CoterieError) {
        try update { (records: inout [ClusterRecord]) throws(CoterieError) in records.removeAll { $0.data == data } }
    }

    /// Returns `wanted` if no local cluster and no login has that name, else `wanted` with the first free number.
    package static func freeName(_ wanted: String, among records: [ClusterRecord]) -> String {
        var (name, number) = (wanted, 1)
        let taken = Set(records.map(\.name) + SavedLogin.names + HostsRecord.names)
        while taken.contains(name) {
            number += 1
            name = "\(wanted)-\(number)"
        }
        return name
    }
}
