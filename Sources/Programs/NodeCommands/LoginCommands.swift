// `coterie login`, `logout` and `use`: remote clusters that this user has saved, and which cluster commands reach.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Security
import Transport
import Wire

package struct LoginCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "login", abstract: "Save a remote cluster, and use it from now on.",
        discussion: """
            Exchanges the token for a credential with the token's role. Commands and client libraries then reach the cluster without \
            an address or a key. --address replaces the addresses in the token, for a cluster behind NAT.

            coterie login LOGIN-TOKEN
            coterie login --name production - <token.txt
            """)

    @Argument(help: "A login token from `coterie init` or `coterie token login`; - reads standard input.")
    var token: String
    @Option(help: "The name to save it under (default: the cluster's name, or the next that is free).") var name:
        String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let token = try AccessToken.read(token, kind: .login)
        let id = hexadecimal(token.cluster)
        let known = SavedLogin.names.compactMap { try? SavedLogin.named($0) }.filter { $0.id == id }.map(\.name)
        if let name {
            try AgentCommand.checkName(name, what: "--name")
            guard known.contains(name) || ClusterRegistry.freeName(name, among: ClusterRegistry.read()) == name else {
                throw CoterieError(
                    .conflict, "another cluster is called \(name)", hint: "choose another --name; see: coterie clusters"
                )
            }
        }
        let wanted = name ?? known.first
        try Invocation.runLoop { loop in
            let login: SavedLogin = try await token.logIn(as: wanted, loop: loop)
            Invocation.show(login.document(isCurrent: true)) { _ in
                "logged in to \(login.name) as \(login.role) until \(login.expires)\n"
            }
            warnOfOverride(of: login.name)
        }
    }
}

extension AccessToken {
    /// Redeems a login token, saves the login under this name or a free one, and chooses it.
    package func logIn(as wanted: String?, loop: EventLoop) async throws(CoterieError) -> SavedLogin {
        let holder = "\(environment("USER") ?? "uid\(geteuid())")@\(hostName())"
        let grant = try await redeem(name: holder, loop: loop).grant
        let cluster: String = grant["cluster"]?.string("name") ?? ""
        try AgentCommand.checkName(cluster, what: "the cluster's name")
        guard let key = CredentialKey(text: grant.string("key")) else {
            throw CoterieError(.failed, "the node's answer contains no key")
        }
        var login = SavedLogin(
            name: wanted ?? ClusterRegistry.freeName(cluster, among: ClusterRegistry.read()), cluster: cluster,
            id: hexadecimal(self.cluster), role: grant.string("role"), expires: grant.string("expires"),
            given: AccessToken.givenAddresses?.parts ?? [],
            addresses: grant.list("addresses").compactMap(\.stringValue))
        try makeDirectory(SavedLogin.directory, mode: 0o700)
        try KeyFile.write(key, to: login.keyFile)
        if let authority = grant["authority"]?.stringValue {
            try writeFileDurably(login.authorityFile, Array(authority.utf8), mode: 0o600)
        }
        login.consoles = grant.list("consoles").compactMap(\.stringValue)
        try login.write()
        try ChosenCluster.choose(login.name)
        return login
    }
}

extension SavedLogin {
    package func document(isCurrent: Bool) -> JSONValue {
        [
            "name": .string(name), "current": .bool(isCurrent), "role": .string(role), "expires": .string(expires),
            "addresses": .array((given + addresses).map { .string($0) }),
        ]
    }
}

package func warnOfOverride(of name: String) {
    for variable in ["COTERIE_ADDRESS", "COTERIE_CLUSTER", "COTERIE_KEY_FILE"] {
        guard let value = environment(variable), value != name else { continue }
        writeError("coterie: \(variable) overrides this choice; unset it to use \(name)")
    }
}

package struct LogoutCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "logout", abstract: "Forget a remote cluster.",
        discussion: """
            Deletes its key on this machine. A copy of the key stays valid until it expires or an admin revokes the credential.

            coterie logout production
            """)

    @Argument(help: "The cluster's name; see `coterie clusters`.") var name: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard let login = try SavedLogin.named(name) else {
            throw CoterieError(.notFound, "there is no login \(name)", hint: "see: coterie clusters")
        }
        if ChosenCluster.name == name { try ChosenCluster.choose(nil) }
        try login.remove()
        Invocation.show(["name": .string(name)]) { _ in "logged out of \(name)\n" }
    }
}

package struct UseCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "use", abstract: "Choose the cluster that commands reach.",
        discussion: """
            A local cluster of `coterie up`, or a remote one of `coterie login`. Both of these commands choose their cluster too.

            coterie use production
            coterie use --none
            """)

    @Argument(help: "The cluster's name; see `coterie clusters`.") var name: String?
    @Flag(help: "Choose none: commands reach the last local cluster, or this host's agent.") var none = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard (name == nil) == none else {
            throw CoterieError(.badInput, "use: name a cluster, or pass --none", hint: "see: coterie clusters")
        }
        if let name, !ClusterRegistry.read().contains(where: { $0.name == name && $0.isAlive }),
            try SavedLogin.named(name) == nil
        {
            throw CoterieError(
                .notFound, "no local cluster \(name) runs, and no login has that name", hint: "see: coterie clusters")
        }
        try ChosenCluster.choose(name)
        Invocation.show(["current": JSONValue(name)]) { _ in name.map { "using \($0)\n" } ?? "no cluster is chosen\n" }
        if let name { warnOfOverride(of: name) }
    }
}
