"""Submits each Snakemake job as a Coterie job of one shard, and follows it."""

import contextlib
import os
import re
import secrets
import shlex
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import coterie
from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.remote import RemoteExecutor
from snakemake_interface_executor_plugins.jobs import JobExecutorInterface
from snakemake_interface_executor_plugins.settings import SharedFSUsage

from ._resources import limits, requirements

#: What finds the user's programs and libraries. Other variables are stored in the cluster only if the workflow names them.
_PASSED_ON = re.compile(
    r"PATH|LD_LIBRARY_PATH|PYTHONPATH|PERL5LIB|R_LIBS\w*|JAVA_HOME|VIRTUAL_ENV|(CONDA|MAMBA)_(EXE|PREFIX|ROOT_PREFIX)|LANG|LC_\w+|TZ"
)
_LOGS = Path(".snakemake/coterie")
_PASSING_ERRORS = ("noCluster", "noLeader", "unavailable", "busy", "deadline", "outcomeUnknown")
_QUOTED_BYTES = 4000
_POLL_SECONDS = 0.5
#: A node answers each status request on the thread that runs Raft, so many jobs are polled less often.
_POLLS_PER_SECOND = 40
_NOTICE_SECONDS = 10


@dataclass
class _Run:
    job: coterie.Job
    log: Path
    has_limits: bool
    #: When the user may next be told why the job waits.
    quiet_until: float


