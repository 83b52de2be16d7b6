"""Queues: a second way to read topics, in which each record is leased and settled on its own (ADR 36).

    any node: service ─ leader_calls ─▶ the coordinator: queue ─▶ core.dispatcher ─▶ `__queues`
                                                 intake ─┘ └─ dead_letters
                                                    └─ logs ─┘  the topics, wherever they are led

A queue keeps no records, only how far it has read and where its open messages are. Its dispatcher decides
in memory; all that it decided since the last commit becomes one record, and nobody hears of a decision
before that is committed.
"""
