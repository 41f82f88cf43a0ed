"""Dialling, the choice of a node, and the frames on one connection."""
