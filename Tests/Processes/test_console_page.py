"""The console's page shows what pods are made of and why jobs are buried, as text, and only to those who may read it."""

import json
import shutil
import urllib.request

import pytest
from browser import console_of
from cluster import TIMEOUT, until
from test_pod_updates import apply, container, manifest, workload

pytestmark = pytest.mark.skipif(not shutil.which("chromium"), reason="there is no chromium (apt-get install chromium)")

MARKUP = "<img src=x><u>text</u>"
NO_MARKUP = "document.querySelector('#details img, #details u') === null"
NOWHERE = {"no": "node"}


def token(cluster, name, *permissions):
    cluster.client().run("credential", "create", *(f"--allow={permission}" for permission in permissions), f"--file={name}.key")
    return (cluster.directory / f"{name}.key").read_text().strip()


def post(cluster, path, body):
    request = urllib.request.Request(f"http://127.0.0.1:{cluster.nodes[0].http_port}/v1/{path}", json.dumps(body).encode(),
                                     {"Authorization": f"Bearer {cluster.key.read_text().strip()}"})
    with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
        return json.load(response)


def bury(cluster, queue, reasons):
    """Buries one job for each reason."""
    for first in range(0, len(reasons), 1000):
        batch = reasons[first:first + 1000]
        post(cluster, f"queues/{queue}/jobs", {"jobs": [{"body": f"private body {MARKUP}", "ttrMilliseconds": 600_000}] * len(batch)})
        jobs = post(cluster, f"queues/{queue}/reserve", {"count": len(batch)})["jobs"]
        post(cluster, "reservations", {"jobs": [
            {"id": job["id"], "lease": job["lease"], "action": "bury", "failure": {"reason": reason, "standardError": f"private output {MARKUP}"}}
            for job, reason in zip(jobs, batch, strict=True)]})


