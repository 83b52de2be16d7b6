apiVersion: v2
name: streamlog
description: A partitioned, Raft-replicated event-streaming log
type: application
# Both versions are that of pyproject.toml.
version: 0.1.0
appVersion: 0.1.0
# The pods count from 1, like node ids. Older versions of Kubernetes ignore that setting.
kubeVersion: ">=1.27.0-0"
