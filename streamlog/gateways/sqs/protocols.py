"""Decodes and encodes AWS's two protocols, JSON 1.0 and query.

The query protocol has forms as requests and XML as responses. Actions always receive and return
the shapes of the JSON protocol. In a form, SQS writes a list as `Name.1` under a singular name, and
SNS writes it as `Names.member.1`. Maps are lists of pairs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl
from xml.sax.saxutils import escape

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.parameters import parse_json

ActionResult = Mapping[str, Any]
"""The result of an action. A member whose value is None is omitted from the response."""

FIELDS_MAX: Final = 10_000
DEPTH_MAX: Final = 10
NON_XML_CHARACTER: Final = re.compile("[^\t\n\r -\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
SERVICE_BY_API_VERSION: Final = {"2012-11-05": "sqs", "2010-03-31": "sns", "2011-06-15": "sts"}
_NAMESPACES: Final = {
    "sqs": "http://queue.amazonaws.com/doc/2012-11-05/",
    "sns": "http://sns.amazonaws.com/doc/2010-03-31/",
    "sts": "https://sts.amazonaws.com/doc/2011-06-15/",
}
_SQS_KEY_ELEMENT_BY_MAP: Final = {
    "Attribute": "Name",
    "MessageAttribute": "Name",
    "MessageSystemAttribute": "Name",
    "Tag": "Key",
}
"""For each map parameter of SQS's query protocol, the name of the element that holds an entry's key."""
_SQS_LIST_PARAMETERS: Final = (
    "ActionName",
    "AttributeName",
    "AWSAccountId",
    "MessageAttributeName",
    "MessageSystemAttributeName",
    "TagKey",
)
_SQS_ELEMENT_NAME_BY_LIST: Final = {
    "queueUrls": "QueueUrl",
    "Successful": "{}ResultEntry",
    "Results": "{}ResultEntry",
    "Failed": "BatchResultErrorEntry",
}
"""The XML element name of a list's items in SQS responses, where it is not the singular of its name.

