"""What the operator's side and the nodes share: the report, paths, file formats and the verbs."""
