// Four everyday commands give what a serial run gives, although a node dies while they run.
import TestSupport
import Testing
import Wire

private let preparation = #"""
    mkdir -p images/photos images/serial table grid stream
    cd images
    convert -seed 1 -size 600x400 plasma: -crop 100x100 +repage 'photos/day %d (é).jpg'
    for f in photos/*.jpg; do convert "$f" -resize 50% "serial/${f##*/}"; done

    cd ../table
    cat > score.py <<'END'
    import csv, io, sys
    rows = csv.DictReader(io.TextIOWrapper(sys.stdin.buffer, "utf-8-sig", newline=""), delimiter=";")
    out = csv.writer(sys.stdout)
    out.writerow(["id", "note", "score"])
    out.writerows([row["id"], row["note"], float(row["Betrag €"].replace(",", ".")) * 2] for row in rows)
    END
    { printf '\357\273\277id;note;Betrag €'
      for i in $(seq 3000); do printf '\r\n%s;"Müller; ""%s""\nring twice\r\n";%s,50' $i $((i * i * i * 7919 % 1000003)) $i; done
    } | gzip > orders.csv.gz
    zcat orders.csv.gz | /usr/bin/python3 score.py > ../table.serial

    cd ../grid
    cat > train.py <<'END'
    import os, random, sys, time
    if "COTERIE_JOB" in os.environ: time.sleep(0.2)
    print(sys.argv[1:], float(sys.argv[1]) * random.Random(int(sys.argv[2])).random())
    END
    for lr in 0.1 0.01; do for seed in 1 2 3 4 5; do /usr/bin/python3 train.py $lr $seed; done; done > ../grid.serial

    cd ../stream
    cat > classify.py <<'END'
    import os, sys, time
    for line in sys.stdin:
        if "COTERIE_JOB" in os.environ: time.sleep(0.005)
        print("long" if len(line.split()) > 9 else "short", line.strip()[:30])
    END
    head -n 400 /usr/share/common-licenses/GPL-3 > sentences.txt
    /usr/bin/python3 classify.py < sentences.txt > ../stream.serial
    """#

private let commands = #"""
    (cd images; rm -rf small
     coterie scatter --files 'photos/*.jpg' --leaf 'convert "$1" -resize 50% "$COTERIE_OUT/${1##*/}"' --out small
     diff -r small serial) & images=$!
    (cd table
     coterie scatter --csv --input orders.csv.gz --workdir . --leaf 'python3 score.py' > scored.csv
     cmp scored.csv ../table.serial) & table=$!
    (cd stream
     coterie scatter --stream-leaf --lines 1 --workdir . --leaf 'python3 -u classify.py' < sentences.txt
    ) > stream.out & stream=$!
    id=$(cd grid
     coterie scatter --grid lr=0.1,0.01 --grid seed=1..5 --cpus 2 --workdir . --leaf 'python3 train.py $lr $seed' --detach)
    coterie gather result $id > grid.out
    wait $images; wait $table; wait $stream
    cmp grid.out grid.serial; cmp stream.out stream.serial
    echo $(ls images/small | wc -l) $(grep -c Müller table/scored.csv) $(wc -l < grid.out) $(wc -l < stream.out)
    """#

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.find("mogrify") != nil, "needs pods and ImageMagick"))
    struct EverydayJobs {
        @Test func imagesTablesGridsAndStreamsSurviveANode() async throws {
            try await withCluster(3) { cluster in
                let prepared = try await cluster.shell(preparation)
                try #require(prepared.code == 0, "\(prepared)")
                // On a busy machine a job may end before the node does. Such a round proves nothing, and is repeated.
                for _ in 0..<5 where try await round(cluster) { return }
                Issue.record("in every round, a job had ended before the node was killed")
            }
        }

        /// Returns whether all four jobs were under way when the node died.
        private func round(_ cluster: TestCluster) async throws -> Bool {
            func jobs() async throws -> [JSONValue] {
                try await cluster.json(["gather", "list"])["gathers"]?.arrayValue ?? []
            }
            let address: String = cluster.running.map(\.socket).joined(separator: ",")
            let shell = try cluster.start(program: "/bin/bash", ["-ec", commands], extra: ["COTERIE_ADDRESS": address])
            try await eventually("each job has a result", within: 120) {
                try await jobs().count { $0["shards"]?["successful"]?.intValue ?? 0 > 0 } == 4
            }
            let roots: [String] = try await cluster.nodes(running: "-root")
            let victim = try #require(
                cluster.nodes.max { one, other in roots.count { $0 == one.name } < roots.count { $0 == other.name } })
            try await cluster.kill9(victim)
            let unfinished: Int = try await jobs().count { $0["state"] == "running" }
            let outcome = try await cluster.finish(shell, within: 240)
            try #require(outcome.code == 0 && outcome.stdout == "24 3000 10 400\n", "\(outcome)")
            if unfinished == 4 { return true }
            for job in try await jobs() { try await cluster.ok(["gather", "delete", job["id"]?.stringValue ?? ""]) }
            try await cluster.restart(victim)
            return false
        }
    }
}
