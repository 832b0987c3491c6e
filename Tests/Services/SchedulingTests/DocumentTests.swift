import Model
import Scheduling
import Testing
import Wire

@Suite struct DocumentTests {
    typealias Fixture = SchedulingFixture

    private func names(_ id: NodeID) -> (name: String, hostIP: String)? {
        id == Fixture.node(1) ? ("n1", "10.0.0.1") : nil
    }

    private func condition(_ document: JSONValue, _ type: String) -> JSONValue? {
        document["status"]?["conditions"]?.arrayValue?.first { $0["type"]?.stringValue == type }
    }

    @Test func aRunningPodIsDescribedAsKubernetesDoes() throws {
        var record = PodRecord(
            spec: Fixture.spec("web"), uid: 42, node: Fixture.node(1), owner: .pattern(kind: "WorkQueue", name: "q"))
        record.spec.labels = ["app": "web"]
        record.status = PodStatus(
            phase: .running,
            containers: [
                ContainerStatus(name: "setup", state: .terminated(exitCode: 0, reason: "Completed"), isInit: true),
                ContainerStatus(name: "main", state: .running, ready: true, restartCount: 2),
            ], sandbox: "namespaces")
        record.statusNode = Fixture.node(1)
        let document = SchedulingMachine().podDocument(record, node: names)
        #expect(document["kind"] == "Pod")
        #expect(document["metadata"]?["name"] == "web")
        #expect(document["metadata"]?["uid"] == "42")
        #expect(document["metadata"]?["labels"]?["app"] == "web")
        #expect(document["metadata"]?["ownerReferences"]?.arrayValue?.first?["kind"] == "WorkQueue")
        #expect(document["spec"]?["nodeName"] == "n1")
        #expect(document["spec"]?["terminationGracePeriodSeconds"] == 30)
        #expect(document["status"]?["phase"] == "Running")
        #expect(document["status"]?["hostIP"] == "10.0.0.1")
        #expect(document["status"]?["podIP"] == "127.0.0.1")
        #expect(condition(document, "Ready")?["status"] == "True")
        #expect(
            document["status"]?["containerStatuses"]?.text()
                == #"[{"name":"main","image":"localhost/host","state":{"running":{}},"ready":true,"restartCount":2,"role":"app"}]"#
        )
        #expect(document["status"]?["initContainerStatuses"]?.arrayValue?.count == 1)
        record.spec.hostNetwork = true
        #expect(SchedulingMachine().podDocument(record, node: names)["status"]?["podIP"] == "10.0.0.1")
    }

    @Test(arguments: [("Error", "ended"), ("OOMKilled", "was killed at its memory limit")])
    func aWaitSaysWhetherTheContainerRanOutOfMemory(reason: String, end: String) throws {
        var fixture = Fixture()
        fixture.create("job")
        fixture.bind("job", to: 1)
        let pod = try #require(fixture.pod("job"))
        let exit = ContainerExit(code: 137, reason: reason, startedAt: 1, finishedAt: 2)
        let container = ContainerStatus(name: "main", state: .waiting(reason: "CrashLoopBackOff"), lastExit: exit)
        let report = PodReport(
            name: "job", uid: pod.uid, generation: pod.generation, node: Fixture.node(1),
            status: PodStatus(phase: .running, containers: [container]), gone: false)
        fixture.apply(.report([report]))
        #expect(
            fixture.machine.waits(ofPods: ["job"]).map(\.text) == [
                "the container main \(end) with exit code 137, and is restarted"
            ])
    }

    @Test func aCrashingContainerIsDescribedWithItsLastExit() {
        var record = PodRecord(spec: Fixture.spec("web"), uid: 42, node: Fixture.node(1))
        record.status = PodStatus(
            phase: .running,
            containers: [
                ContainerStatus(
                    name: "main", state: .waiting(reason: "CrashLoopBackOff"), restartCount: 1,
                    lastExit: ContainerExit(
                        code: 3, reason: "Error", startedAt: 1_797_495_845_678, finishedAt: 1_797_495_846_000))
            ], startedAt: 1_797_495_840_000)
        let status = SchedulingMachine().podDocument(record, node: names)["status"]
        #expect(status?["startTime"] == "2026-12-17T08:24:00Z")
        #expect(
            status?["containerStatuses"]?.arrayValue?.first?["lastState"]?.text()
                == #"{"terminated":{"exitCode":3,"reason":"Error","startedAt":"2026-12-17T08:24:05Z","finishedAt":"2026-12-17T08:24:06Z"}}"#
        )
    }

    @Test func aPendingPodTellsWhy() {
        var record = PodRecord(spec: Fixture.spec("web"), uid: 1)
        record.pendingReasons = ["0 of 1 nodes can take it", "node n1 is cordoned"]
        let document = SchedulingMachine().podDocument(record, node: names)
        #expect(document["status"]?["message"] == "0 of 1 nodes can take it; node n1 is cordoned")
        #expect(document["status"]?["waiting"] == ["0 of 1 nodes can take it", "node n1 is cordoned"])
        #expect(condition(document, "PodScheduled")?["status"] == "False")
        #expect(condition(document, "PodScheduled")?["reason"] == "Unschedulable")
        #expect(condition(document, "Ready")?["status"] == "False")
        #expect(document["spec"]?["nodeName"] == nil)
    }

    @Test func aCompletedPodIsNotReadyBecauseItIsDone() {
        var record = PodRecord(spec: Fixture.spec("job"), uid: 1, node: Fixture.node(1))
        record.status = PodStatus(
            phase: .succeeded,
            containers: [ContainerStatus(name: "main", state: .terminated(exitCode: 0, reason: "Completed"))])
        let document = SchedulingMachine().podDocument(record, node: names)
        #expect(condition(document, "Ready")?["reason"] == "PodCompleted")
        #expect(condition(document, "Initialized")?["status"] == "True")
    }

    @Test func contentsOfFilesAreNotShown() {
        var spec = Fixture.spec("web")
        spec.volumes = [
            Volume(name: "old", source: .files(["password": Array("hunter2".utf8)])),
            Volume(
                name: "secret",
                source: .files(["password": Array("hunter2".utf8)], from: FileOrigin(ConfigReference(.secret, "db")))),
            Volume(name: "h", source: .hostPath("/x", type: nil)),
            Volume(name: "e", source: .emptyDir(inMemory: true, sizeLimit: 5)),
        ]
        spec.containers[0].environment = [
            EnvironmentVariable(name: "PW", value: .key("password", ConfigReference(.secret, "db"), value: "hunter2")),
            EnvironmentVariable(name: "URL", value: .key("url", ConfigReference(.configMap, "app"), value: "http://x")),
        ]
        let record = PodRecord(spec: spec, uid: 1, node: Fixture.node(1))
        let text = SchedulingMachine().podDocument(record, node: names).text()
        #expect(
            text.contains(
                #"{"name":"old","configMap":{"name":"web.old","items":[{"key":"password","path":"password"}]}}"#))
        #expect(text.contains(#"{"name":"secret","secret":{"secretName":"db"}}"#))
        #expect(text.contains(#"{"name":"PW","valueFrom":{"secretKeyRef":{"name":"db","key":"password"}}}"#))
        #expect(text.contains(#"{"name":"URL","valueFrom":{"configMapKeyRef":{"name":"app","key":"url"}}}"#))
        #expect(
            text.contains(
                #"{"name":"h","hostPath":{"path":"/x"}},{"name":"e","emptyDir":{"medium":"Memory","sizeLimit":"5"}}"#))
        #expect(!text.contains("hunter2"))
    }

    @Test func listsAreSortedByName() {
        var world = Fixture()
        for name in ["b", "a", "c"] { world.create(name) }
        let list = world.machine.podListDocument(node: names)
        #expect(list["kind"] == "PodList")
        #expect(list["items"]?.arrayValue?.compactMap { $0["metadata"]?["name"]?.stringValue } == ["a", "b", "c"])
    }

    /// Its root had not begun to count: it said 0 of 0.
    @Test func aJobThatWasCancelledEarlyKnowsItsShards() throws {
        var world = Fixture()
        for (id, sharder, total) in [("a", "index 200", 200), ("b", "shards 7", 7), ("c", "lines 5", 0)]
            as [(String, String, Int64)]
        {
            world.apply(.createGather(GatherDefinition(id: id, sharder: sharder), pods: [Fixture.spec("\(id)-root")]))
            func shards() throws -> JSONValue? {
                world.machine.gatherDocument(try #require(world.machine.gather(id)))["shards"]
            }
            #expect(try shards()?["total"]?.intValue == total)
            #expect(try shards()?["pending"]?.intValue == total)
            world.apply(.cancelGather(id: id))
            #expect(try shards()?["total"]?.intValue == total)
            #expect(try shards()?["cancelled"]?.intValue == total)
        }
    }

    @Test func aJobTellsWhyItsPodsWait() throws {
        var world = Fixture()
        let pods = ["g-root", "g-leaf-0", "g-leaf-1"]
        world.apply(.createGather(GatherDefinition(id: "g", sharder: "index 2"), pods: pods.map { Fixture.spec($0) }))
        world.bind("g-root", to: 1)
        _ = world.machine.takeChangedGathers()
        let reasons = ["0 of 1 nodes can take it", "node n1 has no tag gpu=1"]
        for name in pods.dropFirst() {
            let uid = try #require(world.pod(name)).uid
            world.apply(.explain([PodExplanation(name: name, uid: uid, reasons: reasons)]))
        }
        func waiting() throws -> JSONValue? {
            world.machine.gatherDocument(try #require(world.machine.gather("g")))["waiting"]
        }
        #expect(try waiting() == .array(reasons.map { .string($0) }))
        #expect(world.machine.takeChangedGathers() == ["g"], "whoever watches the job hears of it")
        world.bind("g-leaf-0", to: 1)
        world.bind("g-leaf-1", to: 1)
        #expect(try waiting() == nil)
    }

    @Test func aGathersDocumentIsThatOfTheContractAndMore() throws {
        var world = Fixture()
        world.apply(
            .createGather(
                GatherDefinition(id: "g", leaf: "wc", sharder: "lines 5", parallel: 3), pods: [Fixture.spec("g-root")]))
        let gather = try #require(world.machine.gather("g"))
        let document = world.machine.gatherDocument(gather)
        #expect(
            document.objectValue?.prefix(9).map(\.key) == [
                "id", "state", "shards", "retried", "hedged", "milliseconds", "bytesIn", "bytesOut", "failures",
            ])
        #expect(document["leaf"] == "wc")
        #expect(document["merge"] == .null)
        #expect(document["pods"]?.text() == #"["g-root"]"#)
        #expect(world.machine.gathers.count == 1)
    }
}
