// The replication baseline: an upper bound on the throughput of a replicated log on one host.
//
// Three nodes exchange records over loopback TCP and write them to zero-filled files with group
// commit. The leader commits a record once a quorum has synced it. There are no terms, elections,
// checksums, recovery or snapshots.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogProbe.h"
#include "calls.h"

#ifndef __linux__

int cprobe_replicate(const char *directory, int over_sockets, unsigned clients, unsigned pipeline,
                     size_t value_bytes, uint64_t nanoseconds_max, uint32_t *latencies,
                     size_t latencies_max, struct cprobe_result *result) {
  (void)directory, (void)over_sockets, (void)clients, (void)pipeline, (void)value_bytes;
  (void)nanoseconds_max, (void)latencies, (void)latencies_max, (void)result;
  errno = ENOTSUP;
  return -1;
}

#else

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>

enum { FILE_BYTES_MIN = 64 << 20, FOLLOWERS = 2, EVENTS_MAX = 512, HEADER_BYTES = 16 };

// Creates a connected pair of loopback TCP sockets.
static int tcp_socket_pair(int ends[2]) {
  struct sockaddr_in address = {.sin_family = AF_INET};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t length = sizeof address;
  struct sockaddr *generic = (struct sockaddr *)&address;
  int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (listener < 0) return -1;
  ends[0] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  ends[1] = -1;
  if (ends[0] >= 0 && bind(listener, generic, length) == 0 && listen(listener, 1) == 0 &&
      getsockname(listener, generic, &length) == 0 && connect(ends[0], generic, length) == 0) {
    ends[1] = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
  }
  int yes = 1;
  for (int i = 0; i < 2 && ends[1] >= 0; i++) {
    setsockopt(ends[i], IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
  }
  return close_and_return(listener, ends[1] < 0 ? -1 : 0);
}

static int set_nonblocking(int fd) { return fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK); }

// A byte buffer. It must be growable because one node can lag arbitrarily far behind the quorum.
struct bytes {
  char *start;
  size_t count, capacity;
};

static int append(struct bytes *bytes, const char *data, size_t count) {
  if (bytes->count + count > bytes->capacity) {
    size_t capacity = 2 * (bytes->count + count);
    char *start = realloc(bytes->start, capacity);
    if (start == NULL) return -1;
    bytes->start = start;
    bytes->capacity = capacity;
  }
  memcpy(bytes->start + bytes->count, data, count);
  bytes->count += count;
  return 0;
}

