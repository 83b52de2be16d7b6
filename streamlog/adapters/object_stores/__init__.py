"""Implements `streamlog.model.object_store` for a `folder`, and for a bucket that speaks `s3`.

`location.open_store` chooses between them.
"""
