"""Keeps generated requests from waiting for minutes: a valid `wait` becomes 0, and an invalid one stays."""

import schemathesis


@schemathesis.hook
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, _kwargs: object) -> None:
    for fields in (case.body, case.query):
        if isinstance(fields, dict) and str(fields.get("wait")) in map(str, range(256)):
            fields["wait"] = type(fields["wait"])(0)