def pattern(kind, name, **spec):
    return {"apiVersion": "coterie.internal/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def service(name, app):
    return manifest("Service", name, spec={"selector": {"app": app}, "ports": [{"port": 80}]})


def test_a_workload_and_its_pod_show_containers_and_peers(new_cluster):
    pod = {"terminationGracePeriodSeconds": 1, "volumes": [{"name": "data", "emptyDir": {}}], "initContainers": [container("setup", "true")], "containers": [
        container("worker", "echo", MARKUP, "--tube", "not-a-queue"),
        container("logs", "coterie", "sidecar", "logs", "--to=http://ann:sesame@sesame@front/in?token=sesame", "--to", "coterie:", "--header", "X-Key: sesame"),
        container("redis", "coterie", "ambassador", "redis", "--master", "127.0.0.1:7001", "--replica", "127.0.0.1:7002"),
        container("figures", "coterie", "adapter", "--watch", "/data/<u>*.csv", "--from", "csv", "--to", "json", "--out", "/data/out")]}
    metadata = {"labels": {"app": "mailer"}, "annotations": {"coterie.internal/allow": "queue:sent:put"}}
    with new_cluster(1, http=True) as cluster, console_of(cluster) as browser:
        done = apply(cluster.client(), pattern("WorkQueue", "mailer", queue="mail", template={"metadata": metadata, "spec": pod}),
                     pattern("LeaderElection", "boss", replicas=1, template={"spec": {"containers": [
                         {"name": "app", "image": "localhost/host", "command": ["sleep", "600"]}]}}),
                     service("front", "mailer"), service("elsewhere", "other"))
        assert done.returncode == 0, done.stderr
        for place in ("workloads/WorkQueue%2Fmailer", "pods/mailer-0"):
            browser.open(place)
            browser.shows("#details h2", place.split("/")[1].split("%2F")[-1])
            text = browser.shows(
                "#details", "mailer-0", "behind Service front", "may use queue sent (put)", "setup init", "worker app", "logs sidecar", "redis sidecar",
                "figures sidecar", f"-- echo '{MARKUP}'", "takes jobs from queue mail", "master 127.0.0.1:7001 replicas 127.0.0.1:7002",
                "ships logs to http://***@front/in?token=*** the cluster\u2019s log store", "reads /data/<u>*.csv writes to /data/out")
            assert "elsewhere" not in text and "queue not-a-queue" not in text
            assert "sesame" not in browser.evaluate("document.body.innerHTML")
            assert browser.evaluate(NO_MARKUP)
            links = browser.evaluate("[...document.querySelectorAll('.peers a')].map(a => a.hash)")
            assert links == ["#/services/front", "#/queues/sent", "#/queues/mail", "#/services/front"]
        browser.open("workloads/LeaderElection%2Fboss")
        browser.shows("#details .group", "boss-0", "elector sidecar", "campaigns in election boss", "app app sleep 600")


def test_many_pods_share_one_description_and_have_no_roles_before_they_start(new_cluster):
    def waiting(name, replicas):
        deployment = workload("Deployment", name, replicas, container("app", "sh", "-c", "curl ftp://ann:open/sesame@host/a; sleep 600"))
        deployment["spec"]["template"]["spec"]["nodeSelector"] = NOWHERE
        return json.dumps(deployment)

    with new_cluster(1, http=True) as cluster, console_of(cluster) as browser:
        cluster.client().run("apply", "-f", "-", stdin=waiting("web", 200))
        cluster.client().run("apply", "-f", "-", stdin=waiting("idle", 0))
        browser.open("workloads/Deployment%2Fweb")
        browser.shows(".composition", "200 pods", "show all 200")
        assert browser.texts(".composition .container") == ["app sh -c 'curl ftp://***@host/a; sleep 600'"]
        browser.click(".composition button", "show all")
        browser.shows(".composition", "web-199 Pending")
        browser.open("workloads/Deployment%2Fidle")
        browser.shows(".composition", "0 pods A new pod: app sh -c")


def test_a_change_of_a_password_does_not_quote_it(new_cluster):
    with new_cluster(1, http=True) as cluster, console_of(cluster) as browser:
        # The password is longer than the piece that a change quotes.
        for version in "12":
            deployment = workload("Deployment", "web", 1, container("app", "curl", f"http://ann:{'sesame' * 9}{version}{'sesame' * 9}@host/"))
            deployment["spec"]["template"]["spec"]["nodeSelector"] = NOWHERE
            cluster.client().run("apply", "-f", "-", stdin=json.dumps(deployment))
        for place, selector in (("workloads/Deployment%2Fweb", ".changes"), ("events", ".story")):
            browser.open(place)
            browser.shows(selector, "containers[app].command")
            assert "sesame" not in browser.evaluate("document.body.innerHTML")


def test_a_buried_job_shows_its_body_only_to_those_who_may_read_it(new_cluster):
    with new_cluster(1, http=True) as cluster, console_of(cluster) as browser:
        bury(cluster, "mail", [f"no address {MARKUP}"])
        browser.open("queues/mail")
        refusal = "Its body and standard error need the permission queue:mail:read."
        for password, expected in ((None, refusal), (token(cluster, "other", "read", "queue:other:read"), refusal),
                                   (token(cluster, "mail", "read", "queue:mail:read"), f"private output {MARKUP}")):
            if password:
                browser.log_in(password)
                browser.click(".buried summary", "job 1")
            browser.shows(".buried", "1 buried job", "job 1 1 attempt", f"no address {MARKUP}")
            # The old answer must not pass for the new one.
            browser.evaluate("document.querySelector('.buried details > div').replaceChildren()")
            browser.click(".buried summary", "job 1")
            text = browser.shows(".buried details", expected, "coterie queue kick mail --id 1")
            assert (f"private body {MARKUP}" in text) == ("private" in browser.evaluate("document.body.innerHTML")) == (expected != refusal)
            assert browser.evaluate(NO_MARKUP)
        assert "COTERIE_CLUSTER=coterie coterie queue kick mail" in browser.texts(".command code")

        # A password does not open the jobs of other states or queues.
        cluster.client().run("queue", "put", "mail", stdin="ready")
        for path, status in (("mail/buried/2", 404), ("other/buried/1", 404), ("mail/buried/x", 400)):
            assert browser.evaluate(f"fetch('/v1/queues/{path}').then(response => response.status)") == status


def test_ten_thousand_buried_jobs_are_counted_paged_and_filtered(new_cluster):
    with new_cluster(1, http=True) as cluster, console_of(cluster) as browser:
        bury(cluster, "mail", ["timeout"] * 9000 + [f"no customer {number}" for number in range(1000)])
        browser.open("queues/mail")
        browser.shows(".buried", "10 000 buried jobs", "9 000 \u00d7 timeout", "1\u201310 of 10 000")
        assert len(browser.texts(".buried details")) == 10
        browser.click(".pager button", "last")
        browser.shows(".buried", "job 10000", "no customer 999")
        browser.evaluate("{ const input = document.querySelector('.buried input'); input.value = 'Customer 777'; input.dispatchEvent(new Event('input')); }")
        assert [text.split()[1] for text in browser.texts(".buried details")] == ["9778"]
        cluster.client().run("queue", "purge", "mail")
        until("the list is gone", lambda: browser.evaluate("document.querySelector('.buried').hidden"))
