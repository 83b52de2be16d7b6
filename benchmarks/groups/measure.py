"""This module measures one consumer group on a running cluster of either system."""

from __future__ import annotations

import asyncio

from benchmarks.groups.changes import Figures, Plan, measure_changes
from benchmarks.groups.kafka import SESSION_MS, KafkaGroups, Variant
from benchmarks.groups.platform import PlatformGroups
from benchmarks.platform import Platform
from benchmarks.system import System
from streamlog.client import Producer


async def measure_group(
    system: System, name: str, plan: Plan, variant: Variant, *, kafka_client: bool = False
) -> Figures:
    """Run a plan. streamlog gets native members and ignores `variant`, unless `kafka_client` is set."""
    async with system.topic(name, plan.partitions) as topic:
        if isinstance(system, Platform) and not kafka_client:
            async with Producer(system.bootstrap) as producer:
                await producer.writer(topic)
                ours = PlatformGroups(system.bootstrap, producer, SESSION_MS)
                figures = await measure_changes(ours, topic, topic, plan, system.directory)
            if ours.failures:
                raise ours.failures[0]
            return figures
        kafka = KafkaGroups(system.kafka_bootstrap, variant)
        await asyncio.to_thread(kafka.prepare, topic)
        try:
            return await measure_changes(kafka, topic, topic, plan, system.directory)
        finally:
            await asyncio.to_thread(kafka.close)
