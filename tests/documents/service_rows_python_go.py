"""The rows of the table of faults for Python and Go, and their examples that are no services."""

from service_cell import Service
from service_examples import Example

SERVICES: list[Service] = []

EXEMPT: dict[Example, str] = {}
