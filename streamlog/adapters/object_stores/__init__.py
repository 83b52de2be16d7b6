"""Implements `streamlog.model.object_store` for a folder (`folder`) and for an S3 bucket (`s3`).

`location.open_store` chooses between them.
"""
