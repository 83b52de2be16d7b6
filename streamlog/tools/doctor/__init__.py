"""Finds what is wrong with a cluster, why it matters, and how to fix it (docs/operators/doctor.md).

- `survey` queries the cluster, and returns the `ClusterFacts` that `facts` defines.
- `checks` evaluates the facts without I/O, and returns the results that `finding` defines.
- `replicas`, `cleaning`, `stalls` and `protection` evaluate replication, log cleaning, stuck consumer
  groups and security settings, for the checks and for other commands.
- `subscriptions` finds the SNS subscriptions that have stopped delivering.

`streamlog doctor`, `streamlog cluster status` and the console all show the resulting findings.
Importing this package does not load the client, so a command prints its help quickly.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from streamlog.tools.doctor.finding import Finding, Severity

if TYPE_CHECKING:
    from streamlog.client import Client

__all__ = ["Finding", "Severity", "diagnose"]


async def diagnose(client: Client) -> list[Finding]:
    """Inspect the client's cluster and return the findings, worst first.

    The call changes nothing in the cluster, and takes at most 20 seconds. An unreachable cluster,
    a refused login and missing permissions are returned as findings instead of being raised.
    """
    from streamlog.tools.doctor.checks import run_checks
    from streamlog.tools.doctor.survey import DoctorSurvey

    async with DoctorSurvey.of(client) as survey:
        return run_checks(await survey.everything())