static uint64_t cpu_time(clockid_t clock) {
  struct timespec t;
  clock_gettime(clock, &t);
  return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

// MARK: Log files

struct file {
  int fd;
  uint64_t offset, size;
};

static int make_file(struct file *file, const char *directory, int node, size_t commit_max) {
  char path[4096];
  snprintf(path, sizeof path, "%s/baseline.%d", directory, node);
  file->offset = 0;
  file->size = 2 * (uint64_t)commit_max;
  if (file->size < FILE_BYTES_MIN) file->size = FILE_BYTES_MIN;
  if (cprobe_prepare(path, file->size) != 0) return -1;
  file->fd = open_file(path, O_RDWR, 0);
  int error = errno;
  unlink(path);
  errno = error;
  return file->fd < 0 ? -1 : 0;
}

static int write_and_sync(struct file *file, const char *bytes, size_t count) {
  if (file->offset + count > file->size) file->offset = 0;
  if (count > file->size) {
    errno = EFBIG;
    return -1;
  }
  if (write_all(file->fd, bytes, count, file->offset) != 0) return -1;
  file->offset += count;
  return sync_data(file->fd);
}

// MARK: Followers

struct follower {
  struct file file;
  int socket;
  size_t record_bytes, capacity;
  char *buffer;
  pthread_t thread;
};

// Syncs the received records and acknowledges the last index, until the leader disconnects.
static void *follower_main(void *argument) {
  struct follower *follower = argument;
  size_t buffered = 0;
  uint64_t last = 0;
  for (;;) {
    ssize_t bytes_read =
        read(follower->socket, follower->buffer + buffered, follower->capacity - buffered);
    if (bytes_read <= 0) return NULL;
    buffered += (size_t)bytes_read;
    size_t complete = buffered / follower->record_bytes * follower->record_bytes;
    if (complete == 0) continue;
    if (write_and_sync(&follower->file, follower->buffer, complete) != 0) break;
    last += complete / follower->record_bytes;
    if (write(follower->socket, &last, sizeof last) != sizeof last) break;
    memmove(follower->buffer, follower->buffer + complete, buffered - complete);
    buffered -= complete;
  }
  shutdown(follower->socket, SHUT_RDWR);
  return NULL;
}

// MARK: Leader's disk thread

struct disk {
  struct file file;
  pthread_mutex_t lock;
  pthread_cond_t changed;
  // The leader fills `pending` while the disk thread writes `writing`. Each write swaps them.
  struct bytes pending, writing;
  uint64_t last;
  int is_stopped;
  // An eventfd that wakes the leader after each sync.
  int event;
  _Atomic uint64_t durable;
  _Atomic int failure;
  pthread_t thread;
};

static void *disk_main(void *argument) {
  struct disk *disk = argument;
  pthread_mutex_lock(&disk->lock);
  for (;;) {
    while (disk->pending.count == 0 && !disk->is_stopped)
      pthread_cond_wait(&disk->changed, &disk->lock);
    if (disk->is_stopped) break;
    struct bytes bytes = disk->pending;
    disk->pending = disk->writing;
    disk->pending.count = 0;
    disk->writing = bytes;
    uint64_t last = disk->last, one = 1;
    pthread_mutex_unlock(&disk->lock);
    if (write_and_sync(&disk->file, bytes.start, bytes.count) == 0) {
      atomic_store(&disk->durable, last);
    } else {
      atomic_store(&disk->failure, errno);
    }
    if (write(disk->event, &one, sizeof one) < 0) atomic_store(&disk->failure, errno);
    pthread_mutex_lock(&disk->lock);
  }
  pthread_mutex_unlock(&disk->lock);
  return NULL;
}

// MARK: Clients

struct clients {
  // Each client sends `pipeline` records at once, then waits for all of their replies.
  unsigned count, pipeline;
  size_t record_bytes;
  // The two ends of each client's connection.
  int *client_fds, *leader_fds;
  uint64_t nanoseconds_max, nanoseconds;
  uint64_t replies;
  // The CPU time of the client thread, which is excluded from the result.
  uint64_t cpu_ns;
  uint32_t *latencies;
  size_t latencies_max;
  int failure;
  pthread_t thread;
};

static void record_reply(struct clients *clients, uint64_t latency) {
  if (clients->replies < clients->latencies_max) {
    clients->latencies[clients->replies] = latency > UINT32_MAX ? UINT32_MAX : (uint32_t)latency;
  }
  clients->replies++;
}

// Runs all TCP clients. Each sends its next records as soon as it has received all replies.
static void *clients_main(void *argument) {
  struct clients *clients = argument;
  int epoll_fd = epoll_create1(EPOLL_CLOEXEC);
  uint64_t *start_times = calloc(clients->count, sizeof *start_times);
  // The reply bytes that each client has received for its current requests.
  size_t *received = calloc(clients->count, sizeof *received),
         bytes = clients->pipeline * clients->record_bytes;
  char *records = calloc(1, bytes);
  struct epoll_event ready[EVENTS_MAX];
  uint64_t start = now(), time = start;
  if (epoll_fd < 0 || start_times == NULL || received == NULL || records == NULL) goto end;
  for (unsigned i = 0; i < clients->count; i++) {
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = i};
    if (epoll_ctl(epoll_fd, EPOLL_CTL_ADD, clients->client_fds[i], &event) != 0) goto end;
    start_times[i] = time;
    if (write(clients->client_fds[i], records, bytes) < 0) goto end;
  }
  while (time - start < clients->nanoseconds_max) {
    int count = epoll_wait(epoll_fd, ready, EVENTS_MAX, 1000);
    time = now();
    for (int i = 0; i < count; i++) {
      uint32_t client = ready[i].data.u32;
      uint64_t indices[EVENTS_MAX];
      ssize_t bytes_read = read(clients->client_fds[client], indices, sizeof indices);
      if (bytes_read <= 0) goto end;
      received[client] += (size_t)bytes_read;
      if (received[client] < clients->pipeline * sizeof *indices) continue;
      received[client] = 0;
      for (unsigned j = 0; j < clients->pipeline; j++)
        record_reply(clients, time - start_times[client]);
      start_times[client] = time;
      if (write(clients->client_fds[client], records, bytes) < 0) goto end;
    }
  }
  clients->failure = 0;
end:
  if (clients->failure != 0 && errno != 0) clients->failure = errno;
  clients->nanoseconds = time - start;
  clients->cpu_ns = cpu_time(CLOCK_THREAD_CPUTIME_ID);
  free(start_times);
  free(received);
  free(records);
  if (epoll_fd >= 0) close(epoll_fd);
  // Stop the leader, which exits its loop when any client connection closes.
  shutdown(clients->client_fds[0], SHUT_RDWR);
  return NULL;
}

