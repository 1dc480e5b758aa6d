/*
 * `slow-disk DIRECTORY PROGRAM ARGUMENT...` runs a program and replaces each of its disk syncs with a pause. The file
 * DIRECTORY/PID has the length of the pause in milliseconds, and a change also applies to the syncs in progress.
 * Go programs do not call libc, so this uses a seccomp filter instead of LD_PRELOAD.
 */
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define POLL_MS 50

static int listener;
static char *path;

static int pause_ms(void) {
  int ms = 0;
  FILE *file = fopen(path, "r");
  if (!file) return 0;
  if (fscanf(file, "%d", &ms) != 1) ms = 0;
  fclose(file);
  return ms;
}

static void *answer(void *request) {
  struct seccomp_notif_resp success = {.id = ((struct seccomp_notif *)request)->id};
  for (int spent = 0, step; (step = pause_ms() - spent) > 0; spent += step) {
    if (step > POLL_MS) step = POLL_MS;
    usleep(1000 * step);
  }
  ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &success);
  free(request);
  return NULL;
}

int main(int argc, char **argv) {
  struct sock_filter rules[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 2, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 1, 0),
      BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
  if (argc < 3 || asprintf(&path, "%s/%d", argv[1], getpid()) < 0) return 2;
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
  if (listener < 0) return perror("seccomp"), 2;

  /* The program keeps this process ID. The child answers its syncs, and ends with it. */
  pid_t program = getpid(), child = fork();
  if (child < 0) return perror("fork"), 2;
  if (child > 0) return execv(argv[2], argv + 2), perror(argv[2]), 2;
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  while (getppid() == program) {
    pthread_t thread;
    struct seccomp_notif *request = calloc(1, sizeof *request);
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, request) || pthread_create(&thread, NULL, answer, request)) {
      free(request);
      usleep(1000);
    } else {
      pthread_detach(thread);
    }
  }
  return 0;
}
