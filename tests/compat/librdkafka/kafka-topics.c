// Replaces Kafka's kafka-topics.sh, which some tests call to create, enlarge or delete a topic.

#include <rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TIMEOUT_MS = 30000 };

static char **arguments;

// Returns the place of an option among the arguments, or NULL.
static char **find(const char *option) {
  for (char **at = arguments; *at; at++)
    if (!strcmp(*at, option)) return at;
  return NULL;
}

static const char *value(const char *option) { return find(option)[1]; }

int main(int count, char **all) {
  arguments = all;
  char error[256];
  rd_kafka_conf_t *settings = rd_kafka_conf_new();
  rd_kafka_conf_set(settings, "bootstrap.servers", value("--bootstrap-server"), error, sizeof error);
  rd_kafka_t *client = rd_kafka_new(RD_KAFKA_PRODUCER, settings, error, sizeof error);
  rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
  const char *name = value("--topic");
  const rd_kafka_topic_result_t **(*results_of)(const rd_kafka_event_t *, size_t *);
  if (find("--create")) {
    int partitions = atoi(value("--partitions")), replicas = atoi(value("--replication-factor"));
    rd_kafka_NewTopic_t *topic = rd_kafka_NewTopic_new(name, partitions, replicas, error, sizeof error);
    for (int at = 1; at + 1 < count; at++) {
      if (strcmp(all[at], "--config")) continue;
      char *setting = all[at + 1], *key = strsep(&setting, "=");
      rd_kafka_NewTopic_set_config(topic, key, setting);
    }
    rd_kafka_CreateTopics(client, &topic, 1, NULL, queue);
    results_of = rd_kafka_CreateTopics_result_topics;
  } else if (find("--delete")) {
    rd_kafka_DeleteTopic_t *topic = rd_kafka_DeleteTopic_new(name);
    rd_kafka_DeleteTopics(client, &topic, 1, NULL, queue);
    results_of = rd_kafka_DeleteTopics_result_topics;
  } else {
    int partitions = atoi(value("--partitions"));
    rd_kafka_NewPartitions_t *more = rd_kafka_NewPartitions_new(name, partitions, error, sizeof error);
    rd_kafka_CreatePartitions(client, &more, 1, NULL, queue);
    results_of = rd_kafka_CreatePartitions_result_topics;
  }
  rd_kafka_event_t *answer = rd_kafka_queue_poll(queue, TIMEOUT_MS);
  if (!answer || rd_kafka_event_error(answer)) {
    puts(answer ? rd_kafka_event_error_string(answer) : "the request timed out");
    return 1;
  }
  size_t results;
  const rd_kafka_topic_result_t *result = results_of(answer, &results)[0];
  if (rd_kafka_topic_result_error(result)) puts(rd_kafka_topic_result_error_string(result));
  return rd_kafka_topic_result_error(result) != RD_KAFKA_RESP_ERR_NO_ERROR;
}
