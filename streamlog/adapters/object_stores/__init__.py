"""Implements `streamlog.model.object_store` for a folder and for an S3 bucket.

- `folder` and `s3` are the two implementations, and `location` chooses between them.
- `s3_variables` checks the AWS_* environment variables, and converts them for the S3 library.
"""
