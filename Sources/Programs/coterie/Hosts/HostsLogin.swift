// The login that `coterie up --hosts` keeps on the machine where it is typed.
import Client
import EventLoop
import Model
import Node
import Security
import Transport
import Wire

struct HostsLogin {
    /// The connection to a member.
    let contact: HostLink
    let loop: EventLoop

    /// Renews the cluster's login, or makes a new one, and chooses it.
    func obtain(for record: HostsRecord) async throws(CoterieError) -> SavedLogin {
        let token: AccessToken = try AccessToken(try await contact.ask(.loginToken).string("token"), kind: .login)
        if var login = try? SavedLogin.named(record.name), login.id == hexadecimal(token.cluster),
            let key = try? KeyFile.readAccess(login.keyFile) as? CredentialKey,
            let renewal = try? await contact.ask(.renewLogin, ["credential": .string(key.id.description)])
        {
            let client: ClusterClient = ClusterClient(
                loop: loop, endpoints: token.addresses, key: key, origin: "the login",
                timeout: Invocation.options.timeout)
            defer { client.close() }
            if let members = try? await client.query(.members) {
                login.expires = renewal.string("expires")
                login.addresses = token.addresses.map(\.description)
                login.consoles = SavedLogin.consoles(in: members)
                try login.write()
                try ChosenCluster.choose(login.name)
                return login
            }
        }
        do { return try await token.logIn(as: record.name.isEmpty ? nil : record.name, loop: loop) } catch {
            throw CoterieError(
                error.code, "this machine cannot log in to the nodes: \(error.message)",
                hint: "open their ports for TCP from here, or run this command on one of the hosts")
        }
    }
}
