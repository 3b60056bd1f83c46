/* Preloaded into user-mode Linux, so that it runs on processors with AMX.
 *
 * User-mode Linux 6.1 restores the vector registers of its processes from a buffer of 2,696 bytes. The host's kernel
 * accepts only a whole XSAVE area, which AMX makes larger, and the user-mode kernel then panics when it starts init.
 * The missing part holds AMX state alone, which no process has unless it asks for it. Zeros are right for it. */
#define _GNU_SOURCE
#include <cpuid.h>
#include <dlfcn.h>
#include <elf.h>
#include <linux/ptrace.h>
#include <string.h>
#include <sys/types.h>
#include <sys/uio.h>

#define XSAVE_LEAF 0xd

static long (*real_ptrace)(int, pid_t, void *, void *);
static unsigned xsave_bytes;
/* Static, because the user-mode kernel has small stacks. It has one processor, so calls do not overlap. */
static char padded[1 << 16];

__attribute__((constructor)) static void initialize(void)
{
    unsigned unused;

    real_ptrace = dlsym(RTLD_NEXT, "ptrace");
    __get_cpuid_count(XSAVE_LEAF, 0, &unused, &xsave_bytes, &unused, &unused);
}

long ptrace(int request, pid_t pid, void *address, void *data)
{
    const struct iovec *given = data;
    struct iovec whole = { padded, xsave_bytes };

    if (request != PTRACE_SETREGSET || address != (void *)NT_X86_XSTATE || given->iov_len >= xsave_bytes ||
        xsave_bytes > sizeof padded)
        return real_ptrace(request, pid, address, data);
    memcpy(padded, given->iov_base, given->iov_len);
    return real_ptrace(request, pid, address, &whole);
}
