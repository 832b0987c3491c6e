// The order `handover` tells what is still on a node that is drained, leaves, or becomes a worker. Only the node itself knows its
// logs and images, so other nodes pass the question on.
import CentralLogs
import Client
import Model
import NodeCore
import Protocol
import Wire

extension Agent {
    private struct Stores {
        var logBytes: Int = 0
        var images: [String] = []
        var obstacle: String?
    }

    /// Called twice a second.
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
                        .init("obstacle", JSONValue(stores.obstacle)),
                    ])
            }
        }
        guard order["forwarded"] != true, core.givesUpCopies(node), let member = core.membership.member(node),
            member.state.isPresent
        else { return respond(core.handoverMembers(of: node)) }
        let other: ClusterClient = ClusterClient(
            loop: loop, endpoints: [member.address], key: broker.key, origin: member.name, timeout: .seconds(5))
        other.stayWithGivenNodes()
        other.admin(["verb": "handover", "node": .string(node.description), "forwarded": true]) { [self] answer in
            other.close()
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
        var stores: Stores = Stores(images: imageHandover.follow(core.images ?? [], homes: core.homes))
        stores.obstacle = stores.images.isEmpty ? nil : imageHandover.obstacle
        func askContent() {
            guard let content = scatter.content else { return then(stores) }
            content.askObstacle(on: loop) { obstacle in
                stores.obstacle = obstacle ?? stores.obstacle
                then(stores)
            }
        }
        guard let logs else { return askContent() }
        logs.askUnsafe(on: loop) { bytes, obstacle in
            stores.logBytes = bytes
            if bytes > 0 { stores.obstacle = obstacle ?? stores.obstacle }
            askContent()
        }
    }
}
