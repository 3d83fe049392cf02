# Prints the digest and the modification time of each file.
for path do
    echo "$(sha256sum < "$path" | cut -d' ' -f1) $(stat -c %Y "$path") $path"
done 2> /dev/null
