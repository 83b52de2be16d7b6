"""The `streamlog bench` commands, which measure throughput from this machine."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.completion import complete_topics
from streamlog.cli.options import PARTITIONS_MAX, RATE_MAX, number_option
from streamlog.cli.output import OutputFormat, OutputOption, format_size, format_table, print_result
from streamlog.cli.progress import ProgressDisplay
from streamlog.cli.records.produce import CompressionChoice, CompressionOption
from streamlog.cli.remote import command_call_policy, new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.tools.bench.latency import LatencyHistogram
from streamlog.tools.bench.load import RunLimits, consume_load, produce_load

SECONDS_DEFAULT = 10
SECONDS_MAX = 86_400
RECORDS_MAX = 10**12
RECORD_BYTES_MAX = 1_000_000
PERCENTILES = {"p50": 0.50, "p95": 0.95, "p99": 0.99, "max": 1.0}

TopicOption = Annotated[
    str,
    typer.Option(
        "--topic", "-t", metavar="TOPIC", help="Name of the topic.", autocompletion=complete_topics
    ),
]
SecondsOption = Annotated[
    int | None,
    number_option("--seconds", high=SECONDS_MAX, meaning="Stop after this many seconds."),
]
RecordsOption = Annotated[
    int | None,
    number_option("--records", "-n", high=RECORDS_MAX, meaning="Stop after this many records."),
]


def bench_produce(
    topic: TopicOption,
    records: RecordsOption = None,
    seconds: SecondsOption = None,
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
    compression: CompressionOption = CompressionChoice.ZSTD,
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
    output: OutputOption = OutputFormat.TABLE,
    *,
    target: TargetCluster,
) -> None:
    """Write records and report the throughput.

    The records stay in the topic. Without --records or --seconds, the command runs for 10 seconds.
    The measurement ends when the last record is acknowledged.
    """
    limits = RunLimits(records, SECONDS_DEFAULT if records is None and seconds is None else seconds)
    latencies = LatencyHistogram() if acks_latency else None

    async def work() -> dict[str, Any]:
        from streamlog.client import Producer, TopicExists

        if create is not None:
            async with new_admin_client(target) as admin:
                try:
                    await admin.create_topic(topic, partitions=create)
                except TopicExists:
                    typer.echo(f"note: {topic} exists already", err=True)
        progress = ProgressDisplay(total=records)
        async with (
            Producer(
                **target.client_arguments(), compression=compression, policy=command_call_policy()
            ) as producer,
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
            result = _throughput_result(progress, progress.seconds)
            result["sent_bytes"] = producer.sent_bytes
        if latencies is not None:
            result["acks_latency_ms"] = {
                name: latencies.percentile_us(quantile) / 1_000
                for name, quantile in PERCENTILES.items()
            }
        return result

    _print_result(run_command(work(), target), output)


def bench_consume(
    topic: TopicOption,
    records: RecordsOption = None,
    seconds: SecondsOption = None,
    follow: Annotated[
        bool, typer.Option("--follow", help="Wait for new records at the end instead of stopping.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
    *,
    target: TargetCluster,
) -> None:
    """Read a topic from its start and report the throughput.

    The command stops at the end of the topic, or earlier at --records or --seconds. The measurement
    ends at the last record.
    """

    async def work() -> dict[str, Any]:
        from streamlog.client import Consumer

        progress = ProgressDisplay(total=records)
        async with (
            Consumer(**target.client_arguments(), policy=command_call_policy()) as consumer,
            progress,
        ):
            limits = RunLimits(records, seconds)
            seconds_to_first_record, seconds_to_last_record = await consume_load(
                consumer, topic, progress, limits, follow=follow
            )
        result = _throughput_result(progress, seconds_to_last_record)
        if seconds_to_first_record is not None:
            result["first_record_ms"] = round(seconds_to_first_record * 1_000, 3)
        return result

    result = run_command(work(), target)
    if result["records"] or output is OutputFormat.JSON:
        _print_result(result, output)
    else:
        typer.echo(
            f"{topic} holds no records; 'streamlog bench produce --topic {topic}' writes some"
        )


def _throughput_result(progress: ProgressDisplay, seconds: float) -> dict[str, Any]:
    duration_s = max(seconds, 1e-9)
    return {
        "records": progress.records,
        "bytes": progress.size_bytes,
        "seconds": round(seconds, 3),
        "records_per_second": round(progress.records / duration_s) if progress.records else 0,
        "bytes_per_second": round(progress.size_bytes / duration_s) if progress.records else 0,
    }


def _print_result(result: dict[str, Any], output: OutputFormat) -> None:
    measures = {
        "records": f"{result['records']:,}",
        "seconds": f"{result['seconds']:.3f}",
        "records/s": f"{result['records_per_second']:,}",
        "bytes": format_size(result["bytes"]),
        "bytes/s": f"{format_size(result['bytes_per_second'])}/s",
    }
    if "sent_bytes" in result:
        measures["sent, compressed"] = format_size(result["sent_bytes"])
    if "first_record_ms" in result:
        measures["first record"] = f"{result['first_record_ms']:.1f} ms"
    for name, latency_ms in result.get("acks_latency_ms", {}).items():
        measures[f"ack latency {name}"] = f"{latency_ms:.2f} ms"
    rows = [{"measure": name, "value": value} for name, value in measures.items()]
    print_result(format_table(rows), result, output)


BENCH = CommandGroup(
    "bench",
    "Measure produce and consume throughput.",
    CliCommand(
        "produce",
        bench_produce,
        "streamlog bench produce --topic load --create 6",
        "streamlog bench produce --topic load --records 1000000 --record-bytes 100",
        "streamlog bench produce --topic load --rate 5000 --seconds 30 --acks-latency -o json",
    ),
    CliCommand(
        "consume",
        bench_consume,
        "streamlog bench consume --topic load",
        "streamlog bench consume --topic load --records 1000000 -o json",
        "streamlog bench consume --topic load --follow --seconds 30",
    ),
)
