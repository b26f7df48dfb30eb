// The part of macOS's <sys/event.h> that the C++ layer uses. ../model.cpp implements it on Linux.
#ifndef TEST_SYS_EVENT_H
#define TEST_SYS_EVENT_H

#include <stdint.h>
#include <time.h>

#define EVFILT_READ (-1)
#define EVFILT_USER (-10)
#define EV_ADD 0x0001
#define EV_DELETE 0x0002
#define NOTE_TRIGGER 0x01000000

struct kevent {
    uintptr_t ident;
    int16_t filter;
    uint16_t flags;
    uint32_t fflags;
    intptr_t data;
    void *udata;
};

// As on macOS, the function has the name of the structure.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wshadow"
int kevent(int fd, const struct kevent *changes, int change_count, struct kevent *events, int room,
           const struct timespec *timeout);
#pragma GCC diagnostic pop
int kqueue(void);

#endif
