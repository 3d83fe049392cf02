# Prints the release that an image states in the file $1, then each further path that exists.
[ ! -e "$1" ] || cat "$1"
shift
for each; do
    [ ! -e "$each" ] || printf "%s\n" "$each"
done
