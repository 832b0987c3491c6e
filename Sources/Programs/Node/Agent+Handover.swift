// Answers the admin request `handover`, which reports what is still on a node that is being drained, is leaving, or is
// becoming a worker. Only that node knows its logs and images, so other nodes forward the request to it.
import CentralLogs
import Client
import Model
import NodeCore
import NodeDocuments
import NodeFiles
import Protocol
import Wire

extension Agent {
    private struct Stores {
        var logBytes: Int = 0
        var images: [String] = []
        var blocker: String?
    }

    /// Checks whether this node, which is changing from a full member to a worker node, has copied all its logs and
    /// images to other nodes. If so, records that on disk and tells the core. Called twice a second.
    func followHandover() {
        guard core.givesUpCopies(directory.id), core.isCurrent else { return }
        askStores { [weak self] stores in
            guard let self, stores.logBytes == 0, stores.images.isEmpty, !hasHandedOver, options.isWorker else {
                return
            }
            hasHandedOver = true
            do { try WorkerFile.write(in: directory.path) } catch { log(.warning, "\(error)") }
            input(.handedOver)
        }
    }

    func answerHandover(_ order: JSONValue, _ id: RequestID) {
        let name: String = order["node"]?.stringValue ?? ""
        guard let node = core.member(toRemove: name) else {
            let error: CoterieError = CoterieError(
                .notFound, "there is no member \(name)", hint: "see: coterie members")
            return clients.respond(id, .failure(error))
        }
        func respond(_ members: [JSONValue.Member]) { clients.respond(id, .success(JSONValue.object(members).utf8)) }
        guard node != directory.id else {
            guard core.givesUpCopies(node), core.isCurrent else { return respond(core.handoverMembers(of: node)) }
            return askStores { [self] stores in
                respond(
                    core.handoverMembers(of: node) + [
                        .init("logBytes", JSONValue(stores.logBytes)),
                        .init("images", .array(stores.images.map { .string($0) })),
                        .init("obstacle", JSONValue(stores.blocker)),
                    ])
            }
        }
        guard order["forwarded"] != true, core.givesUpCopies(node), let member = core.membership.member(node),
            member.state.isPresent
        else { return respond(core.handoverMembers(of: node)) }
        let peers = PeerClients(loop: loop, origin: member.name, timeout: .seconds(5))
        let other: ClusterClient = peers.client(at: member.address, key: broker.key)
        other.admin(["verb": "handover", "node": .string(node.description), "forwarded": true]) { [self] answer in
            peers.close()
            switch answer {
            case .success(let document): respond(document.objectValue ?? [])
            case .failure(let error):
                respond(
                    core.handoverMembers(of: node) + [
                        .init("obstacle", .string("it does not answer: \(error.message)"))
                    ])
            }
        }
    }

    private func askStores(then: @escaping (Stores) -> Void) {
        followLogs()
        var stores = Stores(images: imageHandover.follow(core.images ?? [], homes: core.homes))
        stores.blocker = stores.images.isEmpty ? nil : imageHandover.blocker
        func askContent() {
            guard let content = scatter.content else { return then(stores) }
            content.askBlocker(on: loop) { blocker in
                stores.blocker = blocker ?? stores.blocker
                then(stores)
            }
        }
        guard let logs else { return askContent() }
        logs.askUnsafe(on: loop) { bytes, blocker in
            stores.logBytes = bytes
            if bytes > 0 { stores.blocker = blocker ?? stores.blocker }
            askContent()
        }
    }
}
