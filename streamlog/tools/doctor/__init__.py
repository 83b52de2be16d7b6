"""What is wrong with a cluster, why it matters, and what mends it (docs/operators/doctor.md).

`survey` asks the cluster and returns `Facts`; `checks` judges them, without I/O. `streamlog doctor`,
`streamlog cluster status` and the console all show these findings. Importing the package does not
load the client, so that a command's help stays quick.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from streamlog.tools.doctor.finding import Finding, Severity

if TYPE_CHECKING:
    from streamlog.client import Client

__all__ = ["Finding", "Severity", "diagnose"]


async def diagnose(client: Client) -> list[Finding]:
    """The findings of the client's cluster, worst first; it changes nothing.

    It takes `survey.TOTAL_TIMEOUT_MS` at most. A dead cluster, a refused login and missing rights are
    findings, not errors.
    """
    from streamlog.tools.doctor.checks import judge
    from streamlog.tools.doctor.survey import Survey

    async with Survey.of(client) as survey:
        return judge(await survey.everything())