// MARK: Leader

// The send buffer and acknowledged index of one follower.
struct outbox {
  int socket;
  struct bytes bytes;
  size_t sent;
  uint64_t acknowledged;
};

struct leader {
  size_t record_bytes;
  struct outbox outboxes[FOLLOWERS];
  struct disk *disk;
  struct clients *clients;
  int over_sockets, epoll_fd, is_stopped;
  // The records received in this iteration of the event loop.
  struct bytes batch;
  uint64_t last, committed;
  // The client and start time of each record in flight, stored at `index % slots`.
  size_t slots;
  uint32_t *owners;
  uint64_t *start_times;
  uint64_t start, time;
  // Each client's receive buffer, and the number of bytes in it.
  char *partial;
  size_t *received;
};

static int add_record(struct leader *leader, uint32_t client, const char *data) {
  uint64_t slot = ++leader->last % leader->slots;
  leader->owners[slot] = client;
  leader->start_times[slot] = leader->time;
  size_t offset = leader->batch.count;
  if (append(&leader->batch, data, leader->record_bytes) != 0) return -1;
  memcpy(leader->batch.start + offset, &leader->last, sizeof leader->last);
  return 0;
}

// Queues the current batch for the disk thread and both followers, which write it in parallel.
static int dispatch_batch(struct leader *leader) {
  struct disk *disk = leader->disk;
  struct bytes *batch = &leader->batch;
  pthread_mutex_lock(&disk->lock);
  int status = append(&disk->pending, batch->start, batch->count);
  disk->last = leader->last;
  pthread_cond_signal(&disk->changed);
  pthread_mutex_unlock(&disk->lock);
  for (int i = 0; i < FOLLOWERS && status == 0; i++) {
    status = append(&leader->outboxes[i].bytes, batch->start, batch->count);
  }
  batch->count = 0;
  return status;
}

static int flush(struct outbox *outbox) {
  while (outbox->sent < outbox->bytes.count) {
    ssize_t sent = write(outbox->socket, outbox->bytes.start + outbox->sent,
                         outbox->bytes.count - outbox->sent);
    if (sent < 0) return errno == EAGAIN ? 0 : -1;
    outbox->sent += (size_t)sent;
  }
  outbox->sent = outbox->bytes.count = 0;
  return 0;
}

static int read_acks(struct outbox *outbox) {
  for (;;) {
    uint64_t indices[EVENTS_MAX];
    ssize_t count = read(outbox->socket, indices, sizeof indices);
    if (count < 0 && errno == EAGAIN) return 0;
    // A follower disconnects if its write or sync fails.
    if (count == 0) errno = EPIPE;
    if (count <= 0) return -1;
    outbox->acknowledged = indices[(size_t)count / sizeof *indices - 1];
  }
}

