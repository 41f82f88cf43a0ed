"""The deadline, renewal and the lost signal."""
