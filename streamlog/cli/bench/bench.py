"""The `streamlog bench` commands, which measure throughput from this machine."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.completion import complete_topics
from streamlog.cli.options import PARTITIONS_MAX, RATE_MAX, number_option
from streamlog.cli.output import Output, OutputOption, say, size_text, table
from streamlog.cli.progress import Progress
from streamlog.cli.records.produce import Compression, CompressionOption
from streamlog.cli.remote import admin_of, policy, run
from streamlog.cli.target import Target
from streamlog.tools.bench.latency import Latencies
from streamlog.tools.bench.load import Limits, consume_load, produce_load

SECONDS_DEFAULT = 10
SECONDS_MAX = 86_400
RECORDS_MAX = 10**12
RECORD_BYTES_MAX = 1_000_000
PERCENTILES = {"p50": 0.50, "p95": 0.95, "p99": 0.99, "max": 1.0}

Topic = Annotated[
    str,
    typer.Option(
        "--topic", "-t", metavar="TOPIC", help="Name of the topic.", autocompletion=complete_topics
    ),
]
Seconds = Annotated[
    int | None,
    number_option("--seconds", high=SECONDS_MAX, meaning="Stop after this many seconds."),
]
Records = Annotated[
    int | None,
    number_option("--records", "-n", high=RECORDS_MAX, meaning="Stop after this many records."),
]


def bench_produce(
    topic: Topic,
    records: Records = None,
    seconds: Seconds = None,
    record_bytes: Annotated[
        int,
        number_option(
            high=RECORD_BYTES_MAX,
            meaning="The size of each value in bytes. Values are hexadecimal digits, which zstd "
            "compresses to half their size.",
        ),
    ] = 100,
    rate: Annotated[
        int | None,
        number_option(
            high=RATE_MAX,
            meaning="Send at most this many records per second, evenly spaced. Default: no limit.",
        ),
    ] = None,
    compression: CompressionOption = Compression.ZSTD,
    acks_latency: Annotated[
        bool,
        typer.Option(
            "--acks-latency",
            help="Measure the time until each record is acknowledged. With --rate, it counts "
            "from when the record is due. Without --rate, it counts from when the record "
            "is sent, and is mostly time spent waiting in the client.",
        ),
    ] = False,
    create: Annotated[
        int | None,
        number_option(
            high=PARTITIONS_MAX,
            metavar="PARTITIONS",
            meaning="Create the topic with this many partitions if it does not exist.",
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
    *,
    target: Target,
) -> None:
    """Write records and report the throughput.

    The records stay in the topic. Without --records or --seconds, the command runs for 10 seconds.
    The measurement ends when the last record is acknowledged.
    """
    limits = Limits(records, SECONDS_DEFAULT if records is None and seconds is None else seconds)
    latencies = Latencies() if acks_latency else None

    async def work() -> dict[str, Any]:
        from streamlog.client import Producer, TopicExists

        if create is not None:
            async with admin_of(target) as admin:
                try:
                    await admin.create_topic(topic, partitions=create)
                except TopicExists:
                    typer.echo(f"note: {topic} exists already", err=True)
        progress = Progress(total=records)
        async with (
            Producer(**target.connection(), compression=compression, policy=policy()) as producer,
            progress,
        ):
            progress.trouble = lambda: producer.last_error
            await produce_load(
                producer,
                topic,
                progress,
                limits,
                record_bytes=record_bytes,
                rate=rate,
                latencies=latencies,
            )
            result = _result(progress, progress.seconds)
            result["sent_bytes"] = producer.sent_bytes
        if latencies is not None:
            result["acks_latency_ms"] = {
                name: latencies.percentile_us(share) / 1_000 for name, share in PERCENTILES.items()
            }
        return result

    _show(run(work(), target), output)


def bench_consume(
    topic: Topic,
    records: Records = None,
    seconds: Seconds = None,
    follow: Annotated[
        bool, typer.Option("--follow", help="Wait for new records at the end instead of stopping.")
    ] = False,
    output: OutputOption = Output.TABLE,
    *,
    target: Target,
) -> None:
    """Read a topic from its start and report the throughput.

    The command stops at the end of the topic, or earlier at --records or --seconds. The measurement
    ends at the last record.
    """

    async def work() -> dict[str, Any]:
        from streamlog.client import Consumer

        progress = Progress(total=records)
        async with Consumer(**target.connection(), policy=policy()) as consumer, progress:
            limits = Limits(records, seconds)
            first_s, last_s = await consume_load(consumer, topic, progress, limits, follow=follow)
        result = _result(progress, last_s)
        if first_s is not None:
            result["first_record_ms"] = round(first_s * 1_000, 3)
        return result

    result = run(work(), target)
    if result["records"] or output is Output.JSON:
        _show(result, output)
    else:
        typer.echo(
            f"{topic} holds no records; 'streamlog bench produce --topic {topic}' writes some"
        )


def _result(progress: Progress, seconds: float) -> dict[str, Any]:
    span_s = max(seconds, 1e-9)
    return {
        "records": progress.records,
        "bytes": progress.size_bytes,
        "seconds": round(seconds, 3),
        "records_per_second": round(progress.records / span_s) if progress.records else 0,
        "bytes_per_second": round(progress.size_bytes / span_s) if progress.records else 0,
    }


def _show(result: dict[str, Any], output: Output) -> None:
    measures = {
        "records": f"{result['records']:,}",
        "seconds": f"{result['seconds']:.3f}",
        "records/s": f"{result['records_per_second']:,}",
        "bytes": size_text(result["bytes"]),
        "bytes/s": f"{size_text(result['bytes_per_second'])}/s",
    }
    if "sent_bytes" in result:
        measures["sent, compressed"] = size_text(result["sent_bytes"])
    if "first_record_ms" in result:
        measures["first record"] = f"{result['first_record_ms']:.1f} ms"
    for name, latency_ms in result.get("acks_latency_ms", {}).items():
        measures[f"ack latency {name}"] = f"{latency_ms:.2f} ms"
    rows = [{"measure": name, "value": value} for name, value in measures.items()]
    say(table(rows), result, output)


BENCH = Group(
    "bench",
    "Measure produce and consume throughput.",
    Command(
        "produce",
        bench_produce,
        "streamlog bench produce --topic load --create 6",
        "streamlog bench produce --topic load --records 1000000 --record-bytes 100",
        "streamlog bench produce --topic load --rate 5000 --seconds 30 --acks-latency -o json",
    ),
    Command(
        "consume",
        bench_consume,
        "streamlog bench consume --topic load",
        "streamlog bench consume --topic load --records 1000000 -o json",
        "streamlog bench consume --topic load --follow --seconds 30",
    ),
)
