"""The rate of one setup relative to another, on a machine whose noise is larger than the difference.

Runs are short and take turns, so a busy second meets both setups. Two clusters of one build differ by several
percent, so a comparison consists of blocks, each on new clusters, and the scatter of the blocks gives its error.
"""

import statistics
from collections.abc import Sequence

from .ticketing import Cluster

BLOCKS = 16
PAIRS = 6
OPERATIONS = 8000

# The 97.5th percentile of Student's t with BLOCKS - 1 degrees of freedom.
T_VALUE = 2.131


def relative_rate(tested: Cluster, reference: Cluster, *flags: str) -> float:
    """Runs `ticketing bench` on both by turns. Compares total times, so that rare work such as a snapshot counts."""
    seconds = {tested: 0.0, reference: 0.0}
    for pair in range(PAIRS):
        for cluster in (tested, reference) if pair % 2 else (reference, tested):
            result = cluster.bench(f"--operations={OPERATIONS}", *flags)
            assert not result["violations"] and not result["failures"], result
            seconds[cluster] += result["operations"] / result["operations_per_second"]
    return seconds[reference] / seconds[tested]


def summary(blocks: Sequence[float]) -> str:
    """Returns the mean of the blocks' ratios with its 95 % confidence interval."""
    assert len(blocks) == BLOCKS
    return f"{statistics.mean(blocks):.3f} ± {T_VALUE * statistics.stdev(blocks) / BLOCKS**0.5:.3f}"
