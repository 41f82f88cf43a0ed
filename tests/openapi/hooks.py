"""Adapts schemathesis to what the description says only in words."""

import schemathesis

# A string that has a digit may be a number or a duration. The server's own tests cover which ones are.
NUMERIC_TEXT = {"type": "string", "pattern": "[0-9]"}
NUMBERS = ("lease", "wait", "limit", "attempt", "per", "grace", "remember", "max_attempts")
BOOLEAN_TEXT = {"type": "string", "pattern": "[Tt][Rr][Uu][Ee]|[Ff][Aa][Ll][Ss][Ee]"}


@schemathesis.hook
def before_load_schema(_context: schemathesis.HookContext, description: dict) -> None:
    """Allows null for optional fields, and values as strings. In the schemas, these would clutter generated clients."""
    for body in description["components"]["schemas"].values():
        # Only the bodies of requests are closed.
        if body.get("additionalProperties") is False:
            # It would count a field that is null as present.
            body.pop("dependentRequired", None)
            for field, schema in body["properties"].items():
                others = [{"type": "null"}] * (field not in body["required"])
                others += [NUMERIC_TEXT] * (field in NUMBERS) + [BOOLEAN_TEXT] * (schema.get("type") == "boolean")
                if others:
                    body["properties"][field] = {"anyOf": [schema, *others]}
    # A refused finish would repeat the job. So `reason` may be anything, and so may `retry_failed` after a success.
    # The server's own tests cover both.
    description["components"]["schemas"]["FinishRequest"]["properties"].update(reason={}, retry_failed={})


@schemathesis.hook
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, _kwargs: object) -> None:
    """Keeps requests from waiting for minutes: a valid `wait` becomes 0, and an invalid one stays."""
    for fields in (case.body, case.query):
        if isinstance(fields, dict) and str(fields.get("wait")) in map(str, range(256)):
            fields["wait"] = type(fields["wait"])(0)