static int read_requests(struct leader *leader, uint32_t client) {
  size_t capacity = leader->clients->pipeline * leader->record_bytes;
  char *records = leader->partial + client * capacity;
  size_t *buffered = &leader->received[client], complete = 0;
  ssize_t count =
      read(leader->clients->leader_fds[client], records + *buffered, capacity - *buffered);
  if (count <= 0) {
    leader->is_stopped = 1;
    return 0;
  }
  *buffered += (size_t)count;
  for (; *buffered - complete >= leader->record_bytes; complete += leader->record_bytes) {
    if (add_record(leader, client, records + complete) != 0) return -1;
  }
  *buffered -= complete;
  memmove(records, records + complete, *buffered);
  return 0;
}

// Returns the highest index that is durable on at least two of the three nodes.
static uint64_t quorum_index(const struct leader *leader) {
  uint64_t a = atomic_load(&leader->disk->durable);
  uint64_t b = leader->outboxes[0].acknowledged, c = leader->outboxes[1].acknowledged;
  uint64_t low = b < c ? b : c, high = b < c ? c : b;
  return a < low ? low : a > high ? high : a;
}

// Commits the next consecutive records that belong to one client, up to index `end`, and sends
// their indexes to that client.
static int reply_to_client(struct leader *leader, uint64_t end) {
  uint32_t owner = leader->owners[(leader->committed + 1) % leader->slots];
  uint64_t indices[EVENTS_MAX];
  size_t count = 0;
  while (leader->committed < end && count < EVENTS_MAX &&
         leader->owners[(leader->committed + 1) % leader->slots] == owner) {
    indices[count++] = ++leader->committed;
  }
  ssize_t sent = write(leader->clients->leader_fds[owner], indices, count * sizeof *indices);
  return sent < 0 && errno != EPIPE && errno != ECONNRESET ? -1 : 0;
}

static int advance_commit(struct leader *leader) {
  uint64_t end = quorum_index(leader);
  while (leader->committed < end) {
    if (leader->over_sockets) {
      if (reply_to_client(leader, end) != 0) return -1;
      continue;
    }
    uint64_t slot = ++leader->committed % leader->slots;
    record_reply(leader->clients, leader->time - leader->start_times[slot]);
    if (leader->time - leader->start >= leader->clients->nanoseconds_max) {
      leader->is_stopped = 1;
    } else if (add_record(leader, 0, leader->partial) != 0) {
      return -1;
    }
  }
  return 0;
}

static int watch(struct leader *leader, int fd, uint32_t mask, uint32_t token) {
  struct epoll_event event = {.events = mask, .data.u32 = token};
  return epoll_ctl(leader->epoll_fd, EPOLL_CTL_ADD, fd, &event);
}

static int run_leader(struct leader *leader) {
  unsigned clients = leader->clients->count;
  if (watch(leader, leader->disk->event, EPOLLIN, clients) != 0) return -1;
  for (uint32_t i = 0; i < FOLLOWERS; i++) {
    int socket = leader->outboxes[i].socket;
    if (set_nonblocking(socket) != 0) return -1;
    if (watch(leader, socket, EPOLLIN | EPOLLOUT | EPOLLET, clients + 1 + i) != 0) return -1;
  }
  leader->start = leader->time = now();
  for (uint32_t i = 0; i < clients; i++) {
    int status = leader->over_sockets ? watch(leader, leader->clients->leader_fds[i], EPOLLIN, i)
                                      : add_record(leader, 0, leader->partial);
    if (status != 0) return -1;
  }
  while (!leader->is_stopped) {
    if (leader->batch.count > 0 && dispatch_batch(leader) != 0) return -1;
    for (int i = 0; i < FOLLOWERS; i++) {
      if (flush(&leader->outboxes[i]) != 0) return -1;
    }
    struct epoll_event ready[EVENTS_MAX];
    int count = epoll_wait(leader->epoll_fd, ready, EVENTS_MAX, -1);
    if (count < 0 && errno != EINTR) return -1;
    leader->time = now();
    for (int i = 0; i < count; i++) {
      uint32_t token = ready[i].data.u32;
      uint64_t wakeups;
      int status = 0;
      if (token < clients) {
        status = read_requests(leader, token);
      } else if (token > clients) {
        status = read_acks(&leader->outboxes[token - clients - 1]);
      } else if (read(leader->disk->event, &wakeups, sizeof wakeups) < 0) {
        status = -1;
      }
      if (status != 0) return -1;
    }
    errno = atomic_load(&leader->disk->failure);
    if (errno != 0 || advance_commit(leader) != 0) return -1;
  }
  // TCP clients measure the elapsed time on their own thread.
  if (!leader->over_sockets) leader->clients->nanoseconds = leader->time - leader->start;
  return 0;
}

