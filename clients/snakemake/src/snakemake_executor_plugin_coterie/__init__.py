"""`snakemake --executor coterie`: runs each job of a workflow in the workflow's directory, on a node that shares it."""

from dataclasses import dataclass, field
from typing import Optional

from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase

from ._executor import Executor

__version__ = "0.8.0"
__all__ = ["Executor", "ExecutorSettings", "common_settings"]


@dataclass
class ExecutorSettings(ExecutorSettingsBase):
    # Snakemake makes its flags from these annotations, and does not understand `str | None`.
    cluster: Optional[str] = field(  # noqa: UP045
        default=None, metadata={"help": "The cluster's name or URL (default: that of the command line)."}
    )


common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=False,
    job_deploy_sources=False,
    # Everybody who may list jobs sees their commands, but not their environment.
    pass_envvar_declarations_to_cmd=False,
    auto_deploy_default_storage_provider=False,
)
