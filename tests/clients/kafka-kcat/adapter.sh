# Drives kcat, which in Debian has an old librdkafka. See "The Kafka adapters" in ../README.md.
if [ "$1" = produce ]; then
  exec kcat -P -b "$2" -t "$3" -z "$4" -K ' ' -X enable.idempotence=true -X partitioner=murmur2_random
fi
options=(-b "$2" -q -u -E -f '%p %o %k %s\n' -X check.crcs=true -X auto.offset.reset=earliest)
if [ $# -gt 3 ]; then
  kcat "${options[@]}" -G "$4" "$3" &
else
  kcat "${options[@]}" -C -t "$3" -o beginning &
fi
cat >/dev/null
kill $!
wait
