# Runs in a node's image, and lists the packages that a fresh build would update, for `doctor`:
#   suite NAME
#   source COMPILED_PROGRAM
#   update SOURCE_PACKAGE INSTALLED AVAILABLE SUITE/COMPONENT
#   unserved SOURCE_PACKAGE INSTALLED LISTED SUITE/COMPONENT
# Exits with 69 (EX_UNAVAILABLE) if a repository is unreachable.
set -eu

refresh() {
    apt-get -qq "$@" -o Acquire::Languages=none -o Acquire::Retries=0 \
        -o Acquire::http::Timeout=10 update --error-on=any >&2 || exit 69
}

# Every newer version counts: a point release may have superseded a security update.
if_newer() {
    ! dpkg --compare-versions "$3" gt "$2" || echo "update $*"
}

# A mirror may list a source that it does not serve. A build would then not change anything.
report_source() {
    name=$1
    shift
    [ -s /tmp/newer ] || return 0
    if (cd /tmp && apt-get -qq "$@" -o Acquire::Retries=0 source --download-only "$name" >&2); then
        cat /tmp/newer
    else
        sed 's/^update/unserved/' /tmp/newer
    fi
}

refresh
apt-get indextargets --format 'suite $(RELEASE)' 'Created-By: Packages'
apt-get --simulate --with-new-pkgs upgrade > /tmp/plan
sed -n 's/^Inst \([^ ]*\) \[.*/\1/p' /tmp/plan | xargs -r apt-cache madison > /tmp/versions
while read -r package _ available _ _ suite _; do
    if_newer $(dpkg-query -W -f '${source:Package} ${Version}' "$package") "$available" "$suite"
done < /tmp/versions

# The compiled PgBouncer has its package's version. Pgpool-II has no package in the image.
if [ -e /usr/lib/pgpool/source-version ]; then
    set -- -o Dir::Etc::SourceList=/usr/lib/pgpool/sources.list -o Dir::Etc::SourceParts=-
    refresh "$@"
    echo source Pgpool-II
    apt-cache "$@" madison pgpool2 > /tmp/versions
    while read -r _ _ available _ _ suite _; do
        # +b1 is a rebuild of the same source.
        if_newer pgpool2 "$(cat /usr/lib/pgpool/source-version)" "${available%+b[0-9]*}" "$suite"
    done < /tmp/versions
fi

# The build has looked there for a newer pgvector than the package's.
if [ -e /usr/lib/pgvector/sources.list ]; then
    set -- -o Dir::Etc::SourceList=/usr/lib/pgvector/sources.list -o Dir::Etc::SourceParts=-
    refresh "$@"
    echo source pgvector
    installed=$(sed -n 's/^pgvector //p' /etc/pgha-versions)
    apt-cache "$@" madison pgvector > /tmp/versions
    while read -r _ _ available _ _ suite _; do
        [ -z "$installed" ] || if_newer pgvector "$installed" "$available" "$suite"
    done < /tmp/versions > /tmp/newer
    report_source pgvector "$@"
fi
