"""Checks that the table of faults leaves out no example. Its cells are slow, so only the full gate runs them."""

import unittest

from service_examples import all_examples
from service_faults import cells_of
from service_table import EXEMPT, SERVICES

# Its blocks are excerpts of the programs in docs/guide/payments, as test_services.py checks.
EXCERPTS = "docs/guide/SERVICES.md"


class ServiceTable(unittest.TestCase):
    def test_each_example_is_a_row_or_exempt(self) -> None:
        rows = {(service.example.file, service.example.code()) for service in SERVICES}
        exempt = {(example.file, example.code()) for example in EXEMPT}
        self.assertFalse(rows & exempt)
        self.assertTrue(all(EXEMPT.values()), "each exemption needs a reason")
        programs = [code for file, code in rows | exempt if not file.endswith(".md")]
        for file, code in set(all_examples()) - rows - exempt:
            if file != EXCERPTS or not any(code in program for program in programs):
                with self.subTest(file):
                    self.fail(f"add this example to SERVICES or EXEMPT in a file service_rows_*.py:\n{code[:600]}")

    def test_the_changes_of_each_row_fit_its_example(self) -> None:
        for service in SERVICES:
            with self.subTest(service.name):
                self.assertNotEqual(service.example.changed(service.changes), service.example.code())
                self.assertTrue(any(map(callable, cells_of(service).values())))
