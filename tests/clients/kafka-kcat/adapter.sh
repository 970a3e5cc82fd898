# Drives kcat, which in Debian has an old librdkafka. See "The Kafka adapters" in ../README.md.
connection=(-b "$2")
if [ -n "${KAFKA_MECHANISM:-}" ]; then
  connection+=(-X security.protocol=SASL_SSL -X ssl.ca.location="$KAFKA_CA_FILE" -X sasl.mechanism="$KAFKA_MECHANISM")
  connection+=(-X sasl.username="$KAFKA_USER" -X sasl.password="$KAFKA_PASSWORD")
fi
# Without -E, kcat ends once it has lost its connection to each broker, even if they have returned.
if [ "$1" = produce ]; then
  exec kcat -P -E "${connection[@]}" -t "$3" -z "$4" -K ' ' -X enable.idempotence=true -X partitioner=murmur2_random
fi
options=("${connection[@]}" -q -u -E -f '%p %o %k %s\n' -X check.crcs=true -X auto.offset.reset=earliest)
if [ $# -gt 3 ]; then
  kcat "${options[@]}" -G "$4" "$3" &
else
  kcat "${options[@]}" -C -t "$3" -o beginning &
fi
cat >/dev/null
kill $!
wait
