// The TLS client flags of the containers that Coterie supplies to pods.
import ArgumentParser
import Model
import PatternKit

package struct TLSFlags: ParsableArguments {
    @Option(
        help: ArgumentHelp("The certificate authorities to trust (default: the system's).", valueName: "file"),
        completion: .file())
    var tlsCa: String?
    @Option(help: ArgumentHelp("A client certificate.", valueName: "file"), completion: .file())
    var tlsCert: String?
    @Option(help: ArgumentHelp("The key of the client certificate.", valueName: "file"), completion: .file())
    var tlsKey: String?
    @Option(help: ArgumentHelp("The name in the server's certificate (default: its host).", valueName: "name"))
    var tlsServerName: String?

    package init() {}

    /// Nil if none of the flags is given.
    package func options() throws(CoterieError) -> ClientTLSOptions? {
        guard tlsKey == nil || tlsCert != nil else { throw CoterieError(.badInput, "--tls-key needs --tls-cert") }
        // An empty name would turn the check of the name off.
        guard tlsServerName != "" else { throw CoterieError(.badInput, "--tls-server-name is empty") }
        var options = ClientTLSOptions(authorities: tlsCa)
        options.certificate = tlsCert
        options.key = tlsKey
        options.serverName = tlsServerName
        return options == ClientTLSOptions() ? nil : options
    }
}
