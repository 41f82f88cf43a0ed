"""The tests of the client. Where a server is needed, a small one is played here; ``clients/test`` has real ones."""

import logging
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "src"))
logging.getLogger("ticketing").addHandler(logging.NullHandler())
