# Replaces a node's lines in authorized_keys ($1; its name $2 is the last word) and known_hosts
# ($3; its address $4 is the first word) with two lines of input. Without input, removes them.
replace() {
    IFS= read -r line
    awk -v "name=$2" "\$$3 != name" "$1" > "$1.new" || return
    [ -z "$line" ] || printf '%s\n' "$line" >> "$1.new" && sync "$1.new" &&
        mv "$1.new" "$1" && sync "$(dirname "$1")"
}
umask 077; replace "$1" "$2" NF && replace "$3" "$4" 1
