"""Finds what is wrong with a cluster, why it matters, and how to fix it (docs/operators/doctor.md).

`survey` queries the cluster and returns `ClusterFacts`. `checks` evaluates the facts without I/O.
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
