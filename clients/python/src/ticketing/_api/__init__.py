"""What users call: the client, its settings and its tickets."""
