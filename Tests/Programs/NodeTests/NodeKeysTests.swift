// The keys on a node's disk, and how they follow those of the cluster.
import Credentials
import EventLoop
import Glibc
import Model
import Security
import Testing
import Transport

@testable import Node
@testable import NodeFiles

/// A data directory, and the register of its cluster.
private final class Home {
    let scratch = Scratch()
    var machine = CredentialMachine()

    func directory() throws -> DataDirectory { try DataDirectory(path: scratch.path + "/data") }

    /// Writes a key file as an operator has it.
    func file(_ name: String, _ key: ClusterKey) throws -> String {
        let path = scratch.path + "/" + name
        try KeyFile.write(key, to: path)
        return path
    }

    /// Replaces the cluster's key as `coterie key rotate` does.
    func rotate(_ controller: KeyController) throws {
        let replacement = try controller.replacement(["graceMilliseconds": 60_000], machine.keys, seconds: 1_000)
        #expect(machine.apply(.replaceKey(replacement), now: 0) == .done)
    }

    deinit {
        for name in ["keys/cluster.key", "keys/keyring", "identity", "lock"] { unlink(scratch.path + "/data/" + name) }
        for name in ["keys", "journal", "pods", "images"] { rmdir(scratch.path + "/data/" + name) }
    }
}

@Suite struct NodeKeysTests {
    @Test func aNodeFollowsItsClusterAndKeepsWhatItLearned() throws {
        try onLoop { loop in
            let home = Home()
            let first = try ClusterKey.random()
            let file = try home.file("cluster.key", first)
            let directory = try home.directory()
            let controller = KeyController(
                loop: loop, directory: directory.path, keys: try directory.keys(importing: file, mayCreate: false))
            var told: [Keyring] = []
            controller.onChange = { told.append($0) }
            try home.rotate(controller)
            #expect(controller.keyring.newest == first, "a key is in use before the log has it")
            controller.follow(home.machine.keys)
            let second = controller.keyring.newest
            #expect(told.count == 1 && second != first && controller.keyring.older == [first])
            await until(loop, "the new key does not come to the disk") {
                (try? KeyFile.read(directory.keyPath)) == second
            }
            home.machine.expire(now: 60_000)
            controller.follow(home.machine.keys)
            #expect(controller.keyring.keys == [second])
            await until(loop, "the old key stays on the disk") {
                let bytes = (try? readFile(directory.keyringPath, limit: 65_536)) ?? []
                return NodeKeys(decoding: bytes)?.keyring.keys == [second]
            }
            // The unit file still names the old key's file.
            #expect(try directory.keys(importing: file, mayCreate: false).keyring.newest == second)
            let other = try home.file("other.key", try ClusterKey.random())
            let error = #expect(throws: CoterieError.self) {
                _ = try directory.keys(importing: other, mayCreate: false)
            }
            #expect(error?.code == .notAllowed && error?.hint?.contains(directory.keyPath) == true)
        }
    }

    @Test func aCrashBetweenTheTwoFilesChangesNothing() throws {
        try onLoop { loop in
            let home = Home()
            let directory = try home.directory()
            let kept = try directory.keys(importing: nil, mayCreate: true)
            let controller = KeyController(loop: loop, directory: directory.path, keys: kept)
            try home.rotate(controller)
            controller.follow(home.machine.keys)
            await until(loop, "nothing is written") {
                (try? KeyFile.read(directory.keyPath)) == controller.keyring.newest
            }
            try KeyFile.write(kept.keyring.newest, to: directory.keyPath)
            #expect(try directory.keys(importing: nil, mayCreate: false).keyring.keys == controller.keyring.keys)
            #expect(try KeyFile.read(directory.keyPath) == controller.keyring.newest)
            // If the second file is damaged, the node has the newest key, and learns the others again.
            try writeFileDurably(directory.keyringPath, [1, 2, 3], mode: 0o600)
            let bare = KeyController(
                loop: loop, directory: directory.path, keys: try directory.keys(importing: nil, mayCreate: false))
            #expect(bare.keyring.older.isEmpty)
            bare.follow(home.machine.keys)
            #expect(bare.keyring.bytes == controller.keyring.bytes)
        }
    }

    @Test func aNodeThatWasAwayTooLongGetsTheNewKeyByHand() throws {
        try onLoop { loop in
            let home = Home()
            let directory = try home.directory()
            let kept = try directory.keys(importing: nil, mayCreate: true)
            let away = KeyController(loop: loop, directory: directory.path, keys: kept)
            let running = KeyController(loop: loop, directory: home.scratch.path, keys: kept)
            try home.rotate(running)
            running.follow(home.machine.keys)
            home.machine.expire(now: 60_000)
            var log: [String] = []
            away.onLog = { _, text in log.append(text) }
            away.follow(home.machine.keys)
            away.follow(home.machine.keys)
            #expect(log.count == 1 && log.first?.contains(running.keyring.newest.name) == true, "\(log)")
            try KeyFile.write(running.keyring.newest, to: directory.keyPath)
            let back = KeyController(
                loop: loop, directory: directory.path, keys: try directory.keys(importing: nil, mayCreate: false))
            #expect(back.keyring.keys == [running.keyring.newest])
            back.follow(home.machine.keys)
            #expect(back.keyring.issuerNames == running.keyring.issuerNames)
            #expect(try back.keyring.secretBox().open(kept.keyring.secretBox().seal([7])) == [7])
        }
    }
}
