"""What a port supports, and the refusal of one that is too old."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ._errors import Refused

if TYPE_CHECKING:
    from ._ports import Port

# Ports only gain features, so one that lists this has all that do not depend on its store.
NEWEST_FEATURE = "died"


async def get_features(port: Port) -> list[Any]:
    try:
        info = await port.call("GET", "/v1")
    except Refused as refused:
        if refused.status != 404:
            raise
        message = (
            f"{port} does not serve Tenure's API: GET /v1 responded with 404; check the address "
            "and any proxy; if both are right, upgrade Tenure there, which is too old"
        )
        raise Refused(message, "other", status=404) from None
    features = info["can"] if isinstance(info.get("can"), list) else []
    # A port whose store has no candidates lists nothing, and explains that in response to the PUT.
    if features and NEWEST_FEATURE not in features:
        message = (
            f"the agent or node at {port} is too old: it runs Tenure {info.get('version')}, which "
            "lacks features that this client library needs; upgrade Tenure there, or use the "
            "client library of that version"
        )
        raise Refused(message, "unsupported", status=200)
    return features