def _quoted(path: Path) -> str:
    """The end of a log, without the characters that would control a terminal."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - _QUOTED_BYTES))
            text = file.read(_QUOTED_BYTES).decode("utf-8", "replace")
    except OSError:
        return ""
    lines = (re.sub(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]", "?", line) for line in text.splitlines())
    return f"The end of {path}:\n" + "".join(f"    {line}\n" for line in lines) if text else ""


class Executor(RemoteExecutor):
    def __post_init__(self) -> None:
        self.next_seconds_between_status_checks = _POLL_SECONDS
        # The base class hides the jobs that it is checking, so its list cannot say what to cancel.
        self._runs: dict[str, _Run] = {}
        self._enforces_limits, self._is_cancelled = True, False
        storage = self.workflow.storage_settings
        if not {SharedFSUsage.INPUT_OUTPUT, SharedFSUsage.PERSISTENCE, SharedFSUsage.SOURCES} <= storage.shared_fs_usage:
            raise WorkflowError("The coterie executor needs a directory that the nodes share. Remove --shared-fs-usage.")
        # This cache is in the home directory, which the nodes need not share.
        storage.shared_fs_usage = frozenset(storage.shared_fs_usage) - {SharedFSUsage.SOURCE_CACHE}
        self._directory = Path.cwd()
        try:
            self._cluster = coterie.connect(getattr(self.executor_settings, "cluster", None))
        except coterie.CoterieError as error:
            raise WorkflowError(f"Cannot reach Coterie: {error}") from None

    def get_job_exec_prefix(self, job: JobExecutorInterface) -> str:
        """A Snakefile's relative `workdir` starts from where Snakemake was called."""
        return "" if self.workflow.overwrite_workdir else f"cd {shlex.quote(str(self.workflow.workdir_init))}"

    def run_job(self, job: JobExecutorInterface) -> None:
        try:
            run = self._submit(job)
        except coterie.CoterieError as error:
            self.report_job_error(SubmittedJobInfo(job), msg=f"Coterie refused the job: {error}\n")
        else:
            self.logger.info(f"Job {job.jobid} is Coterie's job {run.job.id} (log: {run.log}).")
            self.report_job_submission(SubmittedJobInfo(job, external_jobid=run.job.id, aux={"run": run}))

    def _submit(self, job: JobExecutorInterface) -> _Run:
        name = f"snakemake-{re.sub(r'[^a-z0-9]+', '-', job.name.lower())[:30]}-{secrets.token_hex(4)}"
        log, resources, has_limits = _LOGS / f"{name}.log", dict(job.resources.items()), self._enforces_limits
        (self._directory / _LOGS).mkdir(parents=True, exist_ok=True)
        variables = {key: value for key, value in os.environ.items() if _PASSED_ON.fullmatch(key)} | self.envvars()
        options = requirements(resources) | (limits(job.threads, resources) if has_limits else {})
        snakemake = self.format_job_exec(job).replace(" -m snakemake --snakefile ", f" -m {__package__} --snakefile ", 1)
        command = f"exec >>{shlex.quote(str(log))} 2>&1; {snakemake}"
        # Snakemake has its own --retries. The attempt of a lost node is repeated all the same.
        try:
            submitted = self._cluster.submit(command, name=name, here=self._directory, env=variables, retries=0, **options)
        except coterie.CoterieError as error:
            if has_limits and self._gives_up_limits(str(error)):
                return self._submit(job)
            raise
        run = self._runs[name] = _Run(submitted, log, has_limits, time.monotonic() + _NOTICE_SECONDS)
        if self._is_cancelled:
            self.cancel_jobs([])
        return run

    def _gives_up_limits(self, reason: str) -> bool:
        """An ordinary user's cluster may be unable to enforce limits, and Snakemake gives every job a memory limit."""
        if "no node can enforce" not in reason:
            return False
        if self._enforces_limits:
            self.logger.warning(f"Jobs run without limits on cores and memory, one on each core: {reason}")
        self._enforces_limits = False
        return True

    async def check_active_jobs(self, active_jobs: list[SubmittedJobInfo]) -> AsyncIterator[SubmittedJobInfo]:
        self.next_seconds_between_status_checks = max(_POLL_SECONDS, len(active_jobs) / _POLLS_PER_SECOND)
        is_reachable = True
        for info in active_jobs:
            try:
                if not is_reachable or self._is_cancelled or self._is_running(info):
                    yield info
            except coterie.CoterieError as error:
                if error.code not in _PASSING_ERRORS:
                    self._runs.pop(info.aux["run"].job.id, None)
                    self.report_job_error(info, msg=f"Coterie: {error}\n")
                else:
                    is_reachable = False
                    self.logger.warning(f"Waiting for Coterie, where the jobs go on: {error}")
                    yield info

    def _is_running(self, info: SubmittedJobInfo) -> bool:
        run: _Run = info.aux["run"]
        status = run.job.status()
        if status["state"] == "running":
            if status.get("waiting") and time.monotonic() > run.quiet_until:
                self.logger.info(f"Job {info.job.jobid} ({info.job.name}) waits: {'; '.join(status['waiting'])}")
                run.quiet_until = time.monotonic() + 30 * _NOTICE_SECONDS
            return True
        self._runs.pop(run.job.id, None)
        if stopped := status.get("stoppedAttempts"):
            self.logger.warning(f"Job {info.job.jobid} ({info.job.name}) was stopped on node {stopped['firstNode']}, and started again.")
        reasons = "; ".join(failure["error"] + (f" on {failure['node']}" if failure["node"] else "") for failure in status["failures"])
        if run.has_limits and self._gives_up_limits(reasons):
            info.aux["run"] = self._submit(info.job)
            info.external_jobid = info.aux["run"].job.id
        elif status["state"] == "succeeded":
            self.report_job_success(info)
        else:
            self._report_failure(info, status, reasons)
            return False
        with contextlib.suppress(coterie.CoterieError):  # It expires by itself.
            run.job.delete()
        return info.aux["run"] is not run

    def _report_failure(self, info: SubmittedJobInfo, status: dict[str, Any], reasons: str) -> None:
        log: Path = info.aux["run"].log
        rule_logs = [] if self.workflow.output_settings.show_failed_logs else [Path(path) for path in info.job.log]
        remedy = " Raise the rule's mem_mb." if "memory" in reasons else " Raise the rule's runtime." if "timed out" in reasons else ""
        self.logger.error("".join(map(_quoted, [log, *rule_logs])).rstrip() or f"{log} is empty.")
        self.report_job_error(info, msg=f"Coterie's job {status['id']}: {reasons or status['state']}.{remedy} ", aux_logs=[str(log)])

    def cancel_jobs(self, active_jobs: list[SubmittedJobInfo]) -> None:
        self._is_cancelled = True
        for name, run in list(self._runs.items()):
            try:
                run.job.cancel()
            except coterie.CoterieError as error:
                if error.code not in ("conflict", "notFound"):
                    self.logger.error(f"Cannot cancel {name}: {error}. Run `coterie gather cancel` for: {' '.join(self._runs)}")
                    return
            self._runs.pop(name, None)

    def shutdown(self) -> None:
        super().shutdown()
        self._cluster.close()
