// Passes messages of 100 bytes between two threads with libzmq's PUSH and PULL, and prints figures.
// Its argument is their number. `bench/src/bin/weir-bench-embedded.rs` does the same with Weir.

#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include <zmq.h>

enum { BODY_BYTES = 100, LATENCY_SAMPLES = 20000 };

struct queue {
  void *in, *out;
};

static struct queue there, back;
static long count;

static double seconds(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec + now.tv_nsec / 1e9;
}

static struct queue open_queue(void *context, const char *address) {
  struct queue queue = {zmq_socket(context, ZMQ_PUSH), zmq_socket(context, ZMQ_PULL)};
  assert(zmq_bind(queue.out, address) == 0 && zmq_connect(queue.in, address) == 0);
  return queue;
}

static void send_one(struct queue queue) {
  static const char body[BODY_BYTES];
  assert(zmq_send(queue.in, body, BODY_BYTES, 0) == BODY_BYTES);
}

static void receive_one(struct queue queue) {
  char body[BODY_BYTES];
  assert(zmq_recv(queue.out, body, BODY_BYTES, 0) == BODY_BYTES);
}

static void *echo(void *unused) {
  for (int i = 0; i < LATENCY_SAMPLES; i++) {
    receive_one(there);
    send_one(back);
  }
  return unused;
}

static void *send_all(void *unused) {
  for (long i = 0; i < count; i++) send_one(there);
  return unused;
}

static int ascending(const void *a, const void *b) {
  return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

static void print_memory(void) {
  long resident, of_files;
  double mib = (double)sysconf(_SC_PAGESIZE) / (1 << 20);
  FILE *file = fopen("/proc/self/statm", "r");
  assert(file && fscanf(file, "%*d %ld %ld", &resident, &of_files) == 2 && fclose(file) == 0);
  printf("memory of the idle process, MiB | %f\n", resident * mib);
  printf("idle memory without mapped files, MiB | %f\n", (resident - of_files) * mib);
}

int main(int argc, char **argv) {
  static double times[LATENCY_SAMPLES];
  pthread_t other;
  assert(argc == 2);
  count = atol(argv[1]);

  double begun = seconds();
  void *context = zmq_ctx_new();
  there = open_queue(context, "inproc://queue");
  double started = seconds() - begun;
  send_one(there);
  receive_one(there);
  printf("start and first message, ms | %f\n", (seconds() - begun) * 1e3);
  printf("the start alone, ms | %f\n", started * 1e3);
  print_memory();

  // half of the round trip counts
  back = open_queue(context, "inproc://back");
  assert(pthread_create(&other, NULL, echo, NULL) == 0);
  for (int i = 0; i < LATENCY_SAMPLES; i++) {
    begun = seconds();
    send_one(there);
    receive_one(back);
    times[i] = (seconds() - begun) / 2;
  }
  pthread_join(other, NULL);
  qsort(times, LATENCY_SAMPLES, sizeof *times, ascending);
  printf("one message at a time, p50 µs | %f\n", times[LATENCY_SAMPLES / 2] * 1e6);

  begun = seconds();
  assert(pthread_create(&other, NULL, send_all, NULL) == 0);
  for (long i = 0; i < count; i++) receive_one(there);
  printf("pipelined, messages/s | %f\n", count / (seconds() - begun));
  return pthread_join(other, NULL);
}
