# Each file is one line. It is on the disk before it takes the old one's place. `.new` is the name
# of the node's agent, which may write the same file at this moment.
umask 077
for path do
    IFS= read -r line && printf '%s\n' "$line" > "$path.given" && sync "$path.given" &&
        mv "$path.given" "$path" && sync "$(dirname "$path")" || exit 1
done
