"""One call from start to end: its options, attempts and withdrawal."""
