import Model
import Scheduling
import Testing

/// The workloads whose pods do not simply roll: StatefulSet, DaemonSet, Job and CronJob, and workers that follow a queue.
@Suite struct ControllerTests {
    private func fixture(_ kind: String, _ rules: WorkloadRules) -> WorkloadFixture {
        var web = WorkloadFixture()
        web.definition.id.kind = kind
        web.definition.rules = rules
        return web
    }

    // MARK: - StatefulSet

    @Test func podsOfAStatefulSetStartOneAfterAnotherAndEndInReverse() {
        var web = fixture("StatefulSet", .ordered(OrderedRules()))
        web.apply(3)
        var seen: [[String]] = []
        func note() { if seen.last != web.outline { seen.append(web.outline) } }
        for _ in 0..<30 {
            web.turn()
            note()
        }
        #expect(
            seen == [
                ["0 v1?"], ["0 v1"], ["0 v1", "1 v1?"], ["0 v1", "1 v1"], ["0 v1", "1 v1", "2 v1?"],
                ["0 v1", "1 v1", "2 v1"],
            ])
        seen = []
        web.apply(1)
        for _ in 0..<10 {
            web.turn()
            note()
        }
        #expect(seen == [["0 v1", "1 v1"], ["0 v1"]])
    }

    @Test func aStatefulSetRollsFromTheHighestNumberDownToThePartition() {
        var web = fixture("StatefulSet", .ordered(OrderedRules(partition: 1)))
        web.apply(3)
        web.settle()
        web.apply(3, image: "v2")
        var seen: [[String]] = []
        for _ in 0..<40 {
            web.turn()
            let ready = web.outline.filter { !$0.hasSuffix("?") }
            if seen.last != ready { seen.append(ready) }
        }
        #expect(seen.last == ["0 v1", "1 v2", "2 v2"])
        #expect(seen.contains(["0 v1", "1 v1", "2 v2"]), "one after another")
        #expect(seen.allSatisfy { $0.count >= 2 }, "\(seen)")
    }

    /// The pods below the partition keep their template, and leave a drained node all the same.
    @Test func drainEmptiesANodeOfPodsBelowThePartition() throws {
        var web = fixture("StatefulSet", .ordered(OrderedRules(partition: 2)))
        web.apply(3)
        web.settle()
        web.apply(3, image: "v2")
        web.settle()
        web.home = 2
        web.world.apply(.drain(SchedulingFixture.node(1)))
        web.settle(200)
        #expect(web.outline == ["0 v1", "1 v1", "2 v2"])
        #expect(web.pods.allSatisfy { $0.node == SchedulingFixture.node(2) })
    }

    /// In Kubernetes somebody has to delete the broken pod.
    @Test func aCorrectedTemplateReplacesTheBrokenPod() {
        var web = fixture("StatefulSet", .ordered(OrderedRules()))
        web.apply(3)
        web.settle()
        web.apply(3, image: "bad")
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1", "2 bad?"])
        web.apply(3, image: "v3")
        web.settle()
        #expect(web.outline == ["0 v3", "1 v3", "2 v3"])
    }

    // MARK: - DaemonSet

    @Test func aDaemonSetHasAPodOnEachNodeThatFits() throws {
        var web = fixture("DaemonSet", .everyNode)
        web.definition.maxSurge = .pods(0)
        web.definition.maxUnavailable = .pods(1)
        web.nodes = [1, 2, 3]
        web.apply(1)
        web.settle()
        #expect(web.pods.map(\.name) == ["web-n1", "web-n2", "web-n3"])
        #expect(web.pods.map(\.node) == [1, 2, 3].map { SchedulingFixture.node($0) })
        #expect(web.workload?.replicas == 3)
        web.nodes = [1, 2, 3, 4]
        web.settle()
        #expect(web.ready == 4)
        web.apply(1, image: "v2")
        web.settle()
        #expect(web.lowest == 3, "one at a time")
        #expect(web.outline == ["n1 v2", "n2 v2", "n3 v2", "n4 v2"])
        // A node that is gone has lost its pod, and the pod does not wait for it.
        web.nodes = [1, 2, 3]
        web.world.apply(.nodeDown(SchedulingFixture.node(4)))
        web.settle()
        #expect(web.pods.count == 3 && web.workload?.replicas == 3)
        #expect(web.world.apply(.workload(.scale(web.definition.id, replicas: 9))).error?.code == .badInput)
    }

    // MARK: - Job

    @Test func aJobRunsAFewPodsAtATimeUntilEnoughHaveSucceeded() throws {
        var web = fixture("Job", .job(JobRules(parallelism: 2, isIndexed: true)))
        web.apply(5, image: "ok")
        var most = 0
        for _ in 0..<20 {
            most = max(most, web.pods.count { !$0.status.phase.isTerminal })
            web.turn()
        }
        #expect(most == 2)
        #expect(web.workload?.job?.state == .complete)
        #expect(web.pods.map(\.status.phase) == Array(repeating: .succeeded, count: 5), "the pods stay, for their logs")
        let index = EnvironmentVariable(name: JobRules.indexVariable, value: .literal("4"))
        #expect(web.pods.last?.spec.containers[0].environment == [index])
        #expect(web.apply(5, image: "ok") == .unchanged)
        #expect(web.apply(5, image: "v2").error?.code == .conflict)
        #expect(web.apply(6, image: "ok").error?.code == .conflict)
    }

    /// Whoever deletes a pod has not done its work.
    @Test func aDeletedPodOfAJobCountsNeitherWay() throws {
        var web = fixture("Job", .job(JobRules()))
        web.definition.template.restartPolicy = .never
        web.apply(1)
        web.turn()
        web.turn()
        let pod = try #require(web.pods.first)
        web.world.apply(.deletePods([pod.name]))
        web.report(pod, .succeeded)
        #expect(web.workload?.job?.succeeded == [] && web.workload?.job?.failures == 0)
    }

    @Test func aJobTriesAgainWithGrowingPausesAndThenFails() throws {
        var web = fixture("Job", .job(JobRules(backoffLimit: 3)))
        web.apply(1, image: "done")
        var failures: [Int: UInt64] = [:]
        while web.workload?.job?.state == .running, web.world.now < 600_000 {
            let count = try #require(web.workload?.job?.failures)
            failures[count] = failures[count] ?? web.world.now / 1_000
            web.turn()
        }
        let job = try #require(web.workload?.job)
        #expect(job.state == .failed && job.reason == "BackoffLimitExceeded" && job.failures == 4)
        let times = try (1...3).map { try #require(failures[$0]) }
        // At once, after 10 s, and after 20 s more.
        #expect(times[1] - times[0] <= 2 && (9...12).contains(times[2] - times[1]), "\(times)")
        #expect((28...34).contains(job.ended / 1_000 - times[0]), "\(times), \(job.ended)")
        #expect(web.pods.map(\.status.phase) == [.failed], "the last pod stays, for its logs")
    }

    @Test func aJobThatTakesTooLongIsEndedAndThenDeleted() {
        var web = fixture("Job", .job(JobRules(parallelism: 3, deadlineSeconds: 5, keepSeconds: 10)))
        web.apply(3)
        for _ in 0..<9 { web.turn() }
        #expect(web.workload?.job?.state == .running && web.ready == 3)
        for _ in 0..<4 { web.turn() }
        #expect(web.workload?.job?.reason == "DeadlineExceeded")
        #expect(web.pods.isEmpty)
        for _ in 0..<21 { web.turn() }
        #expect(web.workload == nil)
        #expect(web.world.machine.nextDeadline == nil)
    }

    /// Builds without workloads unfolded Jobs in the client.
    @Test func podsThatHaveSucceededBeforeTheJobWasKnownCount() {
        var web = fixture("Job", .job(JobRules()))
        web.world.create("web-0", owner: web.definition.id.owner)
        web.world.bind("web-0", to: 1)
        web.world.report("web-0", .succeeded)
        web.apply(1, image: "localhost/host")
        #expect(web.workload?.job?.state == .complete)
    }

    // MARK: - CronJob

    private func hourly(_ edit: (inout ScheduleRules) -> Void = { _ in }) throws -> WorkloadFixture {
        var rules = ScheduleRules(schedule: try #require(CronSchedule("0 * * * *")))
        edit(&rules)
        var web = fixture("CronJob", .schedule(rules))
        web.minute = 1_000 * 60 + 30
        web.definition.seconds = web.minute * 60
        return web
    }

    private func jobs(_ web: WorkloadFixture) -> [String] {
        web.world.machine.workloads.filter { $0.job != nil }.map(\.name)
    }

    /// Lets each pod do what its image says, also those of the CronJob's Jobs.
    private func work(_ web: inout WorkloadFixture) {
        for _ in 0..<6 {
            web.turn()
            for pod in web.world.machine.pods { web.act(on: pod) }
        }
    }

    @Test func aCronJobMakesAJobEachTimeAndKeepsTheLastOnes() throws {
        var web = try hourly { $0.keptComplete = 2 }
        web.apply(1, image: "ok")
        work(&web)
        #expect(jobs(web).isEmpty, "nothing was missed before it existed")
        for hour in UInt64(1_001)...1_004 {
            web.minute = hour * 60
            work(&web)
            #expect(
                web.world.machine.workload(WorkloadID(kind: "Job", name: "web-\(hour * 60)"))?.job?.state == .complete)
        }
        #expect(jobs(web) == ["web-60180", "web-60240"])
        // Only the last of the times at which nobody led is made up for.
        web.minute = 1_010 * 60 + 5
        work(&web)
        #expect(jobs(web) == ["web-60240", "web-60600"])
        #expect(web.world.apply(.deleteOwned(web.definition.id.owner)) == .done)
        #expect(web.world.machine.workloads.isEmpty)
        #expect(web.world.machine.pods.allSatisfy { $0.deleting })
    }

    @Test(arguments: [ScheduleRules.Concurrency.allow, .forbid, .replace])
    func aCronJobFollowsItsPolicyWhileTheJobBeforeRuns(policy: ScheduleRules.Concurrency) throws {
        var web = try hourly { $0.concurrency = policy }
        web.apply(1)
        web.minute = 1_001 * 60
        work(&web)
        web.minute = 1_002 * 60
        work(&web)
        let expected =
            switch policy {
            case .allow: ["web-60060", "web-60120"]
            case .forbid: ["web-60060"]
            case .replace: ["web-60120"]
            }
        #expect(jobs(web) == expected)
    }

    @Test func aCronJobGoesOnAfterAClockThatWasAheadIsCorrected() throws {
        var web = try hourly { $0.keptComplete = 2 }
        web.apply(1, image: "ok")
        for minute: UInt64 in [1_001 * 60, 9_761 * 60, 1_001 * 60 + 2] {
            web.minute = minute
            work(&web)
        }
        #expect(jobs(web) == ["web-585660", "web-60060"])
        for hour: UInt64 in [1_002, 1_003] {
            web.minute = hour * 60
            work(&web)
        }
        #expect(jobs(web) == ["web-60120", "web-60180"], "the Job from the future has left the history")
    }

    @Test func aPeriodCountsFromTheCronJobsCreation() throws {
        let schedule = try #require(CronSchedule("@every 72h"))
        var web = try hourly { $0.schedule = schedule }
        web.apply(1, image: "ok")
        for hour: UInt64 in [1_001, 1_071, 1_073, 1_074, 1_145] {
            web.minute = hour * 60
            work(&web)
        }
        #expect(jobs(web) == ["web-64350", "web-68670"])
    }

    @Test func aSmallStepBackRepeatsNoJob() throws {
        var web = try hourly { $0.keptComplete = 0 }
        web.apply(1, image: "ok")
        for minute: UInt64 in [1_001 * 60, 1_001 * 60 - 30] {
            web.minute = minute
            work(&web)
        }
        web.minute = 1_001 * 60
        #expect(web.plan().isEmpty)
    }

    @Test func aSuspendedOrLateCronJobMakesNone() throws {
        for edit: (inout ScheduleRules) -> Void in [{ $0.isSuspended = true }, { $0.startingSeconds = 120 }] {
            var web = try hourly(edit)
            web.apply(1)
            web.minute = 1_001 * 60 + 3
            work(&web)
            #expect(jobs(web).isEmpty)
        }
    }

    // MARK: - Workers

    @Test func workersFollowTheJobsOfTheirQueue() {
        var web = fixture("WorkQueue", .rolling)
        web.definition.scaling = WorkerScaling(tube: "t", minimum: 1, maximum: 5, jobsPerWorker: 10)
        web.definition.setsReplicas = false
        web.apply(1)
        web.settle()
        #expect(web.pods.count == 1)
        web.jobs = 31
        web.settle(4)
        #expect(web.pods.count == 4)
        web.jobs = 1_000
        web.settle(4)
        #expect(web.pods.count == 5)
        web.jobs = 0
        web.settle(110)
        #expect(web.pods.count == 5, "a moment of rest ends no worker")
        web.jobs = 25
        web.settle(1)
        web.jobs = 0
        web.settle(12)
        #expect(web.pods.count == 3, "as many as were needed within the last minute")
        web.settle(130)
        #expect(web.pods.count == 1)
        #expect(web.world.apply(.workload(.scale(web.definition.id, replicas: 9))).error?.code == .conflict)
        #expect(web.workload?.generation == 1, "no client has changed it")
    }

    @Test func scalingDownRemovesIdleWorkersFirst() {
        var web = fixture("WorkQueue", .rolling)
        web.apply(3)
        web.settle()
        let uid = web.pods[2].uid
        web.busy = ["web-2"]
        web.apply(1)
        web.settle()
        #expect(web.pods.map(\.uid) == [uid])
        web.busy = []
        web.settle(10)
        #expect(web.pods.map(\.uid) == [uid], "a pause between jobs changes nothing")
        web.settle()
        #expect(web.outline == ["0 v1"] && web.lowest == 1)
    }

    @Test func scalingDownEndsBusyWorkersIfItMust() {
        var web = fixture("WorkQueue", .rolling)
        web.apply(4)
        web.settle()
        web.busy = ["web-0", "web-2", "web-3"]
        web.apply(2)
        web.settle()
        #expect(web.outline == ["0 v1", "2 v1"])
        web.apply(2, image: "v2")
        web.busy = []
        web.settle()
        #expect(web.outline == ["0 v2", "1 v2"])
    }

    @Test func aRolloutReplacesBusyWorkersLast() {
        var web = fixture("WorkQueue", .rolling)
        web.apply(3)
        web.settle()
        web.busy = ["web-2"]
        web.apply(3, image: "v2")
        for _ in 0..<80 where web.outline.contains("0 v1") || web.outline.contains("1 v1") {
            #expect(web.outline.contains("2 v1"))
            web.turn()
        }
        web.settle()
        #expect(web.outline == ["0 v2", "1 v2", "2 v2"])
    }

    // MARK: - Earlier templates

    @Test func aWorkloadReturnsToAnyEarlierTemplate() throws {
        var web = WorkloadFixture()
        for image in ["v1", "v2", "v3"] { web.apply(1, image: image) }
        let generation = try #require(web.workload?.generation)
        let id = web.definition.id
        #expect(web.world.apply(.workload(.revert(id, earlier: 0, generation: 1))).error?.code == .conflict)
        #expect(web.world.apply(.workload(.revert(id, earlier: 2, generation: generation))).error?.code == .conflict)
        #expect(web.world.apply(.workload(.revert(id, earlier: 0, generation: generation))) == .done)
        #expect(web.workload?.definition.template.containers[0].image == "v1")
        #expect(web.workload?.earlier.map { $0.containers[0].image } == ["v2", "v3"])
        let history = web.world.machine.historyDocument(try #require(web.workload)) { $0.containers[0].image }
        #expect(history["revisions"]?.arrayValue?.map { $0["revision"]?.stringValue } == ["v1", "v3", "v2"])
    }
}
