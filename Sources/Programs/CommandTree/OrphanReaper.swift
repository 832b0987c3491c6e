// Process 1 of a container inherits all orphans, as on Kubernetes. The event loop reaps only its own children, so each job
// could leave a zombie until no process can start. Process 1 therefore runs the command as its child, and only reaps.
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Transport

enum OrphanReaper {
    /// The commands that keep starting users' programs. An agent leaves that to `coterie-init`, which reaps.
    private static let commands: Set<String> = [
        "worker", "work", "elect", "root", "leaf", "service-root", "service-leaf", "adapter",
    ]

    /// Returns only if no reaper is needed.
    static func runIfNeeded(for command: String) throws(CoterieError) {
        guard getpid() == 1, commands.contains(command) else { return }
        var (awaited, earlier) = (sigset_t(), sigset_t())
        for number in [SIGCHLD, SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2] { sigaddset(&awaited, number) }
        pthread_sigmask(SIG_BLOCK, &awaited, &earlier)
        let child: pid_t = try spawnSelf(mask: &earlier)
        while true {
            var info = siginfo_t()
            let number: Int32 = sigwaitinfo(&awaited, &info)
            // A positive code means that the terminal has sent the signal, and to the child too.
            if number > 0, number != SIGCHLD, info.si_code <= 0 { kill(child, number) }
            var status: Int32 = 0
            while case let ended = waitpid(-1, &status, WNOHANG), ended > 0 {
                let fatalSignal: Int32 = status & 0x7F
                if ended == child { _exit(fatalSignal == 0 ? status >> 8 : 128 + fatalSignal) }
            }
        }
    }

    private static func spawnSelf(mask: inout sigset_t) throws(CoterieError) -> pid_t {
        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        posix_spawnattr_setsigmask(&attributes, &mask)
        posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK))
        var child: pid_t = 0
        let program: String = AgentOptions.Programs.ownProgram
        let code: Int32 = posix_spawn(
            &child, program, nil, &attributes, processArguments().map { strdup($0) } + [nil], environ)
        guard code == 0 else { throw CoterieError(.failed, "cannot start \(program): \(errnoText(code))") }
        return child
    }
}
