"""The producer, which collects records into batches and sends them to their leaders.

A record passes through these modules, in order:

- `producer` has the public `Producer`. `handover` passes records to it from other threads.
- `topic_writers` finds the topic's writer. `unloaded_topic` buffers records until its metadata arrives.
- `topic_writer` chooses the partition, and adds the record to its open batch. `marked_record` does that
  for records with an id or an expiry. `record_forms` and `record_encoder` unpack and encode records.
- `accumulator` opens and seals batches, and limits their memory.
- `partition_queue` keeps the order and the sequence numbers of one partition's batches.
- `sender` routes batches to their leaders, and retries them. `batch_builder` compresses and frames them.
- `leader_stream` is the stream to one leader.
"""
