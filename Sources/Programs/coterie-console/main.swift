// `coterie-console` serves the HTTP API and the web console. `coterie agent --http` starts and watches it
// as a separate process, so that no HTTP is parsed in the process that runs consensus. The console gets all data from
// the agent, as any client does. A program in a pod can start a console of its own: see ``Entrance``.
import EventLoop
import Glibc
import Model
import Transport

signal(SIGPIPE, SIG_IGN)

func fail(_ error: CoterieError) -> Never {
    let line = Array("coterie-console: \(error)\n".utf8)
    _ = line.withUnsafeBytes { write(2, $0.baseAddress, $0.count) }
    exit(error.code == .badInput ? 2 : 1)
}

do throws(CoterieError) {
    let options = try ConsoleOptions(arguments: Array(processArguments().dropFirst()))
    if options.wantsHelp {
        print(ConsoleOptions.usage)
        exit(0)
    }
    let loop: EventLoop
    do throws(UVError) { loop = try EventLoop() } catch {
        throw CoterieError(.failed, "cannot start an event loop: \(error)")
    }
    let entrance: Entrance = try Entrance(loop: loop, options: options)
    var certificate: CertificateFiles?
    if let file = options.certificateFile, let keyFile = options.certificateKeyFile {
        certificate = try CertificateFiles(file: file, keyFile: keyFile)
    }
    let overload = Overload(loop: loop)
    let router = try ConsoleRouter(loop: loop, options: options, overload: overload)
    let server = try WebServer(loop: loop, certificate: certificate, overload: overload) { router.serve($0) }
    entrance.open(to: server)
    loop.run()
    withExtendedLifetime(entrance) {}
} catch {
    fail(error)
}