// MARK: Setup and teardown

struct cluster {
  struct follower followers[FOLLOWERS];
  struct disk disk;
  struct clients clients;
  struct leader leader;
  int threads;
};

static void *checked_calloc(size_t count, size_t size, int *failed) {
  void *bytes = calloc(count, size);
  if (bytes == NULL) *failed = 1;
  return bytes;
}

// Creates the files, buffers and connections. Returns 0, or -1 with errno set. The caller must call
// `destroy_cluster` in either case.
static int init_cluster(struct cluster *cluster, const char *directory, int over_sockets) {
  struct clients *clients = &cluster->clients;
  struct leader *leader = &cluster->leader;
  size_t slots = (size_t)clients->count * clients->pipeline,
         capacity = slots * clients->record_bytes;
  int failed = 0;
  *leader = (struct leader){.record_bytes = clients->record_bytes,
                            .clients = clients,
                            .disk = &cluster->disk,
                            .over_sockets = over_sockets,
                            .epoll_fd = -1,
                            .slots = slots};
  leader->partial = checked_calloc(over_sockets ? capacity : clients->record_bytes, 1, &failed);
  leader->received = checked_calloc(clients->count, sizeof(size_t), &failed);
  leader->owners = checked_calloc(slots, sizeof(uint32_t), &failed);
  leader->start_times = checked_calloc(slots, sizeof(uint64_t), &failed);
  clients->client_fds = checked_calloc(clients->count, sizeof(int), &failed);
  clients->leader_fds = checked_calloc(clients->count, sizeof(int), &failed);
  for (int i = 0; i < FOLLOWERS; i++) {
    cluster->followers[i].buffer = checked_calloc(capacity, 1, &failed);
    cluster->followers[i].capacity = capacity;
    cluster->followers[i].record_bytes = clients->record_bytes;
  }
  if (failed) return -1;
  for (unsigned i = 0; i < clients->count; i++)
    clients->client_fds[i] = clients->leader_fds[i] = -1;
  leader->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
  cluster->disk.event = eventfd(0, EFD_CLOEXEC);
  if (leader->epoll_fd < 0 || cluster->disk.event < 0) return -1;
  if (make_file(&cluster->disk.file, directory, 0, capacity) != 0) return -1;
  for (int i = 0; i < FOLLOWERS; i++) {
    int ends[2] = {-1, -1};
    int status = tcp_socket_pair(ends);
    leader->outboxes[i].socket = ends[0];
    cluster->followers[i].socket = ends[1];
    if (status != 0) return -1;
    if (make_file(&cluster->followers[i].file, directory, i + 1, capacity) != 0) return -1;
  }
  for (unsigned i = 0; i < clients->count && over_sockets; i++) {
    int ends[2] = {-1, -1};
    int status = tcp_socket_pair(ends);
    clients->client_fds[i] = ends[0];
    clients->leader_fds[i] = ends[1];
    if (status != 0) return -1;
  }
  return 0;
}

static int start_thread(pthread_t *thread, void *(*body)(void *), void *argument) {
  int error = pthread_create(thread, NULL, body, argument);
  errno = error;
  return error == 0 ? 0 : -1;
}

