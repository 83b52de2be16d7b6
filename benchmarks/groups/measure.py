"""One group on a running cluster of either system."""

from __future__ import annotations

import asyncio

from benchmarks.groups.changes import Figures, Plan, measure_changes
from benchmarks.groups.kafka import NEW, SESSION_MS, KafkaGroups, Variant
from benchmarks.groups.platform import PlatformGroups
from benchmarks.platform import Platform
from benchmarks.system import System
from streamlog.client import Producer


async def measure_group(system: System, name: str, plan: Plan, variant: Variant = NEW) -> Figures:
    """`name` is that of the group and its topic; `variant` is for Kafka."""
    async with system.topic(name, plan.partitions):
        if isinstance(system, Platform):
            async with Producer(system.bootstrap) as producer:
                await producer.writer(name)
                ours = PlatformGroups(system.bootstrap, producer, SESSION_MS)
                figures = await measure_changes(ours, name, name, plan, system.directory)
            if ours.failures:
                raise ours.failures[0]
            return figures
        kafka = KafkaGroups(system.bootstrap, variant)
        await asyncio.to_thread(kafka.prepare, name)
        try:
            return await measure_changes(kafka, name, name, plan, system.directory)
        finally:
            await asyncio.to_thread(kafka.close)