`{}` stands for the name of the action.
"""


class EncodedAwsResponse(NamedTuple):
    """An HTTP response of SQS or SNS, after encoding as JSON or XML."""

    body: bytes
    status: int
    headers: dict[str, str]


def decode_json(body: bytes) -> dict[str, Any]:
    """Decode a request of the JSON protocol. Raises AwsError."""
    if not isinstance(parameters := parse_json(body or b"{}"), dict):
        raise AwsError("SerializationException", "The body must be a JSON object.")
    return parameters


def decode_form(form: bytes) -> dict[str, Any]:
    """Decode a form of AWS's query protocol into nested values like those of its JSON protocol.

    Raises AwsError.
    """
    tree: dict[str, Any] = {}
    try:
        fields = parse_qsl(form.decode(), True, errors="strict", max_num_fields=FIELDS_MAX)
        for name, value in fields:
            *path, leaf_name = name.split(".", DEPTH_MAX)
            branch = tree
            for part in path:
                branch = branch.setdefault(part, {})
            branch[leaf_name] = value
        return _decode_structure(tree)
    except (ValueError, TypeError, LookupError, AttributeError):
        error_message = (
            f"Give up to {FIELDS_MAX} fields in UTF-8, with lists and maps numbered from 1."
        )
        raise AwsError("MalformedQueryString", error_message) from None


def _decode_structure(tree: dict[str, Any]) -> dict[str, Any]:
    structure: dict[str, Any] = {}
    for name, branch in tree.items():
        if name in _SQS_KEY_ELEMENT_BY_MAP:
            is_single_entry = branch and not all(
                map(str.isdigit, branch)
            )  # Its number may be left out.
            structure[f"{name}s"] = _pairs_to_dict(
                [branch] if is_single_entry else _decode_numbered_list(branch)
            )
        elif isinstance(branch, str):
            structure[name] = branch
            if name in _SQS_LIST_PARAMETERS:  # The number of a single element may be left out.
                structure.setdefault(_plural(name), [branch])
        elif "entry" in branch:
            structure[name] = _pairs_to_dict(_decode_numbered_list(branch["entry"]))
        elif "member" in branch:
            structure[name] = _decode_numbered_list(branch["member"])
        else:
            structure["Entries" if name.endswith("RequestEntry") else _plural(name)] = (
                _decode_numbered_list(branch)
            )
    return structure


def _plural(name: str) -> str:
    return "Actions" if name == "ActionName" else f"{name}s"


def _decode_numbered_list(branch: Any) -> list[Any]:
    elements = (branch[number] for number in sorted(branch, key=int))
    return [
        element if isinstance(element, str) or _is_pair(element) else _decode_structure(element)
        for element in elements
    ]


def _is_pair(element: dict[str, Any]) -> bool:
    return "Value" in element or "value" in element


def _pairs_to_dict(entries: list[Any]) -> dict[str, Any]:
    lowercased_entries = (
        {name.lower(): value for name, value in entry.items()} for entry in entries
    )
    return {
        entry["key" if "key" in entry else "name"]: entry.get("value", "")
        for entry in lowercased_entries
    }


def encode_json_response(result: ActionResult | AwsError, request_id: str) -> EncodedAwsResponse:
    """Encode a result or an error in the JSON protocol, which only SQS uses."""
    headers = {"content-type": "application/x-amz-json-1.0", "x-amzn-requestid": request_id}
    status = 200
    if isinstance(error := result, AwsError):
        status = error.status
        headers["x-amzn-query-error"] = f"{error.code('sqs')};{error.fault}"
        result = {"__type": f"com.amazonaws.sqs#{error.name}", "message": error.message}
    return EncodedAwsResponse(json.dumps(_without_nulls(result)).encode(), status, headers)


def _without_nulls(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {
            name: _without_nulls(member) for name, member in value.items() if member is not None
        }
    return list(map(_without_nulls, value)) if isinstance(value, list) else value


def encode_xml_response(
    result: ActionResult | AwsError, request_id: str, service: str, action: str
) -> EncodedAwsResponse:
    """Encode a result or an error in the query protocol, for any service."""
    content: ActionResult
    if isinstance(result, AwsError):
        error = {"Type": result.fault, "Code": result.code(service), "Message": result.message}
        root = "ErrorResponse"
        status = result.status
        content = {"Error": error, "RequestId": request_id}
    else:
        root = f"{action}Response"
        status = 200
        content = {f"{action}Result": result, "ResponseMetadata": {"RequestId": request_id}}
    inner_xml = _encode_xml(_without_nulls(content), service, action)
    body = f'<?xml version="1.0"?><{root} xmlns="{_NAMESPACES[service]}">{inner_xml}</{root}>'
    return EncodedAwsResponse(
        body.encode(), status, {"content-type": "text/xml", "x-amzn-requestid": request_id}
    )


def _encode_xml(value: Any, service: str, action: str) -> str:
    if isinstance(value, dict):
        members = (
            member
            for name, member_value in value.items()
            for member in (
                _sqs_xml_members(name, member_value, action)
                if service == "sqs"
                else _standard_xml_members(name, member_value)
            )
        )
        return "".join(
            f"<{name}>{_encode_xml(member_value, service, action)}</{name}>"
            for name, member_value in members
        )
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return escape(
        NON_XML_CHARACTER.sub("\ufffd", text), {"\r": "&#xD;"}
    )  # A parser would make it \n.


def _sqs_xml_members(name: str, value: Any, action: str) -> Iterator[tuple[str, Any]]:
    element_name = _SQS_ELEMENT_NAME_BY_LIST.get(name, name.removesuffix("s")).format(action)
    if element_name in _SQS_KEY_ELEMENT_BY_MAP:
        value = [
            {_SQS_KEY_ELEMENT_BY_MAP[element_name]: key, "Value": entry_value}
            for key, entry_value in value.items()
        ]
    yield from (
        ((element_name, element) for element in value)
        if isinstance(value, list)
        else [(name, value)]
    )


def _standard_xml_members(name: str, value: Any) -> Iterator[tuple[str, Any]]:
    if name in ("member", "entry"):
        yield from ((name, element) for element in value)
    elif name == "Attributes":
        yield (
            name,
            {"entry": [{"key": key, "value": entry_value} for key, entry_value in value.items()]},
        )
    else:
        yield name, {"member": value} if isinstance(value, list) else value
