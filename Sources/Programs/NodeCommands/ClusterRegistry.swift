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
        try makeDirectory(DefaultPaths.stateDirectory, mode: 0o700)
        let lock = open(path + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0 else { throw CoterieError(.failed, "cannot open \(path).lock: \(errnoMessage())") }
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

    /// Removes a cluster whose nodes have ended. Also deletes the data if `coterie up` had created a temporary
    /// directory for it.
    package static func forget(_ record: ClusterRecord, in records: inout [ClusterRecord]) {
        records.removeAll { $0.data == record.data }
        removeIfTemporary(record.data)
    }

    static func removeIfTemporary(_ data: String) {
        // Delete the directory only if its description says that it is temporary and its path has the temporary prefix.
        // Requiring both ensures that a directory chosen by the user is never deleted.
        guard LocalCluster.read(data)?.isTemporary ?? false, data.hasPrefix(temporaryPrefix) else { return }
        removeRecursively(data)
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
