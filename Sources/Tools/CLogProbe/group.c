// The ceiling of a replicated log on one machine: three nodes that put records into files of zeros and
// sync them, with group commit and a quorum, over sockets. They do nothing else that a log has to do:
// no terms, no elections, no checksums, no recovery, no snapshots.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogProbe.h"
#include "calls.h"

#ifndef __linux__

int cprobe_group(const char *directory, int over_sockets, unsigned clients, unsigned pipeline,
                 size_t value_bytes, uint64_t burden, uint64_t nanoseconds_max, uint32_t *latencies,
                 size_t latencies_max, struct cprobe_result *result) {
  (void)directory, (void)over_sockets, (void)clients, (void)pipeline, (void)value_bytes;
  (void)nanoseconds_max, (void)burden, (void)latencies, (void)latencies_max, (void)result;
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

enum { FILE_BYTES_MIN = 64 << 20, FOLLOWERS = 2, EVENTS = 512, HEAD = 16 };

// A connection over the loopback: what one end says the other one hears.
static int connected(int ends[2]) {
  struct sockaddr_in address = {.sin_family = AF_INET};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t length = sizeof address;
  struct sockaddr *any = (struct sockaddr *)&address;
  int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (listener < 0) return -1;
  ends[0] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  ends[1] = -1;
  if (ends[0] >= 0 && bind(listener, any, length) == 0 && listen(listener, 1) == 0 &&
      getsockname(listener, any, &length) == 0 && connect(ends[0], any, length) == 0) {
    ends[1] = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
  }
  int yes = 1;
  for (int i = 0; i < 2 && ends[1] >= 0; i++) {
    setsockopt(ends[i], IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
  }
  return closing(listener, ends[1] < 0 ? -1 : 0);
}

static int never_waits(int fd) { return fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK); }

// Bytes that wait. A node may lag behind the two others, who go on without it.
struct bytes {
  char *start;
  size_t count, capacity;
};

static int append(struct bytes *bytes, const char *more, size_t count) {
  if (bytes->count + count > bytes->capacity) {
    size_t capacity = 2 * (bytes->count + count);
    char *start = realloc(bytes->start, capacity);
    if (start == NULL) return -1;
    bytes->start = start;
    bytes->capacity = capacity;
  }
  memcpy(bytes->start + bytes->count, more, count);
  bytes->count += count;
  return 0;
}

// MARK: A burden

static uint64_t processor_time(clockid_t whose) {
  struct timespec t;
  clock_gettime(whose, &t);
  return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

// Uses so much processor time, for what a log has to do and these nodes do not.
static void work(uint64_t nanoseconds) {
  if (nanoseconds == 0) return;
  uint64_t end = processor_time(CLOCK_THREAD_CPUTIME_ID) + nanoseconds;
  while (processor_time(CLOCK_THREAD_CPUTIME_ID) < end) continue;
}

// MARK: A node's file

struct file {
  int fd;
  uint64_t offset, size;
};

static int make_file(struct file *file, const char *directory, int node, size_t commit_max) {
  char path[4096];
  snprintf(path, sizeof path, "%s/ceiling.%d", directory, node);
  file->offset = 0;
  file->size = 2 * (uint64_t)commit_max;
  if (file->size < FILE_BYTES_MIN) file->size = FILE_BYTES_MIN;
  if (cprobe_prepare(path, file->size) != 0) return -1;
  file->fd = open_file(path, O_RDWR, 0);
  int reason = errno;
  unlink(path);
  errno = reason;
  return file->fd < 0 ? -1 : 0;
}

static int commit_to(struct file *file, const char *bytes, size_t count) {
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
  size_t record, capacity;
  // Of each record.
  uint64_t burden;
  char *buffer;
  pthread_t thread;
};

// Commits whatever has come, and says how far it is; until the leader hangs up.
static void *follow(void *argument) {
  struct follower *own = argument;
  size_t have = 0;
  uint64_t last = 0;
  for (;;) {
    ssize_t more = read(own->socket, own->buffer + have, own->capacity - have);
    if (more <= 0) return NULL;
    have += (size_t)more;
    size_t whole = have / own->record * own->record;
    if (whole == 0) continue;
    work(whole / own->record * own->burden);
    if (commit_to(&own->file, own->buffer, whole) != 0) break;
    last += whole / own->record;
    if (write(own->socket, &last, sizeof last) != sizeof last) break;
    memmove(own->buffer, own->buffer + whole, have - whole);
    have -= whole;
  }
  shutdown(own->socket, SHUT_RDWR);
  return NULL;
}

// MARK: The leader's disk

struct disk {
  struct file file;
  pthread_mutex_t lock;
  pthread_cond_t news;
  // What waits, and what is being written; they change places.
  struct bytes waiting, writing;
  uint64_t last;
  int is_over;
  // Told with each commit.
  int event;
  _Atomic uint64_t durable;
  _Atomic int failure;
  pthread_t thread;
};

static void *write_what_waits(void *argument) {
  struct disk *disk = argument;
  pthread_mutex_lock(&disk->lock);
  for (;;) {
    while (disk->waiting.count == 0 && !disk->is_over) pthread_cond_wait(&disk->news, &disk->lock);
    if (disk->is_over) break;
    struct bytes bytes = disk->waiting;
    disk->waiting = disk->writing;
    disk->waiting.count = 0;
    disk->writing = bytes;
    uint64_t last = disk->last, one = 1;
    pthread_mutex_unlock(&disk->lock);
    if (commit_to(&disk->file, bytes.start, bytes.count) == 0) {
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
  // Each sends so many records together, and waits for all of their answers.
  unsigned count, pipeline;
  size_t record;
  // Each one's end of its connection, and the leader's.
  int *own, *leaders;
  uint64_t nanoseconds_max, nanoseconds;
  uint64_t answers;
  // Processor time of their own thread.
  uint64_t worked;
  uint32_t *latencies;
  size_t latencies_max;
  int failure;
  pthread_t thread;
};

static void answered(struct clients *clients, uint64_t latency) {
  if (clients->answers < clients->latencies_max) {
    clients->latencies[clients->answers] = latency > UINT32_MAX ? UINT32_MAX : (uint32_t)latency;
  }
  clients->answers++;
}

// Each asks again as soon as it has its answers.
static void *ask(void *argument) {
  struct clients *own = argument;
  int events = epoll_create1(EPOLL_CLOEXEC);
  uint64_t *since = calloc(own->count, sizeof *since);
  // Bytes of answers that each has heard.
  size_t *heard = calloc(own->count, sizeof *heard), bytes = own->pipeline * own->record;
  char *records = calloc(1, bytes);
  struct epoll_event ready[EVENTS];
  uint64_t start = now(), time = start;
  if (events < 0 || since == NULL || heard == NULL || records == NULL) goto end;
  for (unsigned i = 0; i < own->count; i++) {
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = i};
    if (epoll_ctl(events, EPOLL_CTL_ADD, own->own[i], &event) != 0) goto end;
    since[i] = time;
    if (write(own->own[i], records, bytes) < 0) goto end;
  }
  while (time - start < own->nanoseconds_max) {
    int count = epoll_wait(events, ready, EVENTS, 1000);
    time = now();
    for (int i = 0; i < count; i++) {
      uint32_t client = ready[i].data.u32;
      uint64_t indices[EVENTS];
      ssize_t more = read(own->own[client], indices, sizeof indices);
      if (more <= 0) goto end;
      heard[client] += (size_t)more;
      if (heard[client] < own->pipeline * sizeof *indices) continue;
      heard[client] = 0;
      for (unsigned j = 0; j < own->pipeline; j++) answered(own, time - since[client]);
      since[client] = time;
      if (write(own->own[client], records, bytes) < 0) goto end;
    }
  }
  own->failure = 0;
end:
  if (own->failure != 0 && errno != 0) own->failure = errno;
  own->nanoseconds = time - start;
  own->worked = processor_time(CLOCK_THREAD_CPUTIME_ID);
  free(since);
  free(heard);
  free(records);
  if (events >= 0) close(events);
  // The leader hears that there is nobody left.
  shutdown(own->own[0], SHUT_RDWR);
  return NULL;
}

// MARK: The leader

// Records on their way to a follower.
struct outbox {
  int socket;
  struct bytes bytes;
  size_t sent;
  uint64_t acknowledged;
};

struct leader {
  size_t record;
  // Of each record, once when it comes and once when it is answered.
  uint64_t burden;
  struct outbox outboxes[FOLLOWERS];
  struct disk *disk;
  struct clients *clients;
  int over_sockets, events, is_over;
  // What came in this turn.
  struct bytes gathered;
  uint64_t last, committed;
  // By index: whose record it is, and since when. So many can be under way.
  size_t slots;
  uint32_t *owners;
  uint64_t *since;
  uint64_t start, time;
  // What has come of each client's records.
  char *partial;
  size_t *received;
};

static int add(struct leader *leader, uint32_t client, const char *record) {
  uint64_t slot = ++leader->last % leader->slots;
  leader->owners[slot] = client;
  leader->since[slot] = leader->time;
  size_t offset = leader->gathered.count;
  if (append(&leader->gathered, record, leader->record) != 0) return -1;
  memcpy(leader->gathered.start + offset, &leader->last, sizeof leader->last);
  return 0;
}

// Gives what has gathered to the disk and to the followers, at once.
static int pass_on(struct leader *leader) {
  struct disk *disk = leader->disk;
  struct bytes *gathered = &leader->gathered;
  work(gathered->count / leader->record * leader->burden);
  pthread_mutex_lock(&disk->lock);
  int status = append(&disk->waiting, gathered->start, gathered->count);
  disk->last = leader->last;
  pthread_cond_signal(&disk->news);
  pthread_mutex_unlock(&disk->lock);
  for (int i = 0; i < FOLLOWERS && status == 0; i++) {
    status = append(&leader->outboxes[i].bytes, gathered->start, gathered->count);
  }
  gathered->count = 0;
  return status;
}

static int flush(struct outbox *box) {
  while (box->sent < box->bytes.count) {
    ssize_t sent =
        write(box->socket, box->bytes.start + box->sent, box->bytes.count - box->sent);
    if (sent < 0) return errno == EAGAIN ? 0 : -1;
    box->sent += (size_t)sent;
  }
  box->sent = box->bytes.count = 0;
  return 0;
}

static int hear_follower(struct outbox *box) {
  for (;;) {
    uint64_t indices[EVENTS];
    ssize_t count = read(box->socket, indices, sizeof indices);
    if (count < 0 && errno == EAGAIN) return 0;
    // It hangs up when its disk fails.
    if (count == 0) errno = EPIPE;
    if (count <= 0) return -1;
    box->acknowledged = indices[(size_t)count / sizeof *indices - 1];
  }
}

static int hear_client(struct leader *leader, uint32_t client) {
  size_t room = leader->clients->pipeline * leader->record;
  char *records = leader->partial + client * room;
  size_t *have = &leader->received[client], whole = 0;
  ssize_t count = read(leader->clients->leaders[client], records + *have, room - *have);
  if (count <= 0) {
    leader->is_over = 1;
    return 0;
  }
  *have += (size_t)count;
  for (; *have - whole >= leader->record; whole += leader->record) {
    if (add(leader, client, records + whole) != 0) return -1;
  }
  *have -= whole;
  memmove(records, records + whole, *have);
  return 0;
}

static uint64_t agreed(const struct leader *leader) {
  uint64_t a = atomic_load(&leader->disk->durable);
  uint64_t b = leader->outboxes[0].acknowledged, c = leader->outboxes[1].acknowledged;
  uint64_t low = b < c ? b : c, high = b < c ? c : b;
  return a < low ? low : a > high ? high : a;
}

// Tells a client of its next record that is done, and of those that came with it.
static int tell_owner(struct leader *leader, uint64_t end) {
  uint32_t owner = leader->owners[(leader->committed + 1) % leader->slots];
  uint64_t indices[EVENTS];
  size_t count = 0;
  while (leader->committed < end && count < EVENTS &&
         leader->owners[(leader->committed + 1) % leader->slots] == owner) {
    indices[count++] = ++leader->committed;
  }
  ssize_t sent = write(leader->clients->leaders[owner], indices, count * sizeof *indices);
  return sent < 0 && errno != EPIPE && errno != ECONNRESET ? -1 : 0;
}

static int answer(struct leader *leader) {
  uint64_t end = agreed(leader);
  if (leader->burden > 0 && end > leader->committed) {
    work((end - leader->committed) * leader->burden);
    leader->time = now();
  }
  while (leader->committed < end) {
    if (leader->over_sockets) {
      if (tell_owner(leader, end) != 0) return -1;
      continue;
    }
    uint64_t slot = ++leader->committed % leader->slots;
    answered(leader->clients, leader->time - leader->since[slot]);
    if (leader->time - leader->start >= leader->clients->nanoseconds_max) {
      leader->is_over = 1;
    } else if (add(leader, 0, leader->partial) != 0) {
      return -1;
    }
  }
  return 0;
}

static int watch(struct leader *leader, int fd, uint32_t kinds, uint32_t number) {
  struct epoll_event event = {.events = kinds, .data.u32 = number};
  return epoll_ctl(leader->events, EPOLL_CTL_ADD, fd, &event);
}

static int lead(struct leader *leader) {
  unsigned clients = leader->clients->count;
  if (watch(leader, leader->disk->event, EPOLLIN, clients) != 0) return -1;
  for (uint32_t i = 0; i < FOLLOWERS; i++) {
    int socket = leader->outboxes[i].socket;
    if (never_waits(socket) != 0) return -1;
    if (watch(leader, socket, EPOLLIN | EPOLLOUT | EPOLLET, clients + 1 + i) != 0) return -1;
  }
  leader->start = leader->time = now();
  for (uint32_t i = 0; i < clients; i++) {
    int status = leader->over_sockets ? watch(leader, leader->clients->leaders[i], EPOLLIN, i)
                                      : add(leader, 0, leader->partial);
    if (status != 0) return -1;
  }
  while (!leader->is_over) {
    if (leader->gathered.count > 0 && pass_on(leader) != 0) return -1;
    for (int i = 0; i < FOLLOWERS; i++) {
      if (flush(&leader->outboxes[i]) != 0) return -1;
    }
    struct epoll_event ready[EVENTS];
    int count = epoll_wait(leader->events, ready, EVENTS, -1);
    if (count < 0 && errno != EINTR) return -1;
    leader->time = now();
    for (int i = 0; i < count; i++) {
      uint32_t number = ready[i].data.u32;
      uint64_t told;
      int status = 0;
      if (number < clients) {
        status = hear_client(leader, number);
      } else if (number > clients) {
        status = hear_follower(&leader->outboxes[number - clients - 1]);
      } else if (read(leader->disk->event, &told, sizeof told) < 0) {
        status = -1;
      }
      if (status != 0) return -1;
    }
    errno = atomic_load(&leader->disk->failure);
    if (errno != 0 || answer(leader) != 0) return -1;
  }
  // Clients behind sockets take their own time.
  if (!leader->over_sockets) leader->clients->nanoseconds = leader->time - leader->start;
  return 0;
}

// MARK: The group

struct group {
  struct follower followers[FOLLOWERS];
  struct disk disk;
  struct clients clients;
  struct leader leader;
  int threads;
};

static void *memory(size_t count, size_t size, int *failed) {
  void *bytes = calloc(count, size);
  if (bytes == NULL) *failed = 1;
  return bytes;
}

// Files, buffers and connections; -1 with errno, and `end_group` cleans up after both.
static int make_group(struct group *group, const char *directory, int over_sockets,
                      uint64_t burden) {
  struct clients *clients = &group->clients;
  struct leader *leader = &group->leader;
  size_t slots = (size_t)clients->count * clients->pipeline, capacity = slots * clients->record;
  int failed = 0;
  // Half of it is the leader's.
  *leader = (struct leader){.record = clients->record, .burden = burden / 4, .clients = clients,
                            .disk = &group->disk, .over_sockets = over_sockets, .events = -1,
                            .slots = slots};
  leader->partial = memory(over_sockets ? capacity : clients->record, 1, &failed);
  leader->received = memory(clients->count, sizeof(size_t), &failed);
  leader->owners = memory(slots, sizeof(uint32_t), &failed);
  leader->since = memory(slots, sizeof(uint64_t), &failed);
  clients->own = memory(clients->count, sizeof(int), &failed);
  clients->leaders = memory(clients->count, sizeof(int), &failed);
  for (int i = 0; i < FOLLOWERS; i++) {
    group->followers[i].buffer = memory(capacity, 1, &failed);
    group->followers[i].capacity = capacity;
    group->followers[i].record = clients->record;
    group->followers[i].burden = burden / 2 / FOLLOWERS;
  }
  if (failed) return -1;
  for (unsigned i = 0; i < clients->count; i++) clients->own[i] = clients->leaders[i] = -1;
  leader->events = epoll_create1(EPOLL_CLOEXEC);
  group->disk.event = eventfd(0, EFD_CLOEXEC);
  if (leader->events < 0 || group->disk.event < 0) return -1;
  if (make_file(&group->disk.file, directory, 0, capacity) != 0) return -1;
  for (int i = 0; i < FOLLOWERS; i++) {
    int ends[2] = {-1, -1};
    int status = connected(ends);
    leader->outboxes[i].socket = ends[0];
    group->followers[i].socket = ends[1];
    if (status != 0) return -1;
    if (make_file(&group->followers[i].file, directory, i + 1, capacity) != 0) return -1;
  }
  for (unsigned i = 0; i < clients->count && over_sockets; i++) {
    int ends[2] = {-1, -1};
    int status = connected(ends);
    clients->own[i] = ends[0];
    clients->leaders[i] = ends[1];
    if (status != 0) return -1;
  }
  return 0;
}

static int start(pthread_t *thread, void *(*body)(void *), void *argument) {
  int reason = pthread_create(thread, NULL, body, argument);
  errno = reason;
  return reason == 0 ? 0 : -1;
}

static int run_group(struct group *group) {
  if (start(&group->disk.thread, write_what_waits, &group->disk) != 0) return -1;
  group->threads = 1;
  for (int i = 0; i < FOLLOWERS; i++, group->threads++) {
    if (start(&group->followers[i].thread, follow, &group->followers[i]) != 0) return -1;
  }
  if (!group->leader.over_sockets) return lead(&group->leader);
  group->clients.failure = EIO;
  if (start(&group->clients.thread, ask, &group->clients) != 0) return -1;
  int status = lead(&group->leader), reason = errno;
  // Whoever still writes hears of it at its own end only.
  for (unsigned i = 0; i < group->clients.count; i++) {
    shutdown(group->clients.leaders[i], SHUT_RDWR);
    shutdown(group->clients.own[i], SHUT_RDWR);
  }
  pthread_join(group->clients.thread, NULL);
  errno = status != 0 ? reason : group->clients.failure;
  return errno == 0 ? 0 : -1;
}

static void close_if_open(int fd) {
  if (fd > 0) close(fd);
}

static void end_group(struct group *group) {
  pthread_mutex_lock(&group->disk.lock);
  group->disk.is_over = 1;
  pthread_cond_signal(&group->disk.news);
  pthread_mutex_unlock(&group->disk.lock);
  if (group->threads > 0) pthread_join(group->disk.thread, NULL);
  for (int i = 0; i < FOLLOWERS; i++) {
    struct outbox *box = &group->leader.outboxes[i];
    close_if_open(box->socket);
    if (group->threads > i + 1) pthread_join(group->followers[i].thread, NULL);
    close_if_open(group->followers[i].socket);
    close_if_open(group->followers[i].file.fd);
    free(box->bytes.start);
    free(group->followers[i].buffer);
  }
  struct clients *clients = &group->clients;
  for (unsigned i = 0; i < clients->count && clients->own != NULL && clients->leaders != NULL; i++) {
    close_if_open(clients->own[i]);
    close_if_open(clients->leaders[i]);
  }
  close_if_open(group->disk.file.fd);
  close_if_open(group->disk.event);
  close_if_open(group->leader.events);
  void *buffers[] = {group->leader.gathered.start, group->leader.partial,
                     group->leader.received,       group->leader.owners,
                     group->leader.since,          group->disk.waiting.start,
                     group->disk.writing.start,    clients->own,
                     clients->leaders};
  for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++) free(buffers[i]);
}

int cprobe_group(const char *directory, int over_sockets, unsigned clients, unsigned pipeline,
                 size_t value_bytes, uint64_t burden, uint64_t nanoseconds_max, uint32_t *latencies,
                 size_t latencies_max, struct cprobe_result *result) {
  struct group *group = calloc(1, sizeof *group);
  if (group == NULL) return -1;
  pthread_mutex_init(&group->disk.lock, NULL);
  pthread_cond_init(&group->disk.news, NULL);
  group->clients = (struct clients){.count = clients, .pipeline = pipeline,
                                    .record = (HEAD + value_bytes + 7) / 8 * 8,
                                    .nanoseconds_max = nanoseconds_max, .latencies = latencies,
                                    .latencies_max = latencies_max};
  int status = make_group(group, directory, over_sockets, burden);
  uint64_t before = processor_time(CLOCK_PROCESS_CPUTIME_ID);
  if (status == 0) status = run_group(group);
  int reason = errno;
  uint64_t worked = processor_time(CLOCK_PROCESS_CPUTIME_ID) - before - group->clients.worked;
  end_group(group);
  *result = (struct cprobe_result){.operations = group->clients.answers,
                                   .bytes = group->clients.answers * group->clients.record,
                                   .nanoseconds = group->clients.nanoseconds,
                                   .processor_nanoseconds = worked};
  free(group);
  errno = reason;
  return status;
}

#endif
