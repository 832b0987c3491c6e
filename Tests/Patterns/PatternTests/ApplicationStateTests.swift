import Client
import Model
import Testing
import Wire

@testable import LeaderElection

@Suite("The application beside an elector") struct ApplicationStateTests {
    /// Each container is `name role state`.
    private func state(_ containers: String..., wasAsked: Bool = false) -> ApplicationState {
        let list = containers.map { $0.split(separator: " ").map(String.init) }.map { words -> JSONValue in
            [
                "name": .string(words[0]), "role": .string(words[1]), "running": .bool(words[2] == "running"),
                "down": .bool(words[2] == "down"),
            ]
        }
        return ApplicationState(["containers": .array(list)], elector: "elector", wasAsked: wasAsked)
    }

    @Test func onlyContainersThatHaveEndedCount() {
        #expect(state("wait init running", "app app new").down == nil)
        #expect(state("logs sidecar down", "app app running").down == nil)
        #expect(state("web app running", "cron app down").down == "cron")
        #expect(state("migrate init down", "app app new").down == "migrate")
        #expect(state("poll init down", "app app new", wasAsked: true).down == nil)
        #expect(!state("elector sidecar running", "app app down").isAnyRunning)
    }

    @Test func theLeaseIsReleasedOnlyWhenNoProcessCanRelyOnIt() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        let campaign = ElectionCampaign(
            loop: test.loop, service: leases, name: "e", identity: ProgramIdentity(name: "p", holder: 7),
            ttl: .seconds(600), seed: 1, report: test.report)
        campaign.start()
        #expect(test.run { campaign.leads })
        let token = campaign.current?.token

        for _ in 0..<3 { campaign.follow(state("web app running", "cron app down")) }
        #expect(!campaign.leads && leases.view("e")?.holder != nil)
        campaign.follow(state("web app running", "cron app running"))
        #expect(test.run { campaign.leads })
        #expect(campaign.current?.token == token)

        // The application may have restarted and asked since this state was read.
        campaign.follow(state("web app down", "cron app down"))
        #expect(!campaign.leads && leases.view("e")?.holder != nil)
        campaign.follow(state("web app down", "cron app down"))
        #expect(leases.view("e")?.holder == nil)
        campaign.follow(state("web app running", "cron app running"))
        #expect(test.run { campaign.leads })
        #expect(campaign.current?.token != token)
        campaign.stop {}
    }
}
