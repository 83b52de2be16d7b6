"""Serves DescribeUserScramCredentials, AlterUserScramCredentials and DescribeClientQuotas.

Kafka's tool needs DescribeClientQuotas to describe a user.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from typing import Final

from streamlog.cluster.metadata.stored_access import entries_to_proto
from streamlog.model.access import scram
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import ANY, Quota, User
from streamlog.protocols.kafka.admin.entries import (
    capture_error_in,
    group_by,
    invalid_request_error,
)
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import alter_user_scram_credentials as alter
from streamlog.protocols.kafka.messages import describe_client_quotas as quotas
from streamlog.protocols.kafka.messages import describe_user_scram_credentials as describe
from streamlog.v1.access_service_pb2 import AlterAccessRequest, AlterAccessResponse

_MECHANISMS: Final = {1: scram.SHA_256, 2: scram.SHA_512}
_MECHANISM_NUMBERS: Final = {name: number for number, name in _MECHANISMS.items()}
_QUOTA_RATE_NAMES: Final = {
    "producer_byte_rate": "produce_bytes_per_second",
    "consumer_byte_rate": "fetch_bytes_per_second",
}
_MATCH_EXACT, _MATCH_DEFAULT = 0, 1
"""The match types of a quota filter. Any other type matches every name."""
_CredentialChange = alter.ScramCredentialDeletion | alter.ScramCredentialUpsertion


async def describe_credentials(
    node_services: KafkaNodeServices,
    request: KafkaRequest[describe.DescribeUserScramCredentialsRequest],
) -> describe.DescribeUserScramCredentialsResponse:
    """Describe the credentials of the named users, or of all users who have a password."""
    users_by_name = {
        name: user
        for name, user in node_services.cluster.view.policy.users.items()
        if user.credentials
    }
    results = []
    counts_by_name = Counter(requested_user.name for requested_user in request.body.users or ())
    for name in counts_by_name or sorted(users_by_name):
        results.append(result := describe.DescribeUserScramCredentialsResult(name))
        if counts_by_name[name] > 1:
            result.error_code = ErrorCode.DUPLICATE_RESOURCE
            result.error_message = "name it once"
        elif name in users_by_name:
            result.credential_infos = [
                describe.CredentialInfo(
                    _MECHANISM_NUMBERS[credential.mechanism], credential.iterations
                )
                for credential in users_by_name[name].credentials
            ]
        else:
            result.error_code = ErrorCode.RESOURCE_NOT_FOUND
            result.error_message = "no user of this name has a password"
    return describe.DescribeUserScramCredentialsResponse(results=results)


async def alter_credentials(
    request: KafkaRequest[alter.AlterUserScramCredentialsRequest],
) -> alter.AlterUserScramCredentialsResponse:
    """Set and delete users' SCRAM credentials.

    Setting a credential for an unknown user creates that user. Deleting a user's last credential keeps
    the user, with its ACLs and API keys.
    """
    all_changes: list[_CredentialChange] = [*request.body.deletions, *request.body.upsertions]
    results = []
    for name, changes in group_by(all_changes, lambda change: change.name).items():
        results.append(result := alter.AlterUserScramCredentialsResult(name))
        mechanisms = {change.mechanism for change in changes}
        if not mechanisms <= _MECHANISMS.keys():
            result.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            result.error_message = f"the mechanism must be {' or '.join(_MECHANISM_NUMBERS)}"
        elif len(mechanisms) < len(changes):
            result.error_code = ErrorCode.DUPLICATE_RESOURCE
            result.error_message = "name each mechanism of a user once"
        else:
            async with capture_error_in(result, ErrorCode.UNACCEPTABLE_CREDENTIAL):
                user = User(name, tuple(map(_to_credential, changes)))
                native_request = AlterAccessRequest(
                    put=entries_to_proto([user]), merge_credentials=True
                )
                await request.call_native("AlterAccess", native_request, AlterAccessResponse)
    return alter.AlterUserScramCredentialsResponse(results=results)


def _to_credential(change: _CredentialChange) -> scram.ScramCredential:
    mechanism = _MECHANISMS[change.mechanism]
    if isinstance(change, alter.ScramCredentialDeletion):
        return scram.ScramCredential(mechanism, 0)
    salted_password_hash = change.salted_password
    digest_size = hashlib.new(scram.MECHANISMS[mechanism]).digest_size
    if len(salted_password_hash) != digest_size:
        raise invalid_request_error(
            f"the salted password has {len(salted_password_hash)} bytes, it must have {digest_size}"
        )
    credential = scram.credential_from_salted_password(
        mechanism, salted_password_hash, change.salt, change.iterations
    )
    check_entry(User(change.name, (credential,)))  # 0 iterations must not delete.
    return credential


async def describe_quotas(
    node_services: KafkaNodeServices, request: KafkaRequest[quotas.DescribeClientQuotasRequest]
) -> quotas.DescribeClientQuotasResponse:
    """Answer DescribeClientQuotas with users' produce and fetch byte rates. Only users have quotas."""
    state = node_services.cluster.view.state
    body = request.body
    entries = []
    assert state is not None
    entity_types = [component.entity_type for component in body.components]
    if entity_types != ["user"] and (entity_types or body.strict):
        return quotas.DescribeClientQuotasResponse()
    requested_users = [
        {_MATCH_EXACT: component.match, _MATCH_DEFAULT: ANY}.get(component.match_type)
        for component in body.components
    ]
    for quota in state.access.values():
        if isinstance(quota, Quota) and all(name in (None, quota.user) for name in requested_users):
            entity = quotas.EntityData("user", None if quota.user == ANY else quota.user)
            rates = (
                (kafka_rate_name, quota.rates[native_rate_name])
                for kafka_rate_name, native_rate_name in _QUOTA_RATE_NAMES.items()
            )
            if values := [quotas.ValueData(key, rate) for key, rate in rates if rate]:
                entries.append(quotas.EntryData([entity], values))
    return quotas.DescribeClientQuotasResponse(entries=entries)
