# A web crawler made of all six patterns. docs/start/tutorial.md runs it, and kills a host while it works.
#
#   numbers     the site: a hundred pages that link to each other, behind a Service
#   scheduler   leader election: of three replicas one decides which pages are fetched
#               ambassador: reaches the cluster's queues as a beanstalkd on localhost
#               adapter: turns the scheduler's CSV into Prometheus' text format
#   fetcher     work queue: runs fetch.py for each page
#               ambassador: as above; sidecar: sends the worker's log to logs
#   logs        the log server, behind a Service
#
# Scatter-gather is the question that comes afterwards, which words the pages have: see the tutorial.
#
# Three queues connect the parts: fetch (addresses), found (the links of a page), pages (what was fetched). They are on the disks of most
# hosts, so that no part has anything to lose.
apiVersion: v1
kind: Service
metadata: {name: numbers}
spec: {selector: {app: numbers}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: numbers}
spec:
  replicas: 3
  selector: {matchLabels: {app: numbers}}
  template:
    metadata: {labels: {app: numbers}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: site
          image: localhost/host
          command: [python3, /crawler/site.py]
          readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1}
          volumeMounts: [{name: crawler, mountPath: /crawler}]
      volumes: [{name: crawler, configMap: {name: crawler}}]
---
apiVersion: v1
kind: Service
metadata: {name: logs}
spec: {selector: {app: logs}, ports: [{port: 5170}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: logs}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: server
          image: localhost/host
          command: [python3, -u, /crawler/logs.py]
          readinessProbe: {tcpSocket: {port: 5170}, periodSeconds: 1}
          volumeMounts: [{name: crawler, mountPath: /crawler}]
      volumes: [{name: crawler, configMap: {name: crawler}}]
---
apiVersion: coterie.internal/v1alpha1
kind: LeaderElection
metadata: {name: scheduler}
spec:
  replicas: 3
  ttl: 5s
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  template:
    metadata:
      annotations: {coterie.internal/allow: "queue:found:work,queue:fetch:manage,queue:pages:stats"}
    spec:
      terminationGracePeriodSeconds: 2
      initContainers:
        - name: queue
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, queue]
          startupProbe: {tcpSocket: {port: 11300}, periodSeconds: 1, failureThreshold: 60}
        - name: metrics
          image: localhost/host
          restartPolicy: Always
          command: [coterie, adapter, --watch, /figures/*.csv, --from, csv, --to, prometheus, --out, /metrics]
          volumeMounts: [{name: figures, mountPath: /figures, readOnly: true}, {name: metrics, mountPath: /metrics}]
      containers:
        - name: app
          image: localhost/host
          command: [python3, -u, /crawler/schedule.py, "http://numbers/1"]
          volumeMounts:
            - {name: crawler, mountPath: /crawler}
            - {name: figures, mountPath: /figures}
            - {name: metrics, mountPath: /metrics, readOnly: true}
      volumes:
        - {name: crawler, configMap: {name: crawler}}
        - {name: figures, emptyDir: {}}
        - {name: metrics, emptyDir: {}}
---
apiVersion: coterie.internal/v1alpha1
kind: WorkQueue
metadata: {name: fetcher}
spec:
  queue: fetch
  workers: 3
  concurrency: 2
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  template:
    metadata:
      annotations: {coterie.internal/allow: "queue:found:put,queue:pages:work,queue:pages:put"}
    spec:
      terminationGracePeriodSeconds: 2
      initContainers:
        - name: queue
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, queue]
          startupProbe: {tcpSocket: {port: 11300}, periodSeconds: 1, failureThreshold: 60}
        - name: logs
          image: localhost/host
          restartPolicy: Always
          command: [coterie, sidecar, logs, --to, "tcp://logs:5170", --container, worker, --spool, /spool]
          volumeMounts: [{name: spool, mountPath: /spool}]
      containers:
        - name: worker
          image: localhost/host
          command: [python3, /crawler/fetch.py]
          volumeMounts: [{name: crawler, mountPath: /crawler}]
      volumes:
        - {name: crawler, configMap: {name: crawler}}
        - {name: spool, emptyDir: {}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: crawler}
data:
  site.py: |
    """A site about the numbers from 1 to 100. Page N links to 2N and 2N + 1, and each page takes two seconds."""
    import http.server
    import time


    def describe(n):
        yield "even" if n % 2 == 0 else "odd"
        if n > 1 and all(n % d for d in range(2, n)):
            yield "prime"


    class Site(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            time.sleep(2)
            name = self.path[1:]
            if not name.isdigit() or not 1 <= int(name) <= 100:
                return self.send_error(404)
            n = int(name)
            links = [f"/{m}" for m in (2 * n, 2 * n + 1) if m <= 100] + (["/lost"] if n == 100 else [])
            page = " ".join(describe(n)) + "".join(f'<a href="{link}"></a>' for link in links)
            self.send_response(200)
            self.send_header("Content-Length", str(len(page)))
            self.end_headers()
            self.wfile.write(page.encode())


    http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Site).serve_forever()

  logs.py: |
    """Prints the lines that the sidecars send."""
    import json
    import socketserver


    class Log(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                entry = json.loads(line)
                print(f"{entry['pod']}: {entry['message']}")


    socketserver.ThreadingTCPServer(("127.0.0.1", 5170), Log).serve_forever()

  beanstalk.py: |
    """The cluster's queues, which the ambassador offers on localhost in beanstalkd's protocol."""
    import socket


    class Queues:
        def __init__(self):
            self.stream = socket.create_connection(("localhost", 11300)).makefile("rwb")

        def ask(self, command, body=None):
            """The words of the answer, and the data behind it if there are any."""
            self.stream.write(command.encode() + b"\r\n" + (b"" if body is None else body.encode() + b"\r\n"))
            self.stream.flush()
            words = self.stream.readline().decode().split()
            if not words:
                raise ConnectionError("the ambassador has closed the connection")
            if words[0] not in ("RESERVED", "OK"):
                return words, None
            data = self.stream.read(int(words[-1]) + 2)[:-2]
            return words, data.decode()

        def do(self, command, expected, body=None):
            words, data = self.ask(command, body)
            if words[0] != expected:
                raise ConnectionError(f"{command}: {' '.join(words)}")
            return data

        def put(self, tube, body):
            self.do(f"use {tube}", "USING")
            self.do(f"put 1024 0 60 {len(body.encode())}", "INSERTED", body)

        def reserve(self, tube, seconds):
            """A job's id and its text, or nothing if none came in time."""
            self.do(f"watch {tube}", "WATCHING")
            words, data = self.ask(f"reserve-with-timeout {seconds}")
            return (words[1], data) if words[0] == "RESERVED" else None

        def jobs(self, tube):
            """How many jobs are in the tube, without the buried ones."""
            words, data = self.ask(f"stats-tube {tube}")
            figures = dict(line.split(": ") for line in (data or "").splitlines() if ": " in line)
            return sum(int(figures.get(f"current-jobs-{state}", 0)) for state in ("ready", "reserved", "delayed"))

  schedule.py: |
    """Decides which pages are fetched, while this replica leads. Its only argument is the first page."""
    import json
    import os
    import subprocess
    import sys
    import time
    import urllib.request

    from beanstalk import Queues

    planned = set()


    def leads():
        try:
            with urllib.request.urlopen("http://localhost:4040/v1") as answer:
                return json.load(answer)["leader"]
        except OSError:  # in doubt
            return False


    def plan(address):
        """Puts the page into the queue unless it ever was there. The cluster remembers its key, also when another replica leads."""
        if address not in planned:
            subprocess.run(["coterie", "queue", "put", "fetch", "--key", address], input=address.encode(), check=True, capture_output=True)
            planned.add(address)
            print("planned", address)


    def write_figures(queues):
        # The adapter must not find half a file.
        with open("/figures/new", "w") as file:
            file.write(f"site,pages_fetched,pages_waiting\n{sys.argv[1]},{queues.jobs('pages')},{queues.jobs('fetch')}\n")
        os.replace("/figures/new", "/figures/crawl.csv")


    def work(queues):
        while True:
            write_figures(queues)
            if not leads():
                time.sleep(1)
                continue
            if not planned:
                subprocess.run(["coterie", "queue", "set", "fetch", "dedupe-window=1d"], check=True, capture_output=True)
                plan(sys.argv[1])
            job = queues.reserve("found", 1)
            if job:
                for address in job[1].split():
                    plan(address)
                queues.do(f"delete {job[0]}", "DELETED")


    while True:
        try:
            work(Queues())
        except (OSError, subprocess.CalledProcessError) as error:  # no answer, for example while the cluster elects a leader
            print("again in a second:", error)
            time.sleep(1)

  fetch.py: |
    """Fetches one page. The worker runs this program for each job of the queue."""
    import os
    import re
    import sys
    import urllib.error
    import urllib.parse
    import urllib.request

    from beanstalk import Queues

    with open(os.environ["WORK_ITEM_FILE"]) as file:
        address = file.read()
    try:
        with urllib.request.urlopen(address, timeout=20) as answer:
            page = answer.read().decode()
    except urllib.error.HTTPError as error:
        print(address, error)
        sys.exit(65 if error.code < 500 else 75)  # 65: put the job aside, 75: try again
    except OSError as error:
        print(address, error)
        sys.exit(75)
    queues = Queues()
    links = [urllib.parse.urljoin(address, link) for link in re.findall('href="([^"]+)"', page)]
    if links:
        queues.put("found", "\n".join(links))
    queues.put("pages", address + " " + re.sub("<[^>]*>", "", page))
    print("fetched", address)

  pages.py: |
    """Prints all pages that were fetched, one on each line. Reserves them for that, and gives them back."""
    from beanstalk import Queues

    queues, pages, jobs = Queues(), {}, []
    while job := queues.reserve("pages", 0):
        jobs.append(job[0])
        # A page whose worker died at the last moment was fetched twice.
        address, _, text = job[1].partition(" ")
        pages[address] = text
    for job in jobs:
        queues.do(f"release {job} 1024 0", "RELEASED")
    for address, text in pages.items():
        print(address, text)
