# Prints each path that is there, or may be: a user does not see into every directory.
for each; do
    above=$each; until [ -e "$above" ]; do above=$(dirname "$above"); done
    [ "$above" != "$each" ] && [ -x "$above" ] || printf "%s\n" "$each"
done
