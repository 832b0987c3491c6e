// What the user's ssh configuration says about a host, according to `ssh -G`.
import CommandKit
import EventLoop
import Glibc
import Model

struct SSHSettings {
    private(set) var hostName: String = ""
    private(set) var hasConnectTimeout: Bool = true
    private(set) var hasProxy: Bool = false
    /// Whether a master connection of the user runs for this host.
    private(set) var hasMaster: Bool = false
    /// Whether one may run for a jump host.
    private(set) var mayJumpThroughMaster: Bool = false

    init() {}

    init(of host: SSHHost, loop: EventLoop) async {
        let own: [Substring: Substring] = await SSHSettings.values(of: host.destination, loop: loop)
        hostName = String(own["hostname"] ?? "")
        hasConnectTimeout = own["connecttimeout"] != "none"
        hasProxy = own["proxyjump"] != nil || own["proxycommand"] != nil
        hasMaster = own["controlpath"].flatMap { try? UnixSocket.connect(to: String($0)) }.map { close($0) } != nil
        mayJumpThroughMaster = hasProxy && own["controlpath"] != nil
        for hop in own["proxyjump"]?.split(separator: ",") ?? [] where !mayJumpThroughMaster {
            mayJumpThroughMaster = await SSHSettings.values(of: "ssh://" + hop, loop: loop)["controlpath"] != nil
        }
    }

    static func values(of destination: String, loop: EventLoop) async -> [Substring: Substring] {
        let options = ChildProcess.Options(capturing: "ssh", ["-G", "-T", "--", destination])
        let outcome: ProgramOutcome = await ProgramRun.outcome(of: options, timeout: .seconds(10), loop: loop)
        let pairs: [[Substring]] = outcome.outputText.split(separator: "\n").map {
            $0.split(separator: " ", maxSplits: 1)
        }
        return Dictionary(pairs.filter { $0.count == 2 }.map { ($0[0], $0[1]) }) { first, _ in first }
    }
}
