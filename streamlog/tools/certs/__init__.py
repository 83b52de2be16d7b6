"""Creates and renews a cluster's certificate authorities, and the certificates of nodes and clients.

- `authority` creates CAs and signs certificates, without I/O.
- `directory` maintains the directory of `streamlog certs`, and `files` reads and writes its PEM files.
- `inspection` describes certificates, and finds their problems.
- `pod` issues the peer certificate of a Kubernetes pod.
"""
