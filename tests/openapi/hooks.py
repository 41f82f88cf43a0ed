"""Adapts schemathesis to what the description says only in words."""

import schemathesis

# A string that has a digit may be a number or a duration. The server's own tests cover which ones are.
NUMERIC_TEXT = {"type": "string", "pattern": "[0-9]"}


@schemathesis.hook
def before_load_schema(_context: schemathesis.HookContext, description: dict) -> None:
    """Allows null for optional fields, and numbers as strings. In the schemas, these would clutter generated clients."""
    for name in ("AcquireRequest", "RenewByHandle", "RenewByName", "ReleaseByHandle", "ReleaseByName"):
        body = description["components"]["schemas"][name]
        for field, schema in body["properties"].items():
            if field not in body["required"]:
                is_number = field in ("lease", "wait", "limit", "attempt")
                body["properties"][field] = {"anyOf": [schema, {"type": "null"}, *[NUMERIC_TEXT] * is_number]}


@schemathesis.hook
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, _kwargs: object) -> None:
    """Keeps requests from waiting for minutes: a valid `wait` becomes 0, and an invalid one stays."""
    for fields in (case.body, case.query):
        if isinstance(fields, dict) and str(fields.get("wait")) in map(str, range(256)):
            fields["wait"] = type(fields["wait"])(0)
