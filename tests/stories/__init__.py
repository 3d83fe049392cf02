"""Stories of backups and restores on real containers, drawn from a seed.

`drawing` makes a story's steps and `ledger` says which rows a restore must give; both are pure.
`steps` does each step to a `recorded_cluster`.

    bin/test --part stories                            the first two; with --soak, all of them
    .venv/bin/pytest tests/stories -k seed-07 -s       one, with each command and its output
"""
