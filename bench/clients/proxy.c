// `proxy FRONT BACK` is a `zmq_proxy` from PULL to PUSH. `proxy FRONT BACK COUNT` is its client: it
// pushes messages of 100 bytes to the first address, pulls them from the second, and prints figures.

#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <zmq.h>

enum { BODY_BYTES = 100, LATENCY_SAMPLES = 10000, PATIENCE_MS = 60000 };

static void *push, *pull;
static long count;

static double seconds(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec + now.tv_nsec / 1e9;
}

static void send_one(void) {
  static const char body[BODY_BYTES];
  assert(zmq_send(push, body, BODY_BYTES, 0) == BODY_BYTES);
}

static void receive_one(void) {
  char body[BODY_BYTES];
  assert(zmq_recv(pull, body, BODY_BYTES, 0) == BODY_BYTES);
}

static void *send_all(void *unused) {
  for (long i = 0; i < count; i++) send_one();
  return unused;
}

static int ascending(const void *a, const void *b) {
  return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

int main(int argc, char **argv) {
  static double times[LATENCY_SAMPLES];
  void *context = zmq_ctx_new();
  push = zmq_socket(context, ZMQ_PUSH);
  pull = zmq_socket(context, ZMQ_PULL);
  if (argc == 3) {
    assert(zmq_bind(push, argv[2]) == 0 && zmq_bind(pull, argv[1]) == 0);
    return zmq_proxy(pull, push, NULL);
  }
  assert(argc == 4);
  count = atol(argv[3]);
  int patience = PATIENCE_MS;
  assert(zmq_setsockopt(pull, ZMQ_RCVTIMEO, &patience, sizeof patience) == 0);
  assert(zmq_connect(push, argv[1]) == 0 && zmq_connect(pull, argv[2]) == 0);

  for (int i = 0; i < LATENCY_SAMPLES; i++) {
    double begun = seconds();
    send_one();
    receive_one();
    times[i] = seconds() - begun;
  }
  qsort(times, LATENCY_SAMPLES, sizeof *times, ascending);
  printf("one message at a time, p50 µs | %f\n", times[LATENCY_SAMPLES / 2] * 1e6);

  pthread_t sender;
  double begun = seconds();
  assert(pthread_create(&sender, NULL, send_all, NULL) == 0);
  for (long i = 0; i < count; i++) receive_one();
  printf("pipelined, messages/s | %f\n", count / (seconds() - begun));
  return pthread_join(sender, NULL);
}