static int run_cluster(struct cluster *cluster) {
  if (start_thread(&cluster->disk.thread, disk_main, &cluster->disk) != 0) return -1;
  cluster->threads = 1;
  for (int i = 0; i < FOLLOWERS; i++, cluster->threads++) {
    if (start_thread(&cluster->followers[i].thread, follower_main, &cluster->followers[i]) != 0)
      return -1;
  }
  if (!cluster->leader.over_sockets) return run_leader(&cluster->leader);
  cluster->clients.failure = EIO;
  if (start_thread(&cluster->clients.thread, clients_main, &cluster->clients) != 0) return -1;
  int status = run_leader(&cluster->leader), error = errno;
  // Shut down both ends, because a client blocked in write(2) wakes only if its own end shuts down.
  for (unsigned i = 0; i < cluster->clients.count; i++) {
    shutdown(cluster->clients.leader_fds[i], SHUT_RDWR);
    shutdown(cluster->clients.client_fds[i], SHUT_RDWR);
  }
  pthread_join(cluster->clients.thread, NULL);
  errno = status != 0 ? error : cluster->clients.failure;
  return errno == 0 ? 0 : -1;
}

static void close_if_open(int fd) {
  if (fd > 0) close(fd);
}

static void destroy_cluster(struct cluster *cluster) {
  pthread_mutex_lock(&cluster->disk.lock);
  cluster->disk.is_stopped = 1;
  pthread_cond_signal(&cluster->disk.changed);
  pthread_mutex_unlock(&cluster->disk.lock);
  if (cluster->threads > 0) pthread_join(cluster->disk.thread, NULL);
  for (int i = 0; i < FOLLOWERS; i++) {
    struct outbox *outbox = &cluster->leader.outboxes[i];
    close_if_open(outbox->socket);
    if (cluster->threads > i + 1) pthread_join(cluster->followers[i].thread, NULL);
    close_if_open(cluster->followers[i].socket);
    close_if_open(cluster->followers[i].file.fd);
    free(outbox->bytes.start);
    free(cluster->followers[i].buffer);
  }
  struct clients *clients = &cluster->clients;
  for (unsigned i = 0;
       i < clients->count && clients->client_fds != NULL && clients->leader_fds != NULL; i++) {
    close_if_open(clients->client_fds[i]);
    close_if_open(clients->leader_fds[i]);
  }
  close_if_open(cluster->disk.file.fd);
  close_if_open(cluster->disk.event);
  close_if_open(cluster->leader.epoll_fd);
  void *buffers[] = {
      cluster->leader.batch.start, cluster->leader.partial,     cluster->leader.received,
      cluster->leader.owners,      cluster->leader.start_times, cluster->disk.pending.start,
      cluster->disk.writing.start, clients->client_fds,         clients->leader_fds};
  for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++) free(buffers[i]);
}

int cprobe_replicate(const char *directory, int over_sockets, unsigned clients, unsigned pipeline,
                     size_t value_bytes, uint64_t nanoseconds_max, uint32_t *latencies,
                     size_t latencies_max, struct cprobe_result *result) {
  struct cluster *cluster = calloc(1, sizeof *cluster);
  if (cluster == NULL) return -1;
  pthread_mutex_init(&cluster->disk.lock, NULL);
  pthread_cond_init(&cluster->disk.changed, NULL);
  cluster->clients = (struct clients){.count = clients,
                                      .pipeline = pipeline,
                                      .record_bytes = (HEADER_BYTES + value_bytes + 7) / 8 * 8,
                                      .nanoseconds_max = nanoseconds_max,
                                      .latencies = latencies,
                                      .latencies_max = latencies_max};
  int status = init_cluster(cluster, directory, over_sockets);
  uint64_t before = cpu_time(CLOCK_PROCESS_CPUTIME_ID);
  if (status == 0) status = run_cluster(cluster);
  int error = errno;
  uint64_t cpu_ns = cpu_time(CLOCK_PROCESS_CPUTIME_ID) - before - cluster->clients.cpu_ns;
  destroy_cluster(cluster);
  *result =
      (struct cprobe_result){.operations = cluster->clients.replies,
                             .bytes = cluster->clients.replies * cluster->clients.record_bytes,
                             .nanoseconds = cluster->clients.nanoseconds,
                             .cpu_nanoseconds = cpu_ns};
  free(cluster);
  errno = error;
  return status;
}

#endif
