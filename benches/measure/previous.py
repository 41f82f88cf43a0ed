"""The previous release, for the measurements that must not get worse."""

from .releases import released_binary
from .ticketing import Cluster

RELEASE = "f291808"


class PreviousCluster(Cluster):
    def command(self, index: int) -> list[str]:
        return [released_binary(RELEASE), *super().command(index)[1:]]
