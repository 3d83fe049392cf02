# Runs its input in psql ($2…), and repeats the statement $1 meanwhile: a rename keeps new sessions
# out, but waits only five seconds for the others to end.
repeated=$1; shift; exec 3<&0
"$@" --single-transaction --file=- <&3 &
while kill -0 $! 2> /dev/null; do "$@" --command="$repeated" > /dev/null; sleep 0.1; done
wait $!
