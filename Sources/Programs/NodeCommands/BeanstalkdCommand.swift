// `coterie beanstalkd`: one self-contained node with the command line and signals of beanstalkd.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Queues
import Transport

package struct BeanstalkdCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "beanstalkd",
        abstract: "One self-contained node that speaks beanstalkd's protocol, with its command line.",
        discussion: """
            Without -b the jobs go with the process. With it, they are always on disk before they are acknowledged. SIGUSR1 starts \
            drain mode, in which every put is refused. A socket passed by systemd replaces -l and -p.

            coterie beanstalkd -l 127.0.0.1 -p 11300 -b /var/lib/coterie-queue
            """)
    @Option(name: .customShort("l"), help: "The address to listen on.") var listen: String = "127.0.0.1"
    @Option(name: .customShort("p"), help: "The port.") var port: UInt16 = 11_300
    @Option(name: .customShort("b"), help: "The directory that keeps the jobs.") package var directory: String?
    @Option(name: .customShort("z"), help: ArgumentHelp("The maximum job size (default 65535).", valueName: "bytes"))
    var jobBytes: UInt64?
    @Option(name: .customShort("u"), help: "Become this user and its group after binding the port.") var user: String?
    @Option(name: .customShort("f"), help: "Accepted, without effect.") var syncMilliseconds: Int?
    @Option(name: .customShort("s"), help: ArgumentHelp("Accepted, without effect.", valueName: "bytes"))
    var segmentBytes: UInt64?
    @Flag(name: .customShort("F"), help: "Accepted, without effect.") var neverSync = false
    @Flag(name: .customShort("c"), help: "Accepted, without effect.") var compaction = false
    @Flag(name: .customShort("n"), help: "Accepted, without effect.") var noCompaction = false
    @Flag(name: .customShort("v"), help: "Show the version.") var showsVersion = false
    @Flag(name: .customShort("V"), help: "Log more; may be repeated.") var verbose: Int
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    /// Splits combined flags and attached values as getopt does: `-Vp11300` becomes `-V -p 11300`.
    package static func separating(_ words: [String]) -> [String] {
        var result: [String] = []
        var isValue = false
        for word in words {
            guard !isValue, word.count > 1, word.hasPrefix("-"), !word.hasPrefix("--") else {
                result.append(word)
                isValue = false
                continue
            }
            var letters = word.dropFirst()
            while let letter = letters.popFirst() {
                result.append("-\(letter)")
                guard "lpbzufs".contains(letter) else { continue }
                isValue = letters.isEmpty
                if !isValue { result.append(String(letters.hasPrefix("=") ? letters.dropFirst() : letters)) }
                break
            }
        }
        return result
    }

    package func run() throws {
        guard !showsVersion else { return writeOut("beanstalkd 1.12+coterie.\(programVersion)\n") }
        if let directory { try BeanstalkdCommand.refuseBinlog(in: directory) }
        raiseDescriptorLimit()
        let queue = try listener()
        if let user { try BeanstalkdCommand.become(user) }
        let data = try directory.map(absolutePath) ?? makeTemporaryDirectory()
        defer { if directory == nil { removeRecursively(data) } }
        var options = AgentOptions(name: hostName(), bind: .loopback(port: 0), dataDirectory: data, programs: .found)
        options.version = programVersion
        options.queue = queue
        // As with beanstalkd, everyone who can connect may use the queues.
        options.queueUsers = .any
        options.logLevel = verbose > 0 ? .debug : .warning
        if let jobBytes {
            options.queueJobBytes = min(Int(clamping: jobBytes), QueueLimits.bodyBytes)
            if jobBytes > QueueLimits.bodyBytes {
                writeError("coterie: -z \(jobBytes): the maximum job size was set to \(QueueLimits.bodyBytes)")
            }
        }
        try AgentRun.run(options, signals: [SIGUSR1: { $0.refusePuts() }])
    }

    private func listener() throws(CoterieError) -> AgentOptions.QueueListener {
        if environment("LISTEN_PID") == "\(getpid())", let count = environment("LISTEN_FDS"), count != "0" {
            if count != "1" { writeError("coterie: \(count) sockets were passed; only the first is used") }
            for name in ["LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"] { unsetenv(name) }
            _ = fcntl(3, F_SETFD, FD_CLOEXEC)
            return .descriptor(3)
        }
        let text =
            listen.hasPrefix("unix:")
            ? listen : listen.contains(":") && !listen.hasPrefix("[") ? "[\(listen)]:\(port)" : "\(listen):\(port)"
        let address = try resolveAddress(text, for: "-l")
        guard user != nil, !listen.hasPrefix("unix:") else { return .at(address) }
        // Bind the port now, because the user given with `-u` may not be allowed to bind it.
        do throws(UVError) {
            let socket = try TCPSocket(for: address.host)
            try socket.setOption(SOL_SOCKET, SO_REUSEADDR, to: 1)
            try socket.bind(to: address)
            return .descriptor(socket.descriptor)
        } catch {
            throw CoterieError(.failed, "cannot bind the queue port \(address): \(error)")
        }
    }

    private static func become(_ user: String) throws(CoterieError) {
        guard let entry = getpwnam(user)?.pointee else {
            throw CoterieError(.badInput, "-u \(user): there is no such user")
        }
        guard entry.pw_uid != geteuid() else { return }
        guard initgroups(user, entry.pw_gid) == 0, setgid(entry.pw_gid) == 0, setuid(entry.pw_uid) == 0 else {
            throw CoterieError(
                .notAllowed, "-u \(user): cannot become this user: \(String(cString: strerror(errno)))",
                hint: "start as root, or leave out -u")
        }
    }

    /// Refuses a directory that holds beanstalkd's binlog. Starting with empty queues there would look like the loss of
    /// all jobs.
    private static func refuseBinlog(in directory: String) throws(CoterieError) {
        let names = directoryEntries(directory)
        guard names.contains(where: { $0.hasPrefix("binlog.") && UInt64($0.dropFirst(7)) != nil }) else { return }
        let error = CoterieError(
            .badInput, "\(directory) holds the binlog of a real beanstalkd, which Coterie cannot read",
            hint: "give -b a new directory NEW, run beanstalkd on the old one, and move its jobs with: "
                + "coterie --address unix:NEW/agent.sock queue import HOST:PORT")
        // Only warn if a Coterie node has run here already, as earlier releases allowed: the directory may hold that
        // node's jobs too.
        guard names.contains("identity") else { throw error }
        writeError("coterie: \(error)")
    }
}
